//! The watches on one partition, and the rule that decides when they send a notice.
//!
//! No step has to remember to wake fetches. After each step, the shard compares all that a fetch
//! depends on with its state before: see [`Replica::notify_watches`].

use std::collections::BTreeMap;

use corelog_base::{GroupId, LeaderEpoch, Offset};

use crate::api::{Isolation, Leadership};
use crate::replica::Replica;
use crate::replica::replica::ReplicaHealth;
use crate::step::effects::Effects;
use crate::step::watch::{
    NextRead, NoticeToFill, WatchChange, WatchId, WatchLimits, WatchNotice, WatchRequest,
};

/// The armed watches on one partition.
pub(in crate::replica) struct PartitionWatches {
    /// The partition's state when the watches were last checked. It is stale while there are none.
    checked: ReadableState,
    armed: BTreeMap<WatchId, ArmedWatch>,
}

/// One consumer's watch on the core that owns the partition.
struct ArmedWatch {
    generation: u64,
    isolation: Isolation,
    /// The watch's limits, with `total_bytes` reduced by the bytes that were reported.
    limits: WatchLimits,
    unreported_bytes: u64,
    has_reported: bool,
    /// The read for the first notice, if that may carry records.
    next_read: Option<NextRead>,
}

/// All state of a replica on which the result of a fetch at the end of the log depends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ReadableState {
    high_watermark: Offset,
    last_stable: Offset,
    /// The size of all batches that have committed since the replica was opened.
    committed_bytes: u64,
    conditions: ReadConditions,
}

/// The state that decides whether a replica serves a fetch, and from which offsets.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ReadConditions {
    visible_start: Offset,
    topic_start: Offset,
    local_start: Offset,
    leadership: Leadership,
    leading_epoch: Option<LeaderEpoch>,
    is_ready: bool,
    is_transferring: bool,
    is_healthy: bool,
    uses_source_ids: bool,
}

impl Replica {
    /// Arms a watch. The caller must have read the partition in the same step, so that no change
    /// can happen unnoticed in between.
    pub(crate) fn arm_watch(
        &mut self,
        request: WatchRequest,
        isolation: Isolation,
        next_read: Option<NextRead>,
    ) {
        let state = ReadableState::of(self);
        let watches = self.watches.get_or_insert_with(|| {
            Box::new(PartitionWatches { checked: state, armed: BTreeMap::new() })
        });
        if watches.armed.is_empty() {
            watches.checked = state;
        }

        let watch = ArmedWatch {
            generation: request.generation,
            isolation,
            limits: request.limits,
            unreported_bytes: 0,
            has_reported: false,
            next_read,
        };
        watches.armed.insert(request.id, watch);
    }

    /// Narrows or cancels a watch, if it is still armed.
    pub(crate) fn change_watch(&mut self, id: WatchId, change: WatchChange, effects: &mut Effects) {
        let Some(watches) = &mut self.watches else {
            return;
        };
        let Some(mut watch) = watches.armed.remove(&id) else {
            return;
        };
        let WatchChange::Narrow(limits) = change else {
            return;
        };

        watch.limits = limits;
        if watch.is_notice_due() {
            watch.report(self.assignment.group, id, effects);
        }
        if !watch.has_ended() {
            watches.armed.insert(id, watch);
        }
    }

    /// Sends the notices for all that has changed since the last call. The shard calls it after
    /// each step of this replica.
    pub(crate) fn notify_watches(&mut self, effects: &mut Effects) {
        if self.watch_count() == 0 {
            return;
        }

        let state = ReadableState::of(self);
        let watches = self.watches.as_mut().expect("a watch is armed");
        let previous = std::mem::replace(&mut watches.checked, state);
        if state == previous {
            return;
        }

        watches.armed.retain(|id, watch| {
            let Some(bytes) = state.bytes_added_since(&previous, watch.isolation) else {
                effects.watch_notices.push(watch.final_notice(*id));
                return false;
            };

            watch.unreported_bytes += bytes;
            if watch.has_reported && !watch.is_notice_due() {
                return true;
            }

            watch.report(self.assignment.group, *id, effects);
            !watch.has_ended()
        });
    }

