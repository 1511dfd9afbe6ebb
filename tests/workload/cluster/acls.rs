//! Seeds in which the nodes enforce ACLs, and a client on another machine has none.
//!
//! Property: that client never writes, reads or learns a leader, whatever happens to the nodes. It had ACLs before the run
//! began. So a node that served from a part of its metadata, or from an old snapshot, would let it in. The other clients
//! show that no ACL is lost, because they take a refusal for a failure.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest};
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
};

use super::node::Handle;
use super::run::Cluster;

const PAUSE: Duration = Duration::from_millis(20);

/// A quarter of the seeds. No random number decides it, so the others run as they do without ACLs.
pub(super) fn are_enforced(seed: u64) -> bool {
    matches!(seed % 8, 3 | 6)
}

/// Everything, for the machine with this index.
fn acls_of(host: usize) -> Vec<Acl> {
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
        host: format!("10.0.0.{}", host + 1),
        operation: AclOperation::All,
        permission: Permission::Allow,
    };
    resources.map(acl).into()
}

/// Returns once every core has the ACLs. The clients' machine follows the nodes, and the intruder's follows that.
pub(super) async fn create(cluster: &Cluster) {
    let clients = cluster.nodes.len();
    let intruder = cluster.nodes.len() + 1;
    for request in [
        PolicyRequest::CreateAcls(acls_of(intruder)),
        PolicyRequest::CreateAcls(acls_of(clients)),
        PolicyRequest::DeleteAcls(acls_of(intruder)),
    ] {
        let reply = cluster.admin(AdminRequest::Policy(request)).await;
        assert_eq!(reply, AdminReply::Done(vec![Ok(()); 4]));
    }
    cluster.all_ready().await;
    let mut kept = acls_of(clients);
    kept.sort();
    let has_them = |broker: &Handle| broker.image(|image| image.acls().iter().eq(&kept));
    for node in &cluster.nodes {
        while !node.brokers().iter().all(has_them) {
            cluster.rt.sleep(PAUSE).await;
        }
    }
}
