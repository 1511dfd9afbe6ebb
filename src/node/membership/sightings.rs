//! Members that have introduced themselves under a name that this node's metadata doesn't have yet. Pure.
//!
//! A member that has moved can't register its new name before the others answer it there. And a node that was away
//! can't get the metadata before it answers the members that have joined since. So this node takes a member's own word
//! for where it is. That is safe: each connection checks the secret, the cluster and the data directory by itself.
//!
//! Sightings are never stored. One that is not renewed ends, and the metadata counts again.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_peers::{ClusterView, Introduction, MemberInfo};

/// A member that is up is asked at least three times within this time.
const KEPT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Sightings(BTreeMap<i32, (MemberInfo, Monotonic)>);

/// How a member differs from what this node knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Sighted {
    Moved(MemberInfo),
    /// It may have the node id of a member that was removed.
    Joined(MemberInfo),
}

impl Sightings {
    /// Another node has answered. `known` is the cluster without sightings. None if that is no news.
    pub(super) fn note(
        &mut self,
        known: &ClusterView,
        says: &Introduction,
        now: Monotonic,
    ) -> Option<Sighted> {
        let theirs = says
            .founded
            .as_ref()
            .filter(|theirs| theirs.cluster == known.cluster)?;
        let mut members = theirs.members.iter();
        let member = MemberInfo {
            name: says.name.clone(),
            ..members
                .find(|member| member.incarnation == says.incarnation)?
                .clone()
        };
        let Some(sighted) = difference(known, &member) else {
            self.0
                .retain(|_, (seen, _)| seen.incarnation != member.incarnation);
            return None;
        };
        let before = self.0.insert(member.node, (member.clone(), now));
        before
            .is_none_or(|(before, _)| before.name != member.name)
            .then_some(sighted)
    }

    /// Whether any has ended.
    pub(super) fn expire(&mut self, now: Monotonic) -> bool {
        let before = self.0.len();
        self.0.retain(|_, (_, seen)| now < *seen + KEPT);
        self.0.len() < before
    }

    /// The cluster with those sightings that are still ahead of it.
    pub(super) fn apply(&self, mut known: ClusterView) -> ClusterView {
        for (member, _) in self.0.values() {
            let difference = difference(&known, member);
            let before = known.members.iter_mut().find(|one| one.node == member.node);
            match (difference, before) {
                (None, _) => {}
                (Some(Sighted::Moved(_)), Some(before)) => before.name.clone_from(&member.name),
                // Only the metadata says who votes.
                (Some(_), Some(before)) => {
                    *before = MemberInfo {
                        is_learner: before.is_learner,
                        ..member.clone()
                    };
                }
                (Some(_), None) => known.members.push(MemberInfo {
                    is_learner: true,
                    ..member.clone()
                }),
            }
        }
        known
    }
}

fn difference(known: &ClusterView, member: &MemberInfo) -> Option<Sighted> {
    match known.members.iter().find(|one| one.node == member.node) {
        Some(before) if before.incarnation == member.incarnation => {
            (before.name != member.name).then(|| Sighted::Moved(member.clone()))
        }
        // Another data directory of the same member gets in by `replacement.rs` only.
        Some(before) if before.replica >= member.replica => None,
        // Below that id, it was removed.
        _ => (member.replica >= known.next_replica).then(|| Sighted::Joined(member.clone())),
    }
}

/// Whether the node that `says` this is of the cluster, and doesn't know that `me` is a member under this name.
pub(super) fn misses(says: &Introduction, cluster: [u8; 16], me: &MemberInfo) -> bool {
    let theirs = says
        .founded
        .as_ref()
        .filter(|theirs| theirs.cluster == cluster);
    theirs.is_some_and(|theirs| {
        let is_me = |one: &MemberInfo| one.incarnation == me.incarnation && one.name == me.name;
        !theirs.members.iter().any(is_me)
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
        ClusterView {
            cluster: [7; 16],
            members: rows.iter().map(member).collect(),
            next_replica,
        }
    }

    fn says(row: Row<'_>) -> Introduction {
        Introduction {
            incarnation: row.2,
            name: row.1.into(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 1..=1,
            agreed: None,
            founded: Some(cluster(&[(row.0, "before:1", row.2)], 0)),
            hears: None,
            refuses: None,
            history: None,
        }
    }

    const KNOWN: [Row<'_>; 2] = [(1, "a:1", 1), (2, "b:1", 3)];

    #[track_caller]
    fn check(says: &Introduction, expected: &[Row<'_>]) {
        let known = cluster(&KNOWN, 5);
        let now = Monotonic(0);
        let mut sightings = Sightings::default();
        assert_eq!(
            sightings.note(&known, says, now).is_some(),
            expected != KNOWN
        );
        assert_eq!(sightings.note(&known, says, now), None, "it is news once");
        assert!(!sightings.expire(now + KEPT / 2));
        assert_eq!(sightings.apply(known.clone()), cluster(expected, 5));
        sightings.expire(now + KEPT);
        assert_eq!(sightings.apply(known.clone()), known);
    }

    #[test]
    fn a_member_is_where_it_says_and_nobody_else_gets_in() {
        let [a, b] = KNOWN;
        check(&says(b), &KNOWN);
        check(&says((2, "c:2", 3)), &[a, (2, "c:2", 3)]);
        check(&says((3, "c:1", 6)), &[a, b, (3, "c:1", 6)]);
        // The id of a removed node was given out again.
        check(&says((2, "c:1", 5)), &[a, (2, "c:1", 5)]);
        for removed in [(3, "c:1", 4), (2, "c:1", 2)] {
            check(&says(removed), &KNOWN);
        }
        let mut other_directory = says((2, "c:1", 3));
        other_directory.incarnation = 9;
        other_directory.founded.as_mut().unwrap().members[0].incarnation = 9;
        check(&other_directory, &KNOWN);
        let mut other_cluster = says((2, "c:1", 3));
        other_cluster.founded.as_mut().unwrap().cluster = [8; 16];
        check(&other_cluster, &KNOWN);
    }

    #[test]
    fn a_member_that_moves_back_or_is_removed_is_not_kept() {
        let known = cluster(&KNOWN, 5);
        let now = Monotonic(0);
        let mut sightings = Sightings::default();
        for row in [(2, "c:2", 3), KNOWN[1], (3, "c:1", 6)] {
            let _ = sightings.note(&known, &says(row), now);
        }
        let later = cluster(&KNOWN, 7);
        assert_eq!(sightings.apply(later.clone()), later);
    }
}