    /// Ends all watches with a notice, so that their fetches read again. It is for changes outside
    /// the replica's state: a finished download, or the end of the replica itself.
    pub(crate) fn end_watches(&mut self, effects: &mut Effects) {
        let Some(watches) = self.watches.take() else {
            return;
        };

        for (id, watch) in &watches.armed {
            effects.watch_notices.push(watch.final_notice(*id));
        }
    }

    /// Returns the number of armed watches.
    pub(crate) fn watch_count(&self) -> usize {
        self.watches.as_ref().map_or(0, |watches| watches.armed.len())
    }

    /// Whether the replica has changed without a call of [`Replica::notify_watches`]. That is a
    /// bug, which would let a consumer wait although there are records.
    pub(crate) fn has_unchecked_change(&self) -> bool {
        self.watches.as_ref().is_some_and(|watches| {
            !watches.armed.is_empty() && watches.checked != ReadableState::of(self)
        })
    }
}

impl ArmedWatch {
    /// Whether the unreported bytes have reached one of the limits.
    fn is_notice_due(&self) -> bool {
        self.unreported_bytes >= self.limits.threshold_bytes.min(self.limits.total_bytes)
    }

    /// Whether the watch has reported all the bytes of its limit.
    fn has_ended(&self) -> bool {
        self.limits.total_bytes == 0
    }

    /// Sends a notice of the unreported bytes. It may carry them if it is the watch's only notice.
    fn report(&mut self, group: GroupId, id: WatchId, effects: &mut Effects) {
        let Self { isolation, limits, .. } = *self;
        let bytes = std::mem::take(&mut self.unreported_bytes);
        self.limits.total_bytes = self.limits.total_bytes.saturating_sub(bytes);
        self.has_reported = true;

        let has_ended = self.has_ended();
        let notice =
            WatchNotice { id, generation: self.generation, bytes, has_ended, carried: None };
        match self.next_read.take() {
            Some(read) if has_ended => effects.notices_to_fill.push(NoticeToFill {
                notice,
                group,
                isolation,
                limits,
                read,
            }),
            _ => effects.watch_notices.push(notice),
        }
    }

    /// Returns the notice that ends this watch before it has reached its limit.
    fn final_notice(&self, id: WatchId) -> WatchNotice {
        WatchNotice {
            id,
            generation: self.generation,
            bytes: self.unreported_bytes,
            has_ended: true,
            carried: None,
        }
    }
}

impl ReadableState {
    fn of(replica: &Replica) -> Self {
        let partition = &replica.partition;
        Self {
            high_watermark: partition.high_watermark(),
            last_stable: partition.last_stable(),
            committed_bytes: replica.committed_bytes,
            conditions: ReadConditions {
                visible_start: partition.visible_start(),
                topic_start: partition.topic_start(),
                local_start: partition.local_start(),
                leadership: replica.leadership,
                leading_epoch: partition.leading_epoch(),
                is_ready: partition.is_ready(),
                is_transferring: replica.is_transferring,
                is_healthy: matches!(replica.health, ReplicaHealth::Healthy),
                uses_source_ids: partition.role().uses_source_ids(),
            },
        }
    }

    /// Returns how many more bytes a consumer can read than in the `previous` state. Returns `None`
    /// if only a read can find what the change means to the consumer.
    fn bytes_added_since(&self, previous: &Self, isolation: Isolation) -> Option<u64> {
        if self.conditions != previous.conditions {
            return None;
        }

        let bytes = self.committed_bytes - previous.committed_bytes;
        if isolation == Isolation::Uncommitted {
            return Some(bytes);
        }
        if self.last_stable == previous.last_stable {
            return Some(0);
        }

        // The end of a transaction also makes earlier batches stable, whose size is unknown here.
        let was_all_stable = previous.last_stable == previous.high_watermark;
        let is_all_stable = self.last_stable == self.high_watermark;
        (was_all_stable && is_all_stable).then_some(bytes)
    }
}
