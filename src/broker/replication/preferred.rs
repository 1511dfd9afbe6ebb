//! Preferred leader election: leadership goes back to the first replica of each partition.
//!
//! While a partition changes its leader, it takes no records for a moment. So a node gets one partition
//! first, and more at a time once that has worked. A node that doesn't take what it is given, or that soon
//! loses it again, is left alone for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{GroupId, Member, Monotonic, NodeId};
use corelog_cluster::NodeState;

use super::isr::LAG_MAX;
use crate::replica::Replica;
use crate::view::View;

/// So long a node must have had its replicas in sync. One that hands over because it stops has ended by then.
const SETTLED: Duration = Duration::from_secs(3);
/// How many partitions a node gets from this core at a time.
const COUNT_MAX: usize = 64;
/// How much more it gets each time, up to that.
const GROWTH: usize = 8;
/// How long a node is left alone: twice as long each time.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A node is forgotten so long after it last got something, or after its pause has ended if that is later.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct PreferredLeaders(BTreeMap<NodeId, Taker>);

/// What is known of a node that gets leaderships back.
#[derive(Default)]
struct Taker {
    /// Since when it could lead something that is led here.
    able_since: Option<Monotonic>,
    /// What it got, and when it last got something.
    given: BTreeSet<GroupId>,
    given_at: Monotonic,
    /// How much that was.
    count: usize,
    pause: Duration,
    paused_until: Monotonic,
}

impl PreferredLeaders {
    /// To be called once a second. `in_sync` are the preferred replicas of the partitions that this core leads
    /// in their place, as far as they lack nothing. Gives those that are to take over now.
    pub(super) fn look(
        &mut self,
        now: Monotonic,
        in_sync: Vec<(GroupId, Member)>,
    ) -> Vec<(GroupId, Member)> {
        let mut by_node: BTreeMap<NodeId, Vec<(GroupId, Member)>> = BTreeMap::new();
        for (group, member) in in_sync {
            let in_sync = by_node.entry(member.node).or_default();
            in_sync.push((group, member));
        }
        self.0.retain(|node, taker| {
            let is_able = by_node.contains_key(node);
            taker.able_since.take_if(|_| !is_able);
            // The replicas on a full disk lag now and then. That must not end a pause, nor make the next one short.
            is_able || now < taker.given_at.max(taker.paused_until) + MEMORY
        });
        let given = by_node.into_iter().flat_map(|(node, in_sync)| {
            let taker = self.0.entry(node).or_default();
            taker.give(now, in_sync)
        });
        given.collect()
    }
}

impl Taker {
    fn give(&mut self, now: Monotonic, in_sync: Vec<(GroupId, Member)>) -> Vec<(GroupId, Member)> {
        if in_sync.iter().any(|(group, _)| self.given.contains(group)) {
            self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            self.paused_until = now + self.pause;
            self.count = 0;
            self.given.clear();
        }
        let since = *self.able_since.get_or_insert(now);
        if now < self.paused_until || now.since(since) < SETTLED {
            return Vec::new();
        }
        self.count = (self.count * GROWTH).clamp(1, COUNT_MAX);
        self.given_at = now;
        let given: Vec<_> = in_sync.into_iter().take(self.count).collect();
        self.given.extend(given.iter().map(|(group, _)| group));
        given
    }
}

/// The preferred leaders that could take over a partition from this core now.
pub(super) fn in_sync(view: &View<'_>) -> Vec<(GroupId, Member)> {
    let replicated = view.replicas.values().filter(|r| !r.assigned.is_lone());
    let able = replicated.filter_map(|replica| able_to_lead(view, replica));
    able.collect()
}

/// The preferred replica of a partition that is led here in its place, if it could take over now.
fn able_to_lead(view: &View<'_>, replica: &Replica) -> Option<(GroupId, Member)> {
    replica.partition().leading()?;
    let group = replica.assigned.group;
    let key = replica.assigned.key;
    let partition = view.image.topic(key.topic)?.partition(key.partition)?;
    let preferred = *partition.replicas.first()?;
    let node = view.image.node(preferred.node)?;
    if preferred.node == view.node || node.state != NodeState::Active {
        return None;
    }
    let all = view.consensus.standings(group, view.now(), LAG_MAX);
    let standing = all.iter().find(|standing| standing.member == preferred)?;
    let is_in_sync = standing.behind_since.is_none()
        && !standing.has_forgotten
        && !standing.is_corrupt
        && !standing.is_stuck;
    is_in_sync.then_some((group, preferred))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many partitions that a node could lead.
    fn in_sync(node: i32, groups: std::ops::Range<u64>) -> Vec<(GroupId, Member)> {
        let member = Member {
            node: NodeId(node),
            id: 1,
        };
        groups.map(|group| (GroupId(group), member)).collect()
    }

    /// How many partitions are given in each of so many seconds. `left` says which there are, after so many
    /// were given.
    fn counts(
        preferred: &mut PreferredLeaders,
        from: u64,
        seconds: u64,
        left: impl Fn(u64) -> std::ops::Range<u64>,
    ) -> Vec<usize> {
        let mut given = 0;
        let looks = (from..from + seconds).map(|second| {
            let now = Monotonic(0) + Duration::from_secs(second);
            let count = preferred.look(now, in_sync(2, left(given))).len();
            given += count as u64;
            count
        });
        looks.collect()
    }

    #[test]
    fn a_node_gets_one_partition_first_and_then_more_at_a_time() {
        let counts = counts(&mut PreferredLeaders::default(), 1, 8, |given| given..100);
        assert_eq!(counts, [0, 0, 0, 1, 8, 64, 27, 0]);
    }

    #[test]
    fn a_node_that_does_not_take_over_is_asked_less_and_less_often() {
        let counts = counts(&mut PreferredLeaders::default(), 1, 60, |_| 0..100);
        let tried = counts.iter().enumerate().filter(|(_, count)| **count > 0);
        let tried: Vec<(usize, usize)> = tried.map(|(at, count)| (at, *count)).collect();
        assert_eq!(tried, [(3, 1), (14, 1), (35, 1)]);
    }

    #[test]
    fn a_node_that_loses_what_it_got_is_left_alone() {
        let mut preferred = PreferredLeaders::default();
        counts(&mut preferred, 1, 8, |given| given..10);
        let again = counts(&mut preferred, 20, 12, |given| given..10);
        assert_eq!(again, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 8]);
        // After a long time without a loss, it is as any other.
        preferred.look(Monotonic(0) + Duration::from_secs(1_000), Vec::new());
        let later = counts(&mut preferred, 2_000, 5, |given| given..10);
        assert_eq!(later, [0, 0, 0, 1, 8]);
    }

    /// A node of an older version doesn't say that its disk is full.
    #[test]
    fn a_node_whose_copies_lag_now_and_then_keeps_its_longest_pause() {
        let mut preferred = PreferredLeaders::default();
        let tried = (1..4 * 3600).filter(|second| {
            let now = Monotonic(0) + Duration::from_secs(*second);
            let lags = second % 30 >= 20;
            let groups = if lags { 0..0 } else { 0..100 };
            !preferred.look(now, in_sync(2, groups)).is_empty()
        });
        let tried: Vec<u64> = tried.filter(|second| *second > 3600).collect();
        assert!(tried.len() > 10, "it is still tried: {tried:?}");
        let is_long = |pair: &[u64]| pair[1] - pair[0] >= PAUSE_MAX.as_secs();
        assert!(tried.windows(2).all(is_long), "{tried:?}");
    }
}
