//! ACLs for the seeds that enforce them against an intruder: a client on a separate host that has
//! none.
//!
//! Property: the intruder never writes, reads or learns a leader, whatever happens to the nodes. It
//! had ACLs before the run began, so a node that served from partial metadata or from an old
//! snapshot would let it in. The other clients show that no ACL is lost, because they treat a
//! refusal as a failure.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest};
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
};

use super::node::BrokerHandle;
use super::run::SimCluster;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns whether this seed enforces ACLs, as a quarter of the seeds do. The choice draws no
/// random number, so it doesn't affect the other seeds.
///
/// Only the guarded workloads enforce ACLs, and `absence` doesn't.
pub(super) fn are_enforced(seed: u64) -> bool {
    matches!(seed % 8, 3 | 6)
}

/// Returns the ACLs that allow every operation from the host with this index.
fn allow_all_acls(host_index: usize) -> Vec<Acl> {
    let resources = [
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
        (ResourceType::Cluster, CLUSTER_RESOURCE),
    ];
    let acl = |(resource_type, name): (ResourceType, &str)| Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.into(),
        principal: "User:ANONYMOUS".into(),
        host: format!("10.0.0.{}", host_index + 1),
        operation: AclOperation::All,
        permission: Permission::Allow,
    };
    resources.map(acl).into()
}

/// Creates the clients' ACLs, creates and deletes those of the intruder, and waits until every core
/// has applied the changes.
pub(super) async fn create(cluster: &SimCluster) {
    // Hosts are numbered in this order: the nodes, the clients' host, the intruder's host.
    let client_host = cluster.nodes.len();
    let intruder_host = cluster.nodes.len() + 1;
    for request in [
        PolicyRequest::CreateAcls(allow_all_acls(intruder_host)),
        PolicyRequest::CreateAcls(allow_all_acls(client_host)),
        PolicyRequest::DeleteAcls(allow_all_acls(intruder_host)),
    ] {
        let reply = cluster.admin(AdminRequest::Policy(request)).await;
        assert_eq!(reply, AdminReply::Done(vec![Ok(()); 4]));
    }

    cluster.wait_until_all_ready().await;
    let mut expected = allow_all_acls(client_host);
    expected.sort();
    let has_expected_acls =
        |broker: &BrokerHandle| broker.image(|image| image.acls().iter().eq(&expected));
    for node in &cluster.nodes {
        while !node.brokers().iter().all(has_expected_acls) {
            cluster.rt.sleep(POLL_INTERVAL).await;
        }
    }
}
