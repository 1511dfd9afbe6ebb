//! Decides whether a member with an empty data directory may rejoin its cluster. It does no I/O.
//! [`crate::formation`] uses it once a peer has responded as a member of a cluster.
//!
//! The node keeps its id and the ids of its replicas. So the old directory must never take part
//! again: peers would count the votes and acknowledgements of both as those of one replica.
//!
//! 1. The node waits until all other members respond, and none is connected to the old directory.
//! 2. It takes an incarnation that succeeds the old one, and reports it in its responses.
//! 3. Each member saves that incarnation and refuses any other: see
//!    [`crate::monitor`].
//! 4. Once all of them have done so, the node is a member again.
//!
//! A majority is not enough. The old directory and one uninformed member could be the majority of
//! a partition. A member that is down may also hold the old directory's vote, and become leader
//! with it. A member that has lost its own directory too learns the incarnation when it rejoins.
//!
//! If a member stays down, an operator can give up the old directory with `corelog cluster remove`.
//! The node then joins as a new member with new ids, for which a majority is enough.

use std::collections::BTreeMap;

use corelog_base::is_later_incarnation;
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, Introduction, MemberInfo};

use crate::decision::{FormationDecision, format_waits_for};

/// The latest response from each peer name, or the reason why the query failed.
pub(crate) type PeerResponses = BTreeMap<String, Result<Introduction, String>>;

/// Merges the peers' views of their cluster. Returns the name of one responding member with the
/// merged view, or `None` if no peer belongs to a cluster.
///
/// The view has every node that any peer lists, each with its latest incarnation.
///
/// # Errors
/// If the peers belong to different clusters.
pub(crate) fn existing_cluster(
    responses: &PeerResponses,
) -> Option<Result<(&str, ClusterView), String>> {
    let mut views = responses.iter().filter_map(|(name, response)| {
        let view = response.as_ref().ok()?.membership.as_ref()?;
        Some((name, view))
    });
    let (name, first) = views.next()?;

    let mut merged = first.clone();
    for (other, view) in views {
        if view.cluster != merged.cluster {
            return Some(Err(format!(
                "{name} belongs to cluster {}, and {other} to cluster {}: correct the names in --join, or stop the nodes \
                 of the cluster that you have given up",
                ClusterId(merged.cluster),
                ClusterId(view.cluster)
            )));
        }
        merged = merge_views(merged, view.clone());
    }

    Some(Ok((name, merged)))
}

/// Merges two views of one cluster. The view with the newest member determines who votes.
///
/// A node id may be reused, but a replica id never is. So two entries with different replica ids
/// are different members, and the later entry replaces the earlier one entirely. A node that took
/// the earlier replica id would ignore its leader.
fn merge_views(left: ClusterView, right: ClusterView) -> ClusterView {
    let newest = |view: &ClusterView| view.members.iter().map(|member| member.replica).max();
    let (mut latest, earlier) =
        if newest(&right) > newest(&left) { (right, left) } else { (left, right) };

    for reported in earlier.members {
        let mut members = latest.members.iter_mut();
        match members.find(|member| member.node == reported.node) {
            Some(member) if reported.replica == member.replica => {
                member.is_new &= reported.is_new;
                if is_later_incarnation(reported.incarnation, member.incarnation) {
                    member.incarnation = reported.incarnation;
                }
            }
            Some(member) if reported.replica > member.replica => *member = reported,
            Some(_) => {}
            None => latest.members.push(reported),
        }
    }

    latest
}

/// Returns the latest member with this name.
///
/// Two members share a name if a node has lost its directory, was given up, and has joined as a new
/// member.
pub(crate) fn find_member_by_name<'a>(view: &'a ClusterView, name: &str) -> Option<&'a MemberInfo> {
    let named = view.members.iter().filter(|member| member.name == name);
    named.max_by_key(|member| member.replica)
}

