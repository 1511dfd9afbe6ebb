//! Compares the replicas of a partition without a leader, and chooses the survivor for a forced
//! reconfiguration.

use std::cmp::Reverse;

use corelog_base::{ColdSort, NodeId, Offset, OffsetNumbering, RaftMember};
use corelog_consensus::StateLoss;

use crate::api::{InspectionResult, RemainingReplica};

/// The remaining replicas of a partition without a leader, ranked for an unclean leader election.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaderlessPartition {
    /// The replicas of the nodes that responded, best first: intact before corrupt, and then by the
    /// most recent log. Empty replicas come last.
    pub replicas: Vec<RemainingReplica>,
    /// The nodes whose records are given up if the partition continues with the first replica. They
    /// are unreachable, or their replicas are corrupt or have lost their state.
    pub lost_nodes: Vec<NodeId>,
    /// The reachable nodes that did not report their replica. One of them may have the most
    /// records.
    pub silent_nodes: Vec<NodeId>,
    /// The ids of the replicas that have not lost their state.
    ids_with_state: Vec<u64>,
    /// Whether the first replica is known to be corrupt.
    is_best_corrupt: bool,
    /// The nodes whose replicas are known to have been out of sync or away.
    pub(crate) lagging_nodes: Vec<NodeId>,
}

/// What a forced reconfiguration does to a partition's offsets, and to the features that use them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecoveryPlan {
    /// Whether it is proven that the survivor has all committed records.
    pub loses_nothing: bool,
    /// The offset to which the partition jumps, or `None` if it doesn't.
    pub continues_at: Option<Offset>,
    /// Whether the partition starts empty, although the bucket may have its records.
    pub starts_empty_despite_bucket: bool,
    /// Whether the partition's records are mirrored back to its former source.
    pub is_mirrored_in_reverse: bool,
    /// The input from which the controller computes the offset floor. `None` if the topic is gone.
    pub(crate) log_end: Option<(Offset, OffsetNumbering)>,
}

impl LeaderlessPartition {
    /// Returns the best replica to continue with if the majority is permanently lost. Returns
    /// `None` if a reachable node has not reported, or a normal election is possible.
    pub fn survivor(&self) -> Option<&RemainingReplica> {
        if !self.silent_nodes.is_empty() || self.can_elect() {
            return None;
        }

        self.replicas.first()
    }

    /// Whether a recovery would start the partition empty: no replica is left, or nodes are lost
    /// and the best replica has received nothing yet.
    pub fn would_start_empty(&self) -> bool {
        if self.replicas.is_empty() {
            return self.silent_nodes.is_empty();
        }

        let survivor = self.survivor();
        !self.lost_nodes.is_empty()
            && survivor.is_some_and(|best| is_unfilled(best, self.has_state(best)))
    }

    /// Whether this node has seen signs that the survivor lacks records: it was out of sync or
    /// away. Another node may have seen other signs, or none.
    pub fn has_lagging_survivor(&self) -> bool {
        let survivor = self.survivor();
        survivor.is_some_and(|best| self.lagging_nodes.contains(&best.replica.node))
            && self.survivor_in_every_quorum().is_none()
    }

    /// Returns the survivor if its own log shows that it has all committed records: it is intact,
    /// has lost no entry, and was in every quorum.
    ///
    /// Both voters of two must store each entry, also one that changes the voters. So no later
    /// configuration can have committed without this replica.
    pub(crate) fn survivor_in_every_quorum(&self) -> Option<&RemainingReplica> {
        let survivor = self.survivor()?;
        let configuration = &survivor.configuration;
        let is_in_every_quorum = configuration.voters.len() <= 2
            && configuration.voters.contains(&survivor.replica)
            && configuration.outgoing_voters.is_empty();
        let is_whole = survivor.is_complete && self.has_state(survivor) && !self.is_best_corrupt;

        (is_in_every_quorum && is_whole && !self.would_start_empty()).then_some(survivor)
    }

