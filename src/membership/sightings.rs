//! Tracks members that have introduced themselves under a name that this node's metadata doesn't
//! have yet. It does no I/O.
//!
//! A member that has moved can't register its new name until the others respond to it there. A node
//! that was down can't get the metadata until it responds to the members that have joined since. So
//! this node trusts the name that a member reports for itself. That is safe, because each
//! connection checks the secret, the cluster id and the incarnation.
//!
//! Such a report is a *sighting*. It is never stored. It expires unless it is renewed, and then the
//! metadata applies again.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_peers::{ClusterView, Introduction, MemberInfo};

/// How long a member's self-reported name stays valid. A running member is queried at least three
/// times within this time.
const SIGHTING_TTL: Duration = Duration::from_secs(20);

/// The members whose own reports are ahead of the local metadata, by node id, each with the time of
/// its last report.
#[derive(Default)]
pub(super) struct MemberSightings(BTreeMap<i32, (MemberInfo, Monotonic)>);

/// The difference between a member's own report and the local view of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum MemberChange {
    /// A known member has a new peer name.
    Moved(MemberInfo),
    /// The member is new to this node. It may reuse the node id of a removed member.
    Joined(MemberInfo),
}

impl MemberSightings {
    /// Records the name that `peer` reports for itself, and returns the change if it is seen for
    /// the first time.
    ///
    /// `known` is the local view of the cluster, without sightings.
    pub(super) fn record(
        &mut self,
        known: &ClusterView,
        peer: &Introduction,
        now: Monotonic,
    ) -> Option<MemberChange> {
        let peer_view =
            peer.membership.as_ref().filter(|peer_view| peer_view.cluster == known.cluster)?;
        let mut members = peer_view.members.iter();
        let member = MemberInfo {
            name: peer.name.clone(),
            ..members.find(|member| member.incarnation == peer.incarnation)?.clone()
        };

        let Some(change) = detect_change(known, &member) else {
            // The report is not ahead of the metadata, so an earlier sighting is obsolete.
            self.0.retain(|_, (seen, _)| seen.incarnation != member.incarnation);
            return None;
        };

        let before = self.0.insert(member.node, (member.clone(), now));
        before.is_none_or(|(before, _)| before.name != member.name).then_some(change)
    }

    /// Removes the expired sightings, and returns whether there were any.
    pub(super) fn expire(&mut self, now: Monotonic) -> bool {
        let count_before = self.0.len();
        self.0.retain(|_, (_, seen_at)| now < *seen_at + SIGHTING_TTL);
        self.0.len() < count_before
    }

    /// Returns `known` updated with the sightings that are still ahead of it.
    pub(super) fn apply(&self, mut known: ClusterView) -> ClusterView {
        for (member, _) in self.0.values() {
            let difference = detect_change(&known, member);
            let before = known.members.iter_mut().find(|listed| listed.node == member.node);
            match (difference, before) {
                (None, _) => {}
                (Some(MemberChange::Moved(_)), Some(before)) => {
                    before.name.clone_from(&member.name)
                }
                // Only the metadata decides who votes.
                (Some(_), Some(before)) => {
                    *before = MemberInfo { is_learner: before.is_learner, ..member.clone() };
                }
                (Some(_), None) => {
                    known.members.push(MemberInfo { is_learner: true, ..member.clone() })
                }
            }
        }

        known
    }
}

/// Returns how `member` is ahead of the view `known`, or `None` if it is unchanged or outdated.
fn detect_change(known: &ClusterView, member: &MemberInfo) -> Option<MemberChange> {
    match known.members.iter().find(|listed| listed.node == member.node) {
        Some(before) if before.incarnation == member.incarnation => {
            (before.name != member.name).then(|| MemberChange::Moved(member.clone()))
        }
        // A new data directory of the same member is accepted only through `replacement.rs`.
        Some(before) if before.replica >= member.replica => None,
        // An unlisted member whose replica id is already assigned was removed.
        _ => (member.replica >= known.next_replica).then(|| MemberChange::Joined(member.clone())),
    }
}