/// The other members of a rejoining node's cluster, grouped by their responses.
#[derive(Default)]
struct PeerStates<'a> {
    /// The members whose state is unknown, each with the reason.
    unknown: Vec<(&'a String, String)>,
    /// The members that respond with a blank data directory, each with whether it is a voter.
    blank: Vec<(&'a str, bool)>,
    /// The members that have their data, each with its name, response and view of the cluster.
    intact: Vec<(&'a str, &'a Introduction, &'a ClusterView)>,
}

impl<'a> PeerStates<'a> {
    /// Groups the registered members of `view`, except `local_entry`, by their responses.
    fn classify(
        local_entry: &MemberInfo,
        view: &'a ClusterView,
        responses: &'a PeerResponses,
    ) -> Self {
        let mut others = Self::default();
        for member in &view.members {
            let MemberInfo { name, incarnation, is_learner, .. } = member;
            if member == local_entry || member.is_new {
                continue;
            }

            let mut mark_unknown = |reason: &str| others.unknown.push((name, reason.to_owned()));
            if !name.is_empty() && find_member_by_name(view, name) != Some(member) {
                // The directory that was given up can't be queried, and may be in use somewhere.
                // Members could also mistake the new incarnation for its successor, and this node
                // would then get the id that was given up.
                mark_unknown("its former data directory has not left the cluster yet");
                continue;
            }

            match responses.get(name) {
                None => mark_unknown("not contacted yet"),
                Some(Err(reason)) => mark_unknown(reason),
                Some(Ok(other)) if other.name != *name => {
                    mark_unknown(&format!("{} responds at that address", other.name));
                }
                Some(Ok(other)) => match &other.membership {
                    Some(_) if is_later_incarnation(*incarnation, other.incarnation) => {
                        mark_unknown("started from an old data directory");
                    }
                    Some(view) => others.intact.push((name, other, view)),
                    None => others.blank.push((name, !is_learner)),
                },
            }
        }

        others
    }

    /// Returns a message if a majority of the voters have lost their directories, and with them the
    /// metadata.
    fn lost_quorum_message(&self, local_entry: &MemberInfo, view: &ClusterView) -> Option<String> {
        let voters = view.members.iter().filter(|member| !member.is_learner);
        let majority = voters.count() / 2 + 1;
        let blank_voters = self.blank.iter().filter(|(_, is_voter)| *is_voter).count();
        if blank_voters + usize::from(!local_entry.is_learner) < majority {
            return None;
        }

        let names: Vec<&str> = self.blank.iter().map(|(name, _)| *name).collect();
        let subject = if names.is_empty() {
            "this node has lost its data directory, and with it".to_owned()
        } else {
            format!(
                "{} and this node have lost their data directories, and with them",
                names.join(" and ")
            )
        };
        Some(format!(
            "{subject} the controller quorum of cluster {}: start one of them from its old \
             directory. If none is left, stop a member that has its data, and let it continue alone with `corelog log \
             recover`",
            ClusterId(view.cluster)
        ))
    }
}

/// Returns the next step of a blank node whose name belongs to the member `local_entry` of `view`.
pub(crate) fn decide_rejoin(
    local: &Introduction,
    local_entry: &MemberInfo,
    view: &ClusterView,
    responses: &PeerResponses,
) -> FormationDecision {
    let cluster = ClusterId(view.cluster);
    if local.node_id.is_some_and(|id| id != local_entry.node) {
        let name = &local.name;
        let node = local_entry.node;
        return FormationDecision::Refuse(format!(
            "cluster {cluster} has registered {name} as node {node}: leave out --node-id"
        ));
    }

    let others = PeerStates::classify(local_entry, view, responses);
    // Step 1: all members must respond, and none may be connected to the old directory.
    for (name, other, _) in &others.intact {
        if other.versions.end() < local.versions.start() {
            return FormationDecision::Refuse(format!(
                "cluster {cluster} has registered {} with another data directory, and {name} runs a version of \
                 corelog that is too old for this node: start this version on {name} first, or that one here",
                local.name
            ));
        }
        if other.connected_nodes.iter().flatten().any(|node| *node == local_entry.node) {
            return FormationDecision::Wait(format!(
                "{name} is still connected to the previous node at {}: this node replaces it once \
                 that one is stopped",
                local.name
            ));
        }
    }

    if let Some(problem) = others.lost_quorum_message(local_entry, view) {
        return FormationDecision::Wait(problem);
    }
    let unknown = others.unknown.iter().map(|(name, reason)| (*name, &**reason));
    if let Some(message) = format_waits_for(unknown) {
        return FormationDecision::Wait(format!(
            "{message}: all members must confirm that this node rejoins without its data. If one stays unreachable, \
             `corelog cluster remove {}` lets this node join as a new one, without --node-id. If the controller quorum \
             is lost for good, a member that has its data can continue alone with `corelog log recover`",
            local_entry.node
        ));
    }

    // Step 2: take a successor of the latest incarnation, unless the node already has one.
    let is_current = local.incarnation == local_entry.incarnation
        || is_later_incarnation(local.incarnation, local_entry.incarnation);
    if local.agreed_cluster != Some(view.cluster) || !is_current {
        return FormationDecision::Rejoin {
            cluster: view.cluster,
            lost_incarnation: local_entry.incarnation,
        };
    }

    // Steps 3 and 4: wait until each member with data reports the new incarnation.
    decide_admission(local, view, &others)
}

/// Decides that a rejoining node becomes a member if all members with data list its new
/// incarnation, and otherwise that it waits for them.
fn decide_admission(
    local: &Introduction,
    view: &ClusterView,
    others: &PeerStates<'_>,
) -> FormationDecision {
    let lists_local_node = |peer_view: &ClusterView| peer_view.node_of(local.incarnation).is_some();
    let unaware: Vec<&str> = others
        .intact
        .iter()
        .filter(|(_, _, peer_view)| !lists_local_node(peer_view))
        .map(|(name, ..)| *name)
        .collect();

    if unaware.is_empty() {
        FormationDecision::BecomeMember(view.clone())
    } else {
        FormationDecision::Wait(format!(
            "waits for {} to let this node rejoin without its data",
            unaware.join(" and ")
        ))
    }
}

#[cfg(test)]
#[path = "replacement_test.rs"]
mod tests;