    /// Whether the remaining replicas can elect a leader without a forced reconfiguration.
    ///
    /// This uses the configuration of the voter with the most recent log. A learner may have a
    /// later configuration, but it never campaigns, and it doesn't vote for a shorter log.
    pub fn can_elect(&self) -> bool {
        let candidates = self
            .replicas
            .iter()
            .filter(|remaining| is_voter(remaining) && self.has_state(remaining));
        let Some(best) = candidates.max_by_key(|remaining| remaining.last_entry) else {
            return false;
        };

        best.configuration.can_elect(|voter| self.voter_loss(voter, best))
    }

    /// Returns what `voter` has lost, or `None` if it is missing or would not vote for `candidate`.
    fn voter_loss(&self, voter: &RaftMember, candidate: &RemainingReplica) -> Option<StateLoss> {
        let remaining = self.replicas.iter().find(|remaining| remaining.replica == *voter)?;

        let has_state = self.has_state(remaining);
        if has_state && remaining.last_entry > candidate.last_entry {
            return None;
        }

        Some(state_loss_of(remaining, has_state))
    }

    fn has_state(&self, remaining: &RemainingReplica) -> bool {
        self.ids_with_state.contains(&remaining.replica.id)
    }

    /// Adds the replicas that have responded, best first, and notes the nodes whose records would
    /// be given up.
    pub(crate) fn rank_replicas(
        &mut self,
        mut responses: Vec<(RemainingReplica, InspectionResult)>,
    ) {
        let corrupt = responses.iter().filter(|(_, report)| report.is_corrupt);
        let corrupt_end = corrupt.map(|(remaining, _)| remaining.offsets.end).max();

        responses.cold_sort_by_key(|(remaining, report)| {
            // An empty replica comes last: it is intact only because it has nothing. One that has
            // only a log start keeps its rank unless a corrupt replica has records after that.
            let is_empty = !has_entries(remaining)
                || is_unfilled(remaining, report.has_state)
                    && Some(remaining.offsets.end) < corrupt_end;
            let most_recent = Reverse((remaining.last_entry, report.has_state));
            (is_empty, report.is_corrupt, most_recent)
        });

        for (rank, (remaining, report)) in responses.into_iter().enumerate() {
            // The partition continues with the first replica even if it is corrupt.
            if !report.has_state || report.is_corrupt && rank > 0 {
                self.lost_nodes.push(remaining.replica.node);
            }
            self.is_best_corrupt |= report.is_corrupt && rank == 0;
            if report.has_state {
                self.ids_with_state.push(remaining.replica.id);
            }
            self.replicas.push(remaining);
        }

        self.lost_nodes.sort_unstable();
    }
}

/// Whether a replica votes, according to its own configuration.
fn is_voter(remaining: &RemainingReplica) -> bool {
    let configuration = &remaining.configuration;
    configuration.voters.contains(&remaining.replica)
        || configuration.outgoing_voters.contains(&remaining.replica)
}

fn has_entries(remaining: &RemainingReplica) -> bool {
    remaining.last_entry.1.0 > 0
}

/// Whether a replica has not begun to receive the partition's records, like the target of a move or
/// a replica on a new disk.
///
/// A voter that has its state and entries, but no records, doesn't count. It may have lagged, but
/// its log looks like a replica of an empty partition, which Kafka's tools must be able to elect.
fn is_unfilled(remaining: &RemainingReplica, has_state: bool) -> bool {
    let is_new = !is_voter(remaining) || !has_state;
    !has_entries(remaining) || is_new && remaining.offsets.is_empty()
}

