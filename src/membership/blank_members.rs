//! Reports a health problem if a member has lost its disk and can't rejoin because another member
//! is down. See `replacement.rs`.
//!
//! No core runs on the waiting node, so the brokers can't distinguish it from a node that is down.

use std::convert::Infallible;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_metrics::{Finding, FindingKind};
use corelog_peers::{MemberInfo, MemberRegistry, PeerCredentials};
use corelog_rt::{Runtime, Task};

use crate::query::query_peer;

/// The health problem of a member with an empty data directory that can't rejoin while another
/// member is down.
pub const REPLACEMENT_WAITS: FindingKind = FindingKind::problem("replacement_waits");
/// The time between two checks for a blocked replacement.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Checks periodically for a blank member that can't rejoin, and calls `report` when the result
/// changes.
///
/// `peers` is `None` for a single node that others can't join.
pub async fn watch_blocked_replacements(
    rt: &Runtime,
    local_node: NodeId,
    peers: Option<(&PeerCredentials, &MemberRegistry)>,
    report: impl Fn(Option<Finding>),
) -> Infallible {
    let Some((credentials, directories)) = peers else {
        return std::future::pending().await;
    };

    let mut reported = None;
    loop {
        rt.sleep(CHECK_INTERVAL).await;
        let finding =
            find_blocked_replacement(rt, local_node, credentials.clone(), directories).await;
        if finding != reported {
            reported.clone_from(&finding);
            report(finding);
        }
    }
}

/// Queries the disconnected members, and returns a finding if one is blank while another is down.
async fn find_blocked_replacement(
    rt: &Runtime,
    local_node: NodeId,
    credentials: PeerCredentials,
    directories: &MemberRegistry,
) -> Option<Finding> {
    let mut members = directories.members();
    let count_voters =
        |nodes: &[MemberInfo]| nodes.iter().filter(|member| !member.is_learner).count();
    let voter_count = count_voters(&members);
    members.retain(|member| {
        member.node != local_node.0
            && !member.is_new
            && !directories.is_connected(NodeId(member.node))
    });

    // A blocked replacement needs two disconnected members: a blank one, and one that is down.
    if members.len() < 2 {
        return None;
    }

    let query = async move |rt: &Runtime, member: MemberInfo| {
        (query_peer(rt, &member.name, &credentials).await, member)
    };
    let mut blank = Vec::new();
    let mut down = Vec::new();
    for (response, member) in Task::for_each(rt, members, query).await {
        match response.ok().filter(|peer| peer.name == member.name) {
            Some(peer) if peer.membership.is_none() => blank.push(member),
            Some(_) => {}
            None => down.push(member),
        }
    }

    // No node can be removed without the controller quorum, whose loss is reported separately.
    if 2 * (count_voters(&blank) + count_voters(&down)) >= voter_count {
        return None;
    }

    let blank = blank.first()?.node;
    let down = down.first()?.node;
    let finding = Finding::new(format!(
        "node {blank} has an empty data directory, and can't rejoin while node {down} is unreachable. Start node \
         {down}. If it stays down, give up the lost directory: node {blank} then joins as a new node"
    ));
    Some(finding.with_command(format!("corelog cluster remove {blank}")))
}
