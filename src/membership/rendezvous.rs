//! Searches for the other members while a member starts.
//!
//! All stored members may have moved or been replaced meanwhile. So the node queries the stored
//! names, those in `--join`, and those that other members report.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_cluster::ClusterId;
use corelog_config::NodeSettings;
use corelog_data_dir::identity::NodeIdentity;
use corelog_data_dir::member::LocalMember;
use corelog_node_error::Error;
use corelog_peers::{Introduction, MemberInfo, PeerCredentials};
use corelog_rt::{Runtime, Task};
use tokio::sync::{mpsc, watch};

use crate::decision::format_waits_for;
use crate::formation_driver::QueryOutcome;
use crate::query::{PENDING_QUERIES_MAX, QUERY_INTERVAL, announce_to_peer, query_peer};
use crate::raising::supported_levels;
use crate::secession::{SALVAGE_ADVICE, seceded_to};
use crate::sightings::needs_announcement;

/// The reason shown for a voter whose first query has not finished.
const REASON_NOT_QUERIED: &str = "not contacted yet";
/// The reason shown for a voter whose list of members lacks this node.
const REASON_NOT_LISTED: &str = "doesn't list this node. If the cluster was restored from before this node joined, keep this data \
                       directory, and join with an empty one";
/// The reason shown for a voter that shares no feature level with this node.
const REASON_TOO_OLD: &str = "runs a version of corelog that is too old: start this version there";
/// How often this node announces itself to a member that doesn't list it under its current name.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often this node announces itself to a member that already lists it. The member queries back,
/// which shows whether it can reach this node.
const REACHABILITY_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The most peer names that one start polls. It is far more than any cluster has.
const POLLED_NAMES_MAX: usize = 1024;

/// The outcome of the latest query to each peer name. `None` until the first query has finished.
type LatestResponses = BTreeMap<String, Option<Result<Introduction, String>>>;

/// The search of a starting member for the other members of its cluster.
pub struct Rendezvous<'a> {
    pub settings: &'a NodeSettings,
    pub identity: NodeIdentity,
    pub member: &'a LocalMember,
    /// The `host:port` under which peers are to reach this node.
    pub name: Option<String>,
}

