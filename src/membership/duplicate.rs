//! Refuses a second process of the same node that runs on a copy of its data directory.
//!
//! The directory lock doesn't cover copies, and each process would push the other out of the
//! cluster. So a member queries its peers before it opens its logs or its transport. If they are
//! already connected to this node, another process is running.
//!
//! Two processes that start at the same moment both pass this check. One of them is then detected
//! as stale (see `staleness.rs`), restarts, and is refused here.

use std::time::Duration;

use corelog_data_dir::identity::NodeIdentity;
use corelog_data_dir::member::LocalMember;
use corelog_node_error::Error;
use corelog_peers::{Introduction, PeerCredentials};
use corelog_rt::{Runtime, Task, timeout};

use crate::query::{QUERY_INTERVAL, announce_to_peer, query_peer};

/// The timeout of one round of queries. A member that is down delays the start by no more than
/// this.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest wait for peers to drop their connections to this node's previous process.
/// Connections to a machine that has lost power close within 1.5 s.
const STALE_CONNECTION_WAIT_MAX: Duration = Duration::from_secs(5);

/// The result of one check for another process that runs as this node.
#[derive(PartialEq, Eq, Debug)]
enum DuplicateVerdict {
    /// Nothing indicates another process.
    NoDuplicate,
    /// All responding members are connected to this node. The connections may belong to a process
    /// that has exited.
    PeersConnected,
    /// Another process has responded with this node's incarnation.
    DuplicateResponded,
}

/// Checks that no other process runs as this node, and returns the responses of the reachable
/// members.
///
/// # Errors
/// If another process runs as this node.
pub async fn check_not_running(
    rt: &Runtime,
    identity: NodeIdentity,
    member: &LocalMember,
    credentials: &PeerCredentials,
) -> Result<Vec<Introduction>, Error> {
    let deadline = rt.now() + STALE_CONNECTION_WAIT_MAX;
    let mut was_connected = false;

    let responses = loop {
        // Read the clock before the queries: a process that was paused during them gets outdated
        // responses.
        let is_before_deadline = rt.now() < deadline;
        let responses = query_members(rt, identity, member, credentials).await;
        match detect_duplicate(identity, member.incarnation, &responses) {
            // A round without any response doesn't disprove the connections that were reported
            // earlier.
            DuplicateVerdict::NoDuplicate
                if was_connected && is_before_deadline && responses.is_empty() => {}
            DuplicateVerdict::NoDuplicate => return Ok(responses),
            DuplicateVerdict::PeersConnected if is_before_deadline => was_connected = true,
            DuplicateVerdict::PeersConnected | DuplicateVerdict::DuplicateResponded => {
                break responses;
            }
        }
        rt.sleep(QUERY_INTERVAL).await;
    };

    let mut members =
        responses.iter().flat_map(|peer| &peer.membership).flat_map(|cluster| &cluster.members);
    let running = members.find(|listed| listed.incarnation == member.incarnation);
    let name = running.map_or("", |running| &running.name);
    // An announcement under its own name makes the other process log this attempt. It may be
    // unreachable.
    drop(announce_to_peer(rt, name, credentials, name).await);

    Err(Error::new(format!(
        "node {} of cluster {} is running already, as {name}, and this is a copy of its data directory. Stop that \
         process first. To add a node, start it with an empty --data DIR and --join",
        identity.node, identity.cluster
    )))
}

/// Queries all members concurrently, and returns the responses that come from this cluster.
///
/// This node's own name is queried too. This process doesn't listen yet, so only another one can
/// respond.
async fn query_members(
    rt: &Runtime,
    identity: NodeIdentity,
    member: &LocalMember,
    credentials: &PeerCredentials,
) -> Vec<Introduction> {
    let names = member.members().map(|peer| peer.name.clone());
    let credentials = credentials.clone();
    let queries = Task::for_each(rt, names, async move |rt, name| {
        timeout(rt, ROUND_TIMEOUT, query_peer(rt, &name, &credentials)).await.ok()?.ok()
    });

    let responses = queries.await.into_iter().flatten();
    let is_member = |peer: &Introduction| {
        peer.membership.as_ref().is_some_and(|view| view.cluster == identity.cluster.0)
    };
    responses.filter(is_member).collect()
}

/// Decides from the members' responses whether another process runs with this `incarnation`.
fn detect_duplicate(
    identity: NodeIdentity,
    incarnation: u64,
    responses: &[Introduction],
) -> DuplicateVerdict {
    // A connection to a directory that has replaced this one doesn't count. `monitor.rs` handles
    // that case.
    let is_connected = |peer: &Introduction| {
        let listed_as = peer.membership.as_ref().and_then(|view| view.node_of(incarnation));
        listed_as == Some(identity.node)
            && peer.connected_nodes.iter().flatten().any(|node| *node == identity.node.0)
    };

    if responses.iter().any(|peer| peer.incarnation == incarnation) {
        return DuplicateVerdict::DuplicateResponded;
    }

    // All members must agree, because a member with a stuck core reports that core's connections
    // forever.
    if !responses.is_empty() && responses.iter().all(is_connected) {
        DuplicateVerdict::PeersConnected
    } else {
        DuplicateVerdict::NoDuplicate
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::ClusterId;

    use super::*;

    #[test]
    fn only_agreeing_members_or_the_other_process_refuse_a_start() {
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };
        let local = LocalMember::for_test().with_sole_voter(identity.node);
        let peer = |incarnation, connected: &[i32]| Introduction {
            incarnation,
            name: "b:1".into(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 1..=1,
            agreed_cluster: None,
            membership: Some(local.to_cluster_view([7; 16])),
            connected_nodes: Some(connected.to_vec()),
            join_refusal: None,
            history: None,
        };
        let check =
            |responses: &[Introduction]| detect_duplicate(identity, local.incarnation, responses);

        assert_eq!(check(&[]), DuplicateVerdict::NoDuplicate);
        assert_eq!(check(&[peer(2, &[1, 3]), peer(3, &[2])]), DuplicateVerdict::NoDuplicate);
        assert_eq!(check(&[peer(2, &[1, 3]), peer(3, &[1])]), DuplicateVerdict::PeersConnected);
        assert_eq!(check(&[peer(local.incarnation, &[])]), DuplicateVerdict::DuplicateResponded);

        let replaced = local.incarnation ^ 1;
        assert_eq!(
            detect_duplicate(identity, replaced, &[peer(2, &[1])]),
            DuplicateVerdict::NoDuplicate
        );
    }
}
