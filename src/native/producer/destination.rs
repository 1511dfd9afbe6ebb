//! The driver's state for one topic: its routes, and one sender per partition.

use std::time::Duration;

use corelog_base::PartitionIndex;
use tokio::time::Instant;

use super::lane::{Identity, Lane};
use super::tended::Tended;
use crate::cluster::Followed;
use crate::topics::{Leader, Topic};
use crate::{Error, Kind};

/// A topic that a producer writes to: its routes, and the sending state of each partition.
pub(super) struct Destination/*>DestinationTopic*/ {
    followed/*>watched*/: Followed,
    /// The routes as they were last taken from the watch.
    pub topic: Topic,
    /// The sending state, by partition index. Entries live as long as the producer, because the
    /// broker remembers their sequences.
    pub lanes/*>senders*/: Vec<Tended>,
    /// Whether the routes may be outdated.
    pub stale/*>is_stale*/: bool,
    /// The time of the last refresh of the routes. `None` while one is in progress.
    found_at/*>refreshed_at*/: Option<Instant>,
}

impl Destination {
    pub(super) fn new(mut watched: Followed) -> Self {
        Self {
            topic: watched.latest(),
            followed: watched,
            lanes: Vec::new(),
            stale: false,
            found_at: Some(Instant::now()),
        }
    }

    /// Creates a sender for each new partition.
    pub(super) fn grow/*>add_senders*/(&mut self, identity: Option<Identity>, in_flight_max: usize) {
        while self.lanes.len() < self.topic.partitions.len() {
            self.lanes.push(Tended::new(Lane::new(identity, in_flight_max)));
        }
    }

    /// Resolves when there are new routes for [`Destination::follow`] to apply.
    pub(super) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        self.followed.next_change()
    }

    /// Applies the latest routes, and returns the partitions whose leader or epoch has changed.
    pub(super) fn follow/*>apply_latest_routes*/(&mut self, now: Instant) -> Vec<(PartitionIndex, Leader)> {
        let before = std::mem::replace(&mut self.topic, self.followed.latest());
        let is_replaced = before.id != self.topic.id;
        if is_replaced {
            self.lanes.iter_mut().for_each(Tended::start_over);
        }
        let mut rerouted = Vec::new();
        for (index, route) in self.topic.partitions.iter().enumerate() {
            let old_route = before.partitions.get(index);
            if (old_route != Some(route) || is_replaced)
                && let Ok(leader) = route.led_by()
            {
                rerouted.push((route.index, leader));
                let Some(sender) = self.lanes.get_mut(index) else {
                    continue;
                };
                sender.reroute(now);
                // A hung leader never responds, so retry at the new one. Without sequence numbers a
                // retry may write twice, so such batches wait until the connection closes.
                if old_route.is_some_and(|old_route| old_route.leader != route.leader) && sender.lane.is_numbered() {
                    let moved = Error::new(Kind::Disconnected, "the partition's leader has changed");
                    sender.lane.abandon(&moved);
                }
                sender.waits |= !sender.lane.is_empty();
            }
        }
        rerouted
    }

    /// Returns whether the routes are stale and `pause` has passed since the last refresh. If so,
    /// the caller must refresh them.
    pub(super) fn may_find/*>try_begin_refresh*/(&mut self, now: Instant, pause: Duration) -> bool {
        let is_due = self.stale && self.found_at.is_some_and(|refreshed_at| now - refreshed_at >= pause);
        if is_due {
            self.found_at = None;
            self.stale = false;
        }
        is_due
    }

    /// Records the end of a refresh. After a transient error, the routes remain stale.
    pub(super) fn found/*>finish_refresh*/(&mut self, result: Result<(), Error>, now: Instant) {
        self.found_at = Some(now);
        // A deleted or forbidden topic is not refreshed again just because other topics keep the
        // driver busy.
        self.stale |= result.is_err_and(|error| error.is_retriable() && !error.is_unknown_topic());
    }
}