impl Rendezvous<'_> {
    /// Polls the peers, publishes the missing voters in `wait_reason`, and forwards the members'
    /// responses to `monitor`.
    ///
    /// Returns only if a recovery has given up this node, and no quorum is possible any more.
    pub async fn run(
        &self,
        rt: &Runtime,
        wait_reason: &watch::Sender<Option<String>>,
        monitor: mpsc::Sender<Introduction>,
    ) -> Error {
        let known = self.member.to_cluster_view(self.identity.cluster.0).members;
        let (local_entries, others): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|listed| listed.node == self.identity.node.0);
        let (Some(local), Some(name)) = (local_entries.into_iter().next(), self.name.clone())
        else {
            return std::future::pending().await;
        };

        let local = MemberInfo { name, ..local };
        let voters = others.into_iter().filter(|listed| !listed.is_learner);
        let join = self.settings.join.iter().map(ToString::to_string);
        let mut names: Vec<String> = voters.map(|voter| voter.name).chain(join).collect();

        let (outcomes, mut receiver) = mpsc::channel(PENDING_QUERIES_MAX);
        let mut responses = BTreeMap::new();
        let mut tasks = Vec::new();

        loop {
            for name in std::mem::take(&mut names) {
                if !responses.contains_key(&name) && responses.len() < POLLED_NAMES_MAX {
                    responses.insert(name.clone(), None);
                    let credentials = self.settings.credentials();
                    let cluster = self.identity.cluster;
                    let local = local.clone();
                    let outcomes = outcomes.clone();
                    tasks.push(Task::spawn(rt, async move |rt| {
                        poll_and_announce(rt, name, credentials, cluster, local, outcomes).await
                    }));
                }
            }

            wait_reason.send_replace(Some(format_wait_reason(
                self.identity,
                self.member,
                &self.voter_outcomes(&responses),
            )));

            let (name, response) = receiver.recv().await.expect("this task has a sender");
            if let Some(peer) = response.as_ref().ok().filter(|peer| self.is_other_member(peer)) {
                let members = peer.membership.iter().flat_map(|view| &view.members);
                let others =
                    members.filter(|listed| listed.node != local.node && !listed.name.is_empty());
                names.extend(others.map(|listed| listed.name.clone()));
                // A full queue loses nothing for good, because the peer is queried again.
                drop(monitor.try_send(peer.clone()));
            }

            responses.insert(name, Some(response));
            if !self.may_have_moved(&responses)
                && let Some(reason) =
                    detect_given_up(self.identity, self.member, &self.voter_outcomes(&responses))
            {
                return reason.into();
            }
        }
    }

    /// Returns whether `peer` belongs to this cluster and is not this node.
    fn is_other_member(&self, peer: &Introduction) -> bool {
        let cluster = peer.membership.as_ref().map(|view| ClusterId(view.cluster));
        cluster == Some(self.identity.cluster) && peer.incarnation != self.member.incarnation
    }

    /// Returns the latest outcome for each other voter. A voter that has moved is recognized by its
    /// incarnation.
    fn voter_outcomes(&self, responses: &LatestResponses) -> Vec<QueryOutcome> {
        let others =
            self.member.voters.iter().filter(|voter| voter.replica.node != self.identity.node);
        let outcome_of = |name: &String, incarnation| {
            let is_voter = |candidate: &Introduction| {
                candidate.incarnation == incarnation && self.is_other_member(candidate)
            };
            let by_incarnation = responses
                .iter()
                .find(|(_, response)| matches!(response, Some(Ok(peer)) if is_voter(peer)));
            let (name, response) = by_incarnation.or_else(|| responses.get_key_value(name))?;
            let pending = || Err(REASON_NOT_QUERIED.to_owned());
            Some((name.clone(), response.clone().unwrap_or_else(pending)))
        };

        others.filter_map(|voter| outcome_of(&voter.name, voter.incarnation)).collect()
    }

    /// Returns whether the cluster may be found under other names than the stored ones, which any
    /// node may have taken since.
    fn may_have_moved(&self, responses: &LatestResponses) -> bool {
        let mut unknown = responses
            .iter()
            .filter(|(name, _)| self.member.members().all(|peer| peer.name != **name));
        unknown.any(|(_, response)| match response {
            Some(Ok(peer)) => self.is_other_member(peer),
            Some(Err(_)) => false,
            None => true,
        })
    }
}

/// Polls the peer `name`, and periodically announces this node if the peer is a member of
/// `cluster`.
///
/// Each forwarded response carries the member's latest refusal, which explains why it can't reach
/// this node.
async fn poll_and_announce(
    rt: &Runtime,
    name: String,
    credentials: PeerCredentials,
    cluster: ClusterId,
    local: MemberInfo,
    outcomes: mpsc::Sender<QueryOutcome>,
) {
    let mut announced_at = rt.now();
    let mut refusal = None;
    let mut announce_interval = None;

    loop {
        let is_due = announce_interval
            .is_some_and(|announce_interval| rt.now().since(announced_at) >= announce_interval);
        let mut response = if is_due {
            announce_to_peer(rt, &name, &credentials, &local.name).await
        } else {
            query_peer(rt, &name, &credentials).await
        };

        announce_interval = None;
        if let Ok(peer) = &mut response
            && peer.membership.as_ref().is_some_and(|view| view.cluster == cluster.0)
            && peer.incarnation != local.incarnation
        {
            // Only the response to an announcement has the refusal, so keep it for the queries in
            // between.
            if is_due {
                announced_at = rt.now();
                refusal = peer.join_refusal.take();
            }
            peer.join_refusal.clone_from(&refusal);
            announce_interval = Some(if needs_announcement(peer, cluster.0, &local) {
                ANNOUNCE_INTERVAL
            } else {
                REACHABILITY_CHECK_INTERVAL
            });
        }

        let response = response.map_err(|reason| reason.to_string());
        if outcomes.send((name.clone(), response)).await.is_err() {
            return;
        }
        rt.sleep(QUERY_INTERVAL).await;
    }
}