/// Returns what a replica has lost, in the form that the election rule takes.
pub(crate) fn state_loss_of(remaining: &RemainingReplica, has_state: bool) -> StateLoss {
    match (remaining.is_complete, has_state) {
        (true, _) => StateLoss::Nothing,
        (false, true) => StateLoss::Records,
        (false, false) => StateLoss::Votes,
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogIndex, Offset, Term};
    use corelog_consensus::Configuration;

    use super::*;

    fn member(id: u64) -> RaftMember {
        RaftMember { node: NodeId(id as i32), id }
    }

    /// Returns an intact replica of a partition with three voters.
    fn replica(id: u64) -> RemainingReplica {
        RemainingReplica {
            replica: member(id),
            last_entry: (Term(1), LogIndex(9)),
            offsets: Offset(0)..Offset(9),
            is_complete: true,
            configuration: Configuration {
                voters: (1..=3).map(member).collect(),
                ..Configuration::default()
            },
        }
    }

    /// Returns the result of an inspection that finds no corruption.
    fn scrubbed(remaining: &RemainingReplica) -> InspectionResult {
        InspectionResult {
            has_state: remaining.is_complete,
            is_corrupt: false,
            is_scrubbed: true,
            holds_log: false,
        }
    }

    #[test]
    fn a_survivor_is_chosen_only_if_no_reachable_node_may_have_more() {
        let check = |replicas: &[u64], silent: &[i32], expected: Option<u64>| {
            let partition = LeaderlessPartition {
                replicas: replicas.iter().copied().map(replica).collect(),
                lost_nodes: vec![NodeId(3)],
                silent_nodes: silent.iter().copied().map(NodeId).collect(),
                ids_with_state: replicas.to_vec(),
                ..LeaderlessPartition::default()
            };
            let survivor = partition.survivor().map(|chosen| chosen.replica.id);
            assert_eq!(survivor, expected, "{replicas:?}, {silent:?}");
        };

        check(&[1], &[], Some(1));
        check(&[1], &[2], None);
        check(&[1, 2], &[], None);
        check(&[], &[], None);
    }

    #[test]
    fn only_a_whole_replica_of_at_most_two_voters_was_in_every_quorum() {
        let check = |change: fn(&mut RemainingReplica, &mut InspectionResult), expected: bool| {
            let mut survivor = replica(1);
            survivor.configuration.voters.pop();
            let mut report = scrubbed(&survivor);
            change(&mut survivor, &mut report);

            let mut partition = LeaderlessPartition::default();
            partition.lost_nodes.push(NodeId(2));
            partition.rank_replicas(vec![(survivor, report)]);
            assert_eq!(partition.survivor_in_every_quorum().is_some(), expected);
        };

        check(|_, _| {}, true);
        check(|best, _| best.configuration.voters.push(member(3)), false);
        check(|best, _| best.configuration.outgoing_voters.push(member(3)), false);
        check(|best, _| best.configuration.voters = vec![member(2)], false);
        check(|best, _| best.is_complete = false, false);
        check(|_, report| report.has_state = false, false);
        check(|_, report| report.is_corrupt = true, false);
    }

    #[test]
    fn a_survivor_that_has_received_nothing_would_start_the_partition_empty() {
        let voter = 1;
        let learner = 4;
        for (id, last_index, offsets, expected) in [
            (voter, 0, 0..0, true),
            (voter, 1, 0..0, false),
            (voter, 9, 0..9, false),
            (learner, 0, 0..0, true),
            (learner, 1, 0..0, true),
            (learner, 7, 100..100, true),
            (learner, 2, 0..5, false),
        ] {
            let mut partition = LeaderlessPartition {
                replicas: vec![RemainingReplica {
                    last_entry: (Term(1), LogIndex(last_index)),
                    offsets: Offset(offsets.start)..Offset(offsets.end),
                    ..replica(id)
                }],
                lost_nodes: vec![NodeId(3)],
                ids_with_state: vec![id],
                ..LeaderlessPartition::default()
            };
            assert_eq!(partition.would_start_empty(), expected, "{partition:?}");

            // Only an unclean election can end this state, and it gives nothing up.
            partition.lost_nodes.clear();
            assert!(!partition.would_start_empty(), "{partition:?}");
        }
    }

    #[test]
    fn a_voter_on_a_new_disk_that_has_only_a_snapshot_would_start_the_partition_empty() {
        for (end, expected) in [(100, true), (101, false)] {
            let partition = LeaderlessPartition {
                replicas: vec![RemainingReplica {
                    offsets: Offset(100)..Offset(end),
                    is_complete: false,
                    ..replica(1)
                }],
                lost_nodes: [1, 2, 3].map(NodeId).to_vec(),
                ..LeaderlessPartition::default()
            };
            assert_eq!(partition.would_start_empty(), expected, "{partition:?}");
        }
    }

    #[test]
    fn a_corrupt_replica_with_records_outranks_an_unfilled_one() {
        let voter = 2;
        let learner = 4;
        for (id, has_state) in [(voter, false), (learner, true)] {
            let empty = RemainingReplica {
                last_entry: (Term(1), LogIndex(2)),
                offsets: Offset(2)..Offset(2),
                ..replica(id)
            };
            let intact = InspectionResult { has_state, ..scrubbed(&empty) };
            let corrupt = InspectionResult { is_corrupt: true, ..scrubbed(&replica(1)) };

            let mut partition = LeaderlessPartition::default();
            partition.rank_replicas(vec![(empty, intact), (replica(1), corrupt)]);

            assert_eq!(partition.replicas[0].replica.id, 1, "against {id}");
        }
    }

    #[test]
    fn what_only_a_learner_knows_elects_nobody() {
        let mut replicas = vec![replica(3), replica(2), replica(1)];
        for remaining in &mut replicas {
            remaining.configuration.learners = remaining.configuration.voters.split_off(2);
        }
        replicas[0].last_entry.1 = LogIndex(11);
        replicas[1].configuration.outgoing_voters = vec![member(1)];
        replicas[2].is_complete = false;

        let partition = LeaderlessPartition {
            replicas,
            ids_with_state: vec![2, 3],
            ..LeaderlessPartition::default()
        };

        assert_eq!(partition.survivor().map(|remaining| remaining.replica.id), Some(3));
    }

    #[test]
    fn a_removed_voter_with_a_longer_log_elects_nobody() {
        let mut replicas = vec![replica(2), replica(3), replica(1)];
        replicas[0].last_entry.1 = LogIndex(11);
        replicas[0].configuration.voters = vec![member(1)];
        replicas[2].is_complete = false;

        let partition = LeaderlessPartition {
            replicas,
            ids_with_state: vec![2, 3],
            ..LeaderlessPartition::default()
        };

        assert_eq!(partition.survivor().map(|chosen| chosen.replica.id), Some(2));
    }

    /// Checks which replica is `chosen`, and which nodes are `lost`. Each replica is its id, its
    /// last index, and `w`hole, `u`nflushed, `l`ost or `c`orrupt.
    #[track_caller]
    fn check_choice(replicas: &[(u64, u64, char)], chosen: Option<u64>, lost: &[i32]) {
        let response = |&(id, last, state): &(u64, u64, char)| {
            let remaining = RemainingReplica {
                last_entry: (Term(1), LogIndex(last)),
                is_complete: "wc".contains(state),
                ..replica(id)
            };
            let report = InspectionResult {
                has_state: state != 'l',
                is_corrupt: state == 'c',
                ..scrubbed(&remaining)
            };
            (remaining, report)
        };

        let mut partition = LeaderlessPartition::default();
        partition.rank_replicas(replicas.iter().map(response).collect());

        assert_eq!(partition.survivor().map(|remaining| remaining.replica.id), chosen);
        assert_eq!(partition.lost_nodes, lost.iter().copied().map(NodeId).collect::<Vec<_>>());
    }

    #[test]
    fn the_longest_intact_replica_is_chosen_and_those_that_are_given_up_are_named() {
        check_choice(&[(1, 0, 'l'), (2, 0, 'l'), (3, 5, 'w')], Some(3), &[1, 2]);
        check_choice(&[(1, 9, 'l'), (2, 5, 'w')], Some(1), &[1]);
        check_choice(&[(1, 9, 'c'), (2, 5, 'u')], Some(2), &[1]);
        check_choice(&[(1, 9, 'c')], Some(1), &[]);
        check_choice(&[(1, 9, 'c'), (2, 0, 'l')], Some(1), &[2]);
        // These elect a leader.
        check_choice(&[(1, 9, 'u'), (2, 5, 'u'), (3, 0, 'l')], None, &[3]);
    }
}
