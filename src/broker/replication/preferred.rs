//! Preferred leader election: returns the leadership of each partition to its first replica.
//!
//! A partition accepts no records for a moment while its leader changes. So a node gets one
//! partition first, and more at a time once that has worked. If a node fails to take over, or soon
//! loses the leadership again, transfers to it back off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId, RaftMember};
use corelog_cluster::NodeState;

use super::isr::SUCCESSOR_LAG_MAX;
use crate::replica::Replica;
use crate::view::View;

/// How long a node's replicas must be in sync before it gets leaderships back. A node that handed
/// over in order to stop has exited by then.
const IN_SYNC_TIME_MIN: Duration = Duration::from_secs(3);
/// The most leaderships that this core transfers to one node at a time.
const TRANSFERS_PER_ROUND_MAX: usize = 64;
/// The factor by which the number of leader transfers to a node grows in each round.
const TRANSFERS_GROWTH_FACTOR: usize = 8;
/// The pause after the first failed leader transfer to a node. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_secs(10);
/// The longest pause after failed leader transfers to a node.
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// How long a node's transfer history is kept after its last transfer, or after the end of its
/// backoff if that is later.
const HISTORY_RETENTION: Duration = Duration::from_secs(600);

/// Paces the transfers of leadership from this core back to the preferred leaders, per node.
#[derive(Default)]
pub(super) struct PreferredLeaderBalancer(BTreeMap<NodeId, TransferHistory>);

/// The recent leader transfers to one preferred node, with their ramp-up and backoff.
#[derive(Default)]
struct TransferHistory {
    /// The time since which the node could take over some partition that this core leads.
    eligible_since: Option<Monotonic>,
    /// The partitions that were transferred to the node since its last failure.
    transferred: BTreeSet<GroupId>,
    /// The time of the last round of transfers.
    transferred_at: Monotonic,
    /// The most transfers that the last round allowed.
    round_size: usize,
    /// The length of the last pause after a failed transfer.
    backoff: Duration,
    backoff_until: Monotonic,
}

impl PreferredLeaderBalancer {
    /// Ends the current pause of the transfers to `node`. Another failure still doubles the pause.
    pub(super) fn end_backoff(&mut self, node: NodeId, now: Monotonic) {
        if let Some(history) = self.0.get_mut(&node) {
            history.backoff_until = history.backoff_until.min(now);
        }
    }

    /// Returns those `candidates` that should take over now. A candidate is the in-sync preferred
    /// replica of a partition that this core leads. Must be called once per second.
    pub(super) fn due_transfers(
        &mut self,
        now: Monotonic,
        candidates: Vec<(GroupId, RaftMember)>,
    ) -> Vec<(GroupId, RaftMember)> {
        let mut by_node: BTreeMap<NodeId, Vec<(GroupId, RaftMember)>> = BTreeMap::new();
        for (group, member) in candidates {
            by_node.entry(member.node).or_default().push((group, member));
        }

        self.0.retain(|node, history| {
            if by_node.contains_key(node) {
                return true;
            }
            history.eligible_since = None;

            // Replicas on a full disk lag now and then. That must neither end a backoff nor shorten
            // the next one.
            now < history.transferred_at.max(history.backoff_until) + HISTORY_RETENTION
        });

        let mut transfers = Vec::new();
        for (node, candidates) in by_node {
            let history = self.0.entry(node).or_default();
            transfers.extend(history.next_transfers(now, candidates));
        }
        transfers
    }
}

impl TransferHistory {
    /// Selects the partitions to transfer to this node now, and records them. Returns none during a
    /// backoff, or if the node has only just caught up.
    fn next_transfers(
        &mut self,
        now: Monotonic,
        candidates: Vec<(GroupId, RaftMember)>,
    ) -> Vec<(GroupId, RaftMember)> {
        // A transferred partition is led by this core again, so the node failed to take or to keep
        // it.
        if candidates.iter().any(|(group, _)| self.transferred.contains(group)) {
            self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
            self.backoff_until = now + self.backoff;
            self.round_size = 0;
            self.transferred.clear();
        }

        let since = *self.eligible_since.get_or_insert(now);
        if now < self.backoff_until || now.since(since) < IN_SYNC_TIME_MIN {
            return Vec::new();
        }

        self.round_size =
            (self.round_size * TRANSFERS_GROWTH_FACTOR).clamp(1, TRANSFERS_PER_ROUND_MAX);
        self.transferred_at = now;

        let transfers: Vec<_> = candidates.into_iter().take(self.round_size).collect();
        self.transferred.extend(transfers.iter().map(|(group, _)| group));
        transfers
    }
}