/// Describes which voters the start waits for, and why.
fn format_wait_reason(
    identity: NodeIdentity,
    member: &LocalMember,
    others: &[QueryOutcome],
) -> String {
    let missing = others.iter().filter_map(|(name, response)| {
        let reason = match response {
            Err(reason) => reason.clone(),
            Ok(peer) => match seceded_to(identity, member, peer) {
                Some(cluster) => {
                    format!(
                        "was recovered without this node as cluster {cluster}: {SALVAGE_ADVICE}"
                    )
                }
                None if is_unlisted_by(identity, peer) => REASON_NOT_LISTED.to_owned(),
                None => match foreign_cluster(identity, peer) {
                    Some(cluster) => format!(
                        "is in cluster {cluster}, and this node in {}: start each node from its own data \
                         directory, or from a new one with --join. Delete no directory: it may have the only replica",
                        identity.cluster
                    ),
                    None if peer.versions.end() < supported_levels().start() => REASON_TOO_OLD.to_owned(),
                    None => peer.join_refusal.clone()?,
                },
            },
        };
        Some((name, reason))
    });
    let missing: Vec<_> = missing.collect();

    let reasons = missing.iter().map(|(name, reason)| (*name, &**reason));
    format_waits_for(reasons).unwrap_or_else(|| "waits for the cluster's metadata".into())
}

/// Returns whether `peer` belongs to this cluster but doesn't list this node.
fn is_unlisted_by(identity: NodeIdentity, peer: &Introduction) -> bool {
    let peer_view = peer.membership.as_ref().filter(|view| view.cluster == identity.cluster.0);
    peer_view.is_some_and(|view| view.members.iter().all(|listed| listed.node != identity.node.0))
}

/// Returns the cluster of `peer`, if it belongs to another one than this node.
fn foreign_cluster(identity: NodeIdentity, peer: &Introduction) -> Option<ClusterId> {
    let cluster = ClusterId(peer.membership.as_ref()?.cluster);
    (cluster != identity.cluster).then_some(cluster)
}

/// Returns an error message if a voter was recovered without this node, and so many belong to
/// another cluster that the rest is no majority.
///
/// Without a recovery, the others may have formed their cluster on empty directories. This node
/// must then keep running, because only its announcements make that cluster refuse writes.
fn detect_given_up(
    identity: NodeIdentity,
    member: &LocalMember,
    others: &[QueryOutcome],
) -> Option<String> {
    let peers = others.iter().filter_map(|(name, response)| Some((name, response.as_ref().ok()?)));
    let elsewhere = peers.filter(|(_, peer)| foreign_cluster(identity, peer).is_some());
    let elsewhere = Vec::from_iter(elsewhere);
    if elsewhere.len() * 2 < member.voters.len() {
        return None;
    }

    elsewhere.into_iter().find_map(|(name, peer)| {
        let cluster = seceded_to(identity, member, peer)?;
        Some(format!(
            "{name} was recovered without this node as cluster {cluster}: {SALVAGE_ADVICE}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::NodeId;
    use corelog_cluster::SUPPORTED_FEATURE_LEVELS;
    use corelog_peers::ClusterView;

    /// Checks whether the start fails if `elsewhere` of the cluster's `nodes` respond from a
    /// recovered cluster.
    fn check(nodes: i32, elsewhere: usize, should_fail: bool) {
        let member = |node: i32| MemberInfo {
            node,
            name: format!("{node}:1"),
            incarnation: u64::from(node.unsigned_abs()),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let members: Vec<MemberInfo> = (1..=nodes).map(member).collect();
        let view = |cluster| ClusterView {
            cluster: [cluster; 16],
            members: members.clone(),
            next_replica: 0,
        };

        let response = |(number, member): (usize, &MemberInfo)| {
            let cluster = if number < elsewhere { 8 } else { 7 };
            let introduction = Introduction {
                incarnation: member.incarnation,
                name: member.name.clone(),
                join: Vec::new(),
                node_id: None,
                cores: 1,
                versions: SUPPORTED_FEATURE_LEVELS,
                agreed_cluster: None,
                membership: Some(view(cluster)),
                connected_nodes: None,
                join_refusal: None,
                history: None,
            };
            (member.name.clone(), Ok(introduction))
        };
        let others: Vec<QueryOutcome> = members[1..].iter().enumerate().map(response).collect();
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };

        let reason =
            detect_given_up(identity, &LocalMember::for_test().with_members(&view(7)), &others);
        assert_eq!(reason.is_some(), should_fail, "{elsewhere} of {nodes}: {reason:?}");
    }

    #[test]
    fn a_start_ends_once_no_majority_can_come() {
        for (nodes, elsewhere) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            check(nodes, elsewhere - 1, false);
            check(nodes, elsewhere, true);
        }
    }
}
