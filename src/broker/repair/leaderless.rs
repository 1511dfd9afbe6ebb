//! A partition without a leader: what its replicas hold, and which of them it could go on with.

use std::cmp::Reverse;

use corelog_base::{ColdSort, Member, NodeId};
use corelog_consensus::StateLoss;

use crate::api::{Inspected, RemainingReplica};

/// What is left of a partition that nobody leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Leaderless {
    /// Those of nodes that answer: first the sound ones, and of them the one with most. Empty ones come last.
    pub copies: Vec<RemainingReplica>,
    /// The nodes whose records are given up if the partition goes on with the first replica: they can't be reached, or
    /// their replicas are corrupt or have lost their state.
    pub lost: Vec<NodeId>,
    /// Nodes that can be reached, and don't say what they have. It may be the most.
    pub silent: Vec<NodeId>,
    /// The replicas that have their state, by their ids.
    with_state: Vec<u64>,
}

impl Leaderless {
    /// The replica that the partition can go on with, if the majority is lost for good.
    pub fn survivor(&self) -> Option<&RemainingReplica> {
        let is_lost = self.silent.is_empty() && !self.can_elect();
        self.copies.first().filter(|_| is_lost)
    }

    /// No replica is left that the partition could go on with.
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.silent.is_empty()
    }

    /// It gets a leader by itself, with the members that the most recent candidate knows. A learner may know later
    /// ones, but it never campaigns, and it votes for no shorter log.
    pub fn can_elect(&self) -> bool {
        let has_state = |copy: &RemainingReplica| self.with_state.contains(&copy.replica.id);
        let lost = |voter: &Member, candidate: &RemainingReplica| {
            let copy = self.copies.iter().find(|copy| copy.replica == *voter)?;
            let refuses = has_state(copy) && copy.last > candidate.last;
            (!refuses).then(|| lost_by(copy, has_state(copy)))
        };
        let votes = |copy: &RemainingReplica| {
            let known = &copy.configuration;
            known.voters.contains(&copy.replica) || known.before.contains(&copy.replica)
        };
        let known = self
            .copies
            .iter()
            .filter(|copy| has_state(copy) && votes(copy));
        known
            .max_by_key(|copy| copy.last)
            .is_some_and(|known| known.configuration.can_elect(|voter| lost(voter, known)))
    }

    /// Takes the replicas that have answered.
    pub(crate) fn weigh(&mut self, mut found: Vec<(RemainingReplica, Inspected)>) {
        found.cold_sort_by_key(|(copy, told)| {
            // A new disk is sound only because it has nothing.
            let is_empty = copy.last.1.0 == 0;
            let most = Reverse((copy.last, told.has_state));
            (is_empty, told.is_corrupt, most)
        });
        for (place, (copy, told)) in found.into_iter().enumerate() {
            if !told.has_state || told.is_corrupt && place > 0 {
                self.lost.push(copy.replica.node);
            }
            self.with_state
                .extend(told.has_state.then_some(copy.replica.id));
            self.copies.push(copy);
        }
        self.lost.sort_unstable();
    }
}

/// What a replica has lost, as the election rule asks for it.
pub(crate) fn lost_by(copy: &RemainingReplica, has_state: bool) -> StateLoss {
    match (copy.is_whole, has_state) {
        (true, _) => StateLoss::Nothing,
        (false, true) => StateLoss::Records,
        (false, false) => StateLoss::Votes,
    }
}

