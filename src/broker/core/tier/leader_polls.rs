//! Polls the leaders of tiered partitions, and queues those that have work for the bucket.
//!
//! Polling keeps tiering off the path of a record. A round visits a fixed number of replicas per
//! second, so its cost doesn't grow with their number. Leaders that have just uploaded are polled
//! more often, which finds their next records still in memory.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_rt::{Notify, Shared};

use crate::core::core::Core;
use crate::replica::uploads::{Chore, UploadingLeader};

/// The bounds of the shortest time of a round. Within them, it equals the commit interval.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The number of steps of a round per poll interval.
const STEPS_PER_INTERVAL: u32 = 8;
const REPLICAS_PER_STEP: usize = 128;
/// The most leaders that count as busy. With more, each takes longer than a round for an object.
const BUSY_LEADERS_MAX: usize = 32;
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of poll intervals after an upload for which a leader counts as busy.
const BUSY_INTERVALS: u32 = 10;

/// The leaders of one core that wait for their turns.
pub(super) struct ChoreQueues {
    queues: [(Shared<GroupQueue>, Notify); Chore::ALL.len()],
    /// The leaders that have uploaded last, each with the time until which it counts as busy.
    busy: Shared<VecDeque<(GroupId, Monotonic)>>,
    became_busy: Notify,
}

/// A queue that has each partition at most once.
#[derive(Default)]
struct GroupQueue {
    order: VecDeque<GroupId>,
    members: BTreeSet<GroupId>,
}

impl GroupQueue {
    /// Adds `group` at the end. Returns `false` if it is queued already.
    fn push(&mut self, group: GroupId) -> bool {
        let is_new = self.members.insert(group);
        if is_new {
            self.order.push_back(group);
        }
        is_new
    }

    fn pop(&mut self) -> Option<GroupId> {
        let group = self.order.pop_front()?;
        self.members.remove(&group);
        Some(group)
    }
}

impl ChoreQueues {
    pub(super) fn new() -> Self {
        Self {
            queues: Chore::ALL.map(|_| (Shared::new(GroupQueue::default()), Notify::new())),
            busy: Shared::new(VecDeque::new()),
            became_busy: Notify::new(),
        }
    }

    fn push(&self, chore: Chore, group: GroupId) {
        let (queue, pushed) = &self.queues[chore as usize];
        if queue.with(|queue| queue.push(group)) {
            pushed.notify();
        }
    }
}

/// Waits for the next leader for which `chore` is due. One task per chore may call this.
pub(super) async fn next_leader(core: &Rc<Core>, chore: Chore) -> GroupId {
    let (queue, pushed) = &core.tier.chores.queues[chore as usize];
    loop {
        core.rt.yield_now().await;
        let Some(group) = queue.with(GroupQueue::pop) else {
            pushed.notified().await;
            continue;
        };

        // The leadership or the need may have ended while the partition was queued.
        if with_leader(core, group, |leader| leader.is_due(chore)) == Some(true) {
            return group;
        }
    }
}

/// Runs a step on a partition, if this core has its leader and it has a tier state.
pub(super) fn with_leader<O>(
    core: &Rc<Core>,
    group: GroupId,
    step: impl FnOnce(&mut UploadingLeader<'_, '_>) -> O,
) -> Option<O> {
    core.run(|shard, effects| {
        shard.with_replica(group, effects, |replica, cx| {
            replica.step_uploads(cx, &core.rt, &core.log, &core.tier.options, step)
        })?
    })
}

/// Lets a leader propose its stored objects, and queues it for the chores that are due.
pub(super) fn poll_leader(core: &Rc<Core>, group: GroupId) {
    let Some(due) = with_leader(core, group, |leader| leader.poll()) else {
        return;
    };

    for chore in due.into_iter().flatten() {
        core.tier.chores.push(chore, group);
    }
}

/// Makes a leader that has uploaded count as busy for a while.
pub(super) fn mark_busy(core: &Core, group: GroupId) {
    let until = core.rt.now() + BUSY_INTERVALS * poll_interval(core);
    core.tier.chores.busy.with(|busy| {
        busy.retain(|(other, _)| *other != group);
        busy.truncate(BUSY_LEADERS_MAX - 1);
        busy.push_front((group, until));
    });
    core.tier.chores.became_busy.notify();
}

/// Returns the shortest time between two rounds: one second by default.
pub(super) fn poll_interval(core: &Core) -> Duration {
    let commit_interval = core.tier.options.commit_interval();
    commit_interval.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// Polls all replicas of the core in rounds.
pub(super) async fn poll_all_leaders(core: Rc<Core>) {
    let interval = poll_interval(&core);
    loop {
        let next_round_at = core.rt.now() + interval;

        let groups = core.view(|view| Vec::from_iter(view.replicas.keys().copied()));
        for (index, group) in groups.into_iter().enumerate() {
            poll_leader(&core, group);
            if (index + 1).is_multiple_of(REPLICAS_PER_STEP) {
                core.rt.sleep(interval / STEPS_PER_INTERVAL).await;
            }
        }

        core.rt.sleep(next_round_at.since(core.rt.now())).await;
    }
}

/// Polls the busy leaders, and sleeps while there are none.
pub(super) async fn poll_busy_leaders(core: Rc<Core>) {
    let chores = &core.tier.chores;
    loop {
        core.rt.sleep(BUSY_POLL_INTERVAL).await;

        let now = core.rt.now();
        let busy = chores.busy.with(|busy| {
            busy.retain(|(_, until)| now < *until);
            busy.clone()
        });

        if busy.is_empty() {
            chores.became_busy.notified().await;
        }
        for (group, _) in busy {
            poll_leader(&core, group);
        }
    }
}
