//! Preferred leader election: returns the leadership of each partition to its first replica. A node
//! in maintenance gets none, and hands its own to the first other replica that is in sync.
//!
//! A partition accepts no records for a moment while its leader changes. So a node gets one
//! partition first, and more at a time once that has worked. If a node fails to take over, or soon
//! loses the leadership again, transfers to it back off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId, RaftMember};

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
pub(super) struct PreferredLeaderBalancer {
    by_node: BTreeMap<NodeId, TransferHistory>,
    /// The nodes in maintenance during the transfers in `by_node`.
    in_maintenance: Vec<NodeId>,
    /// Whether this node is one of them. Its backoff then stays at [`BACKOFF_MIN`].
    must_hand_over: bool,
}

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
    /// Forgets the earlier transfers if a maintenance has begun or ended. A leadership that returns
    /// for that reason is no failure.
    pub(super) fn set_maintenance(&mut self, local: NodeId, in_maintenance: Vec<NodeId>) {
        if in_maintenance != self.in_maintenance {
            let must_hand_over = in_maintenance.contains(&local);
            *self = Self { by_node: BTreeMap::new(), in_maintenance, must_hand_over };
        }
    }

    /// Ends the current pause of the transfers to `node`. Another failure still doubles the pause.
    pub(super) fn end_backoff(&mut self, node: NodeId, now: Monotonic) {
        if let Some(history) = self.by_node.get_mut(&node) {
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

        self.by_node.retain(|node, history| {
            if by_node.contains_key(node) {
                return true;
            }
            history.eligible_since = None;

            // Replicas on a full disk lag now and then. That must neither end a backoff nor shorten
            // the next one.
            now < history.transferred_at.max(history.backoff_until) + HISTORY_RETENTION
        });

        let backoff_max = if self.must_hand_over { BACKOFF_MIN } else { BACKOFF_MAX };
        let mut transfers = Vec::new();
        for (node, candidates) in by_node {
            let history = self.by_node.entry(node).or_default();
            transfers.extend(history.next_transfers(now, candidates, backoff_max));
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
        backoff_max: Duration,
    ) -> Vec<(GroupId, RaftMember)> {
        // A transferred partition is led by this core again, so the node failed to take or to keep
        // it.
        if candidates.iter().any(|(group, _)| self.transferred.contains(group)) {
            self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, backoff_max);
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

/// Returns the replicas that could take over a Raft group from this core now, and should.
pub(super) fn transfer_candidates(view: &View<'_>) -> Vec<(GroupId, RaftMember)> {
    let is_in_maintenance = view.image.is_in_maintenance(view.node);
    let mut candidates = Vec::new();
    if is_in_maintenance && view.leads_metadata() {
        candidates.extend(first_successor(view, GroupId::METADATA, view.image.voters()));
    }

    let replicated = view.replicas.values().filter(|replica| !replica.assignment.is_sole_replica());
    candidates.extend(replicated.filter_map(|replica| {
        let replicas = led_replicas(view, replica)?;
        if is_in_maintenance {
            return first_successor(view, replica.assignment.group, replicas);
        }

        let preferred =
            replicas.first().filter(|preferred| !view.image.is_drained(preferred.node))?;
        first_successor(view, replica.assignment.group, &[*preferred])
    }));
    candidates
}

/// Returns the replicas of a partition that `replica` leads, with the preferred leader first.
fn led_replicas<'a>(view: &View<'a>, replica: &Replica) -> Option<&'a [RaftMember]> {
    // Only a leader has a leading epoch.
    replica.partition().leading_epoch()?;

    let key = replica.assignment.key;
    Some(&view.image.topic(key.topic)?.partition(key.partition)?.replicas)
}

/// Returns the first of `members` that is in sync on another node, which is not in maintenance.
fn first_successor(
    view: &View<'_>,
    group: GroupId,
    members: &[RaftMember],
) -> Option<(GroupId, RaftMember)> {
    let may_lead = |member: &&RaftMember| {
        let node = member.node;
        node != view.node && view.image.node(node).is_some() && !view.image.is_in_maintenance(node)
    };
    let mut members = members.iter().filter(may_lead).peekable();
    members.peek()?;

    let statuses = view.consensus.voter_statuses(group, view.now(), SUCCESSOR_LAG_MAX);
    let is_in_sync = |member: &&RaftMember| {
        statuses.iter().any(|status| {
            status.member == **member
                && status.out_of_sync_since.is_none()
                && !status.is_recovering
                && !status.is_corrupt
                && !status.is_disk_stuck
        })
    };
    Some((group, *members.find(is_in_sync)?))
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