/// Version 0.1.0 says no more of a replica than this, and can't be asked to read it.
pub(crate) fn as_told_by_level_4(copy: &RemainingReplica) -> Inspected {
    Inspected {
        has_state: copy.is_whole,
        is_corrupt: false,
        is_read: true,
        holds: false,
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogIndex, Offset, Term};
    use corelog_consensus::Configuration;

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            node: NodeId(id as i32),
            id,
        }
    }

    /// A replica of a partition that has three.
    fn copy(id: u64) -> RemainingReplica {
        RemainingReplica {
            replica: member(id),
            last: (Term(1), LogIndex(9)),
            offsets: Offset(0)..Offset(9),
            is_whole: true,
            configuration: Configuration {
                voters: (1..=3).map(member).collect(),
                ..Configuration::default()
            },
        }
    }

    #[test]
    fn a_partition_goes_on_with_a_copy_only_if_no_node_is_there_that_may_have_more() {
        let check = |copies: &[u64], silent: &[i32], expected: Option<u64>| {
            let left = Leaderless {
                copies: copies.iter().copied().map(copy).collect(),
                lost: vec![NodeId(3)],
                silent: silent.iter().copied().map(NodeId).collect(),
                with_state: copies.to_vec(),
            };
            let survivor = left.survivor().map(|copy| copy.replica.id);
            assert_eq!(survivor, expected, "{copies:?}, {silent:?}");
        };
        check(&[1], &[], Some(1));
        check(&[1], &[2], None);
        check(&[1, 2], &[], None);
        check(&[], &[], None);
    }

    #[test]
    fn what_only_a_learner_knows_elects_nobody() {
        let mut copies = vec![copy(3), copy(2), copy(1)];
        for copy in &mut copies {
            copy.configuration.learners = copy.configuration.voters.split_off(2);
        }
        copies[0].last.1 = LogIndex(11);
        copies[1].configuration.before = vec![member(1)];
        copies[2].is_whole = false;
        let left = Leaderless {
            copies,
            with_state: vec![2, 3],
            ..Leaderless::default()
        };
        assert_eq!(left.survivor().map(|copy| copy.replica.id), Some(3));
    }

    #[test]
    fn a_removed_voter_with_a_longer_log_elects_nobody() {
        let mut copies = vec![copy(2), copy(3), copy(1)];
        copies[0].last.1 = LogIndex(11);
        copies[0].configuration.voters = vec![member(1)];
        copies[2].is_whole = false;
        let left = Leaderless {
            copies,
            with_state: vec![2, 3],
            ..Leaderless::default()
        };
        assert_eq!(left.survivor().map(|copy| copy.replica.id), Some(2));
    }

    /// Each replica with its last index, and `w`hole, `u`nflushed, `l`ost or `c`orrupt. Expected are the replica to go
    /// on with, and the nodes that are given up.
    #[track_caller]
    fn check_choice(copies: &[(u64, u64, char)], chosen: Option<u64>, lost: &[i32]) {
        let told = |&(id, last, state): &(u64, u64, char)| {
            let copy = RemainingReplica {
                last: (Term(1), LogIndex(last)),
                is_whole: "wc".contains(state),
                ..copy(id)
            };
            let told = Inspected {
                has_state: state != 'l',
                is_corrupt: state == 'c',
                ..as_told_by_level_4(&copy)
            };
            (copy, told)
        };
        let mut left = Leaderless::default();
        left.weigh(copies.iter().map(told).collect());
        assert_eq!(left.survivor().map(|copy| copy.replica.id), chosen);
        assert_eq!(
            left.lost,
            lost.iter().copied().map(NodeId).collect::<Vec<_>>()
        );
    }

    #[test]
    fn the_sound_replica_with_most_is_chosen_and_those_that_are_given_up_are_named() {
        check_choice(&[(1, 0, 'l'), (2, 0, 'l'), (3, 5, 'w')], Some(3), &[1, 2]);
        check_choice(&[(1, 9, 'l'), (2, 5, 'w')], Some(1), &[1]);
        check_choice(&[(1, 9, 'c'), (2, 5, 'u')], Some(2), &[1]);
        check_choice(&[(1, 9, 'c')], Some(1), &[]);
        check_choice(&[(1, 9, 'c'), (2, 0, 'l')], Some(1), &[2]);
        // These elect a leader.
        check_choice(&[(1, 9, 'u'), (2, 5, 'u'), (3, 0, 'l')], None, &[3]);
    }
}