/// Returns the preferred leaders that could take over a partition from this core now.
pub(super) fn transfer_candidates(view: &View<'_>) -> Vec<(GroupId, RaftMember)> {
    view.replicas
        .values()
        .filter(|replica| !replica.assignment.is_sole_replica())
        .filter_map(|replica| eligible_preferred_leader(view, replica))
        .collect()
}

/// Returns the preferred replica of a partition that `replica` leads in its stead, if it is in sync
/// and its node is active.
fn eligible_preferred_leader(view: &View<'_>, replica: &Replica) -> Option<(GroupId, RaftMember)> {
    // Only a leader has a leading epoch.
    replica.partition().leading_epoch()?;

    let group = replica.assignment.group;
    let key = replica.assignment.key;
    let partition = view.image.topic(key.topic)?.partition(key.partition)?;
    let preferred = *partition.replicas.first()?;
    let node = view.image.node(preferred.node)?;
    if preferred.node == view.node || node.state != NodeState::Active {
        return None;
    }

    let statuses = view.consensus.voter_statuses(group, view.now(), SUCCESSOR_LAG_MAX);
    let status = statuses.iter().find(|status| status.member == preferred)?;
    let is_in_sync = status.out_of_sync_since.is_none()
        && !status.is_recovering
        && !status.is_corrupt
        && !status.is_disk_stuck;
    if !is_in_sync {
        return None;
    }

    Some((group, preferred))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `groups` as partitions that `node` could take over.
    fn candidates_on(node: i32, groups: std::ops::Range<u64>) -> Vec<(GroupId, RaftMember)> {
        let member = RaftMember { node: NodeId(node), id: 1 };
        groups.map(|group| (GroupId(group), member)).collect()
    }

    /// Returns the number of transfers in each second. `remaining` maps the number of transfers so
    /// far to the partitions that are still led locally.
    fn transfer_counts(
        preferred: &mut PreferredLeaderBalancer,
        first_second: u64,
        seconds: u64,
        remaining: impl Fn(u64) -> std::ops::Range<u64>,
    ) -> Vec<usize> {
        let mut transferred = 0;
        let rounds = (first_second..first_second + seconds).map(|second| {
            let now = Monotonic(0) + Duration::from_secs(second);
            let count =
                preferred.due_transfers(now, candidates_on(2, remaining(transferred))).len();
            transferred += count as u64;
            count
        });
        rounds.collect()
    }

    #[test]
    fn a_node_gets_one_partition_first_and_then_more_at_a_time() {
        let counts =
            transfer_counts(&mut PreferredLeaderBalancer::default(), 1, 8, |transferred| {
                transferred..100
            });
        assert_eq!(counts, [0, 0, 0, 1, 8, 64, 27, 0]);
    }

    #[test]
    fn a_node_that_does_not_take_over_is_tried_less_and_less_often() {
        let counts = transfer_counts(&mut PreferredLeaderBalancer::default(), 1, 60, |_| 0..100);
        let tried: Vec<(usize, usize)> = counts
            .iter()
            .enumerate()
            .filter(|(_, count)| **count > 0)
            .map(|(second, count)| (second, *count))
            .collect();
        assert_eq!(tried, [(3, 1), (14, 1), (35, 1)]);
    }

    #[test]
    fn a_node_that_loses_what_it_got_is_left_alone() {
        let mut preferred = PreferredLeaderBalancer::default();
        transfer_counts(&mut preferred, 1, 8, |transferred| transferred..10);
        let again = transfer_counts(&mut preferred, 20, 12, |transferred| transferred..10);
        assert_eq!(again, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 8]);

        // After a long time without a failure, the node's history is dropped.
        preferred.due_transfers(Monotonic(0) + Duration::from_secs(1_000), Vec::new());
        let later = transfer_counts(&mut preferred, 2_000, 5, |transferred| transferred..10);
        assert_eq!(later, [0, 0, 0, 1, 8]);
    }

    #[test]
    fn a_node_whose_replicas_lag_now_and_then_keeps_its_longest_backoff() {
        let mut preferred = PreferredLeaderBalancer::default();
        let tried = (1..4 * 3600).filter(|second| {
            let now = Monotonic(0) + Duration::from_secs(*second);
            let lags = second % 30 >= 20;
            let groups = if lags { 0..0 } else { 0..100 };
            !preferred.due_transfers(now, candidates_on(2, groups)).is_empty()
        });
        let tried: Vec<u64> = tried.filter(|second| *second > 3600).collect();

        assert!(tried.len() > 10, "it is still tried: {tried:?}");
        let is_long = |pair: &[u64]| pair[1] - pair[0] >= BACKOFF_MAX.as_secs();
        assert!(tried.windows(2).all(is_long), "{tried:?}");
    }
}