/// Returns whether `peer` belongs to `cluster` but doesn't list the `local` member under its
/// current name.
pub(super) fn needs_announcement(
    peer: &Introduction,
    cluster: [u8; 16],
    local: &MemberInfo,
) -> bool {
    let peer_view = peer.membership.as_ref().filter(|peer_view| peer_view.cluster == cluster);
    peer_view.is_some_and(|peer_view| {
        let is_local = |listed: &MemberInfo| {
            listed.incarnation == local.incarnation && listed.name == local.name
        };
        !peer_view.members.iter().any(is_local)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node id, name and replica id, which is the incarnation too.
    type Row<'a> = (i32, &'a str, u64);

    fn cluster(rows: &[Row<'_>], next_replica: u64) -> ClusterView {
        let member = |(node, name, replica): &Row<'_>| MemberInfo {
            node: *node,
            name: (*name).into(),
            incarnation: *replica,
            replica: *replica,
            is_learner: *replica > 5,
            is_new: false,
        };
        ClusterView { cluster: [7; 16], members: rows.iter().map(member).collect(), next_replica }
    }

    fn introduction(row: Row<'_>) -> Introduction {
        Introduction {
            incarnation: row.2,
            name: row.1.into(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 1..=1,
            agreed_cluster: None,
            membership: Some(cluster(&[(row.0, "before:1", row.2)], 0)),
            connected_nodes: None,
            join_refusal: None,
            history: None,
        }
    }

    const KNOWN: [Row<'_>; 2] = [(1, "a:1", 1), (2, "b:1", 3)];

    #[track_caller]
    fn check(peer: &Introduction, expected: &[Row<'_>]) {
        let known = cluster(&KNOWN, 5);
        let now = Monotonic(0);
        let mut sightings = MemberSightings::default();

        assert_eq!(sightings.record(&known, peer, now).is_some(), expected != KNOWN);
        assert_eq!(sightings.record(&known, peer, now), None, "a change is reported once");

        assert!(!sightings.expire(now + SIGHTING_TTL / 2));
        assert_eq!(sightings.apply(known.clone()), cluster(expected, 5));

        sightings.expire(now + SIGHTING_TTL);
        assert_eq!(sightings.apply(known.clone()), known);
    }

    #[test]
    fn only_current_members_can_report_a_name() {
        let [a, b] = KNOWN;
        check(&introduction(b), &KNOWN);
        check(&introduction((2, "c:2", 3)), &[a, (2, "c:2", 3)]);
        check(&introduction((3, "c:1", 6)), &[a, b, (3, "c:1", 6)]);

        // The id of a removed node was reused.
        check(&introduction((2, "c:1", 5)), &[a, (2, "c:1", 5)]);
        for removed in [(3, "c:1", 4), (2, "c:1", 2)] {
            check(&introduction(removed), &KNOWN);
        }

        let mut other_directory = introduction((2, "c:1", 3));
        other_directory.incarnation = 9;
        other_directory.membership.as_mut().unwrap().members[0].incarnation = 9;
        check(&other_directory, &KNOWN);

        let mut other_cluster = introduction((2, "c:1", 3));
        other_cluster.membership.as_mut().unwrap().cluster = [8; 16];
        check(&other_cluster, &KNOWN);
    }

    #[test]
    fn a_member_that_moves_back_or_is_removed_is_not_kept() {
        let known = cluster(&KNOWN, 5);
        let now = Monotonic(0);
        let mut sightings = MemberSightings::default();
        for row in [(2, "c:2", 3), KNOWN[1], (3, "c:1", 6)] {
            let _ = sightings.record(&known, &introduction(row), now);
        }

        let later = cluster(&KNOWN, 7);
        assert_eq!(sightings.apply(later.clone()), later);
    }
}
