//! Refuses a second process of the same node that runs on a copy of its data directory.
//!
//! The directory lock doesn't cover copies, and each process would push the other out of the
//! cluster. So a member queries its peers before it opens its logs or its transport. If they are
//! already connected to this node, another process is running.
//!
//! Two processes that start at the same moment both pass this check. One of them is then detected
//! as stale (see `staleness.rs`), restarts, and is refused here.

use std::time::Duration;

use corelog_peers::{Credentials, Introduction};
use corelog_rt::{Runtime, Task, timeout};

use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::membership::query::{ASK_EVERY, ask, call};

/// The timeout of one round of queries. A member that is down delays the start by no more than
/// this.
const ROUND_MAX/*>ROUND_TIMEOUT*/: Duration = Duration::from_millis(500);
/// The longest wait for peers to drop their connections to this node's previous process.
/// Connections to a machine that has lost power close within 1.5 s.
const LINGERING_MAX/*>STALE_CONNECTION_WAIT_MAX*/: Duration = Duration::from_secs(5);

/// The result of one check for another process that runs as this node.
#[derive(PartialEq, Eq, Debug)]
enum Verdict/*>DuplicateVerdict*/ {
    /// Nothing indicates another process.
    Alone/*>NoDuplicate*/,
    /// All responding members are connected to this node. The connections may belong to a process
    /// that has exited.
    Connected/*>PeersConnected*/,
    /// Another process has responded with this node's incarnation.
    Answers/*>DuplicateResponded*/,
}

/// Checks that no other process runs as this node, and returns the responses of the reachable
/// members.
///
/// # Errors
/// If another process runs as this node.
pub(crate) async fn check/*>check_not_running*/(
    rt: &Runtime,
    identity: Identity,
    member: &Member,
    credentials: &Credentials,
) -> Result<Vec<Introduction>, Error> {
    let deadline = rt.now() + LINGERING_MAX;
    let mut was_connected = false;
    let responses = loop {
        // Read the clock before the queries: a process that was paused during them gets outdated
        // responses.
        let is_before_deadline = rt.now() < deadline;
        let responses = ask_all(rt, identity, member, credentials).await;
        match judge(identity, member.incarnation, &responses) {
            // A round without any response doesn't disprove the connections that were reported
            // earlier.
            Verdict::Alone if was_connected && is_before_deadline && responses.is_empty() => {}
            Verdict::Alone => return Ok(responses),
            Verdict::Connected if is_before_deadline => was_connected = true,
            Verdict::Connected | Verdict::Answers => break responses,
        }
        rt.sleep(ASK_EVERY).await;
    };
    let mut members = responses
        .iter()
        .flat_map(|peer| &peer.founded)
        .flat_map(|cluster| &cluster.members);
    let running = members.find(|listed| listed.incarnation == member.incarnation);
    let name = running.map_or("", |running| &running.name);
    // An announcement under its own name makes the other process log this attempt. It may be
    // unreachable.
    drop(call(rt, name, credentials, name).await);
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
async fn ask_all/*>query_members*/(
    rt: &Runtime,
    identity: Identity,
    member: &Member,
    credentials: &Credentials,
) -> Vec<Introduction> {
    let names = member.all().map(|peer| peer.name.clone());
    let credentials = credentials.clone();
    let queries = Task::for_each(rt, names, async move |rt, name| {
        timeout(rt, ROUND_MAX, ask(rt, &name, &credentials))
            .await
            .ok()?
            .ok()
    });
    let responses = queries.await.into_iter().flatten();
    let is_member = |peer: &Introduction| {
        peer.founded
            .as_ref()
            .is_some_and(|view| view.cluster == identity.cluster.0)
    };
    responses.filter(is_member).collect()
}

/// Decides from the members' responses whether another process runs with this `incarnation`.
fn judge/*>detect_duplicate*/(identity: Identity, incarnation: u64, responses: &[Introduction]) -> Verdict {
    // A connection to a directory that has replaced this one doesn't count. `monitor.rs` handles
    // that case.
    let is_connected = |peer: &Introduction| {
        let listed_as = peer.founded.as_ref().and_then(|view| view.node_of(incarnation));
        listed_as == Some(identity.node)
            && peer
                .hears
                .iter()
                .flatten()
                .any(|node| *node == identity.node.0)
    };
    if responses.iter().any(|peer| peer.incarnation == incarnation) {
        return Verdict::Answers;
    }
    // All members must agree, because a member with a stuck core reports that core's connections
    // forever.
    if !responses.is_empty() && responses.iter().all(is_connected) {
        Verdict::Connected
    } else {
        Verdict::Alone
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::ClusterId;

    use super::*;

    #[test]
    fn only_agreeing_members_or_the_other_process_refuse_a_start() {
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let local = Member::new().alone(identity.node);
        let peer = |incarnation, connected: &[i32]| Introduction {
            incarnation,
            name: "b:1".into(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 1..=1,
            agreed: None,
            founded: Some(local.founded([7; 16])),
            hears: Some(connected.to_vec()),
            refuses: None,
            history: None,
        };
        let check = |responses: &[Introduction]| judge(identity, local.incarnation, responses);
        assert_eq!(check(&[]), Verdict::Alone);
        assert_eq!(check(&[peer(2, &[1, 3]), peer(3, &[2])]), Verdict::Alone);
        assert_eq!(
            check(&[peer(2, &[1, 3]), peer(3, &[1])]),
            Verdict::Connected
        );
        assert_eq!(check(&[peer(local.incarnation, &[])]), Verdict::Answers);
        let replaced = local.incarnation ^ 1;
        assert_eq!(judge(identity, replaced, &[peer(2, &[1])]), Verdict::Alone);
    }
}
