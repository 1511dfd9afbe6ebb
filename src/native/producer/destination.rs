//! One topic of a producer, as its driver knows it: the routes, and one lane per partition.

use std::time::Duration;

use corelog_base::PartitionIndex;
use tokio::time::Instant;

use super::lane::{Identity, Lane};
use super::tended::Tended;
use crate::cluster::Followed;
use crate::topics::{Leader, Topic};
use crate::{Error, Kind};

pub(super) struct Destination {
    followed: Followed,
    /// As `followed` last gave it.
    pub topic: Topic,
    /// By partition. They stay as long as the producer, because the broker remembers their sequences.
    pub lanes: Vec<Tended>,
    /// The routes may be outdated.
    pub stale: bool,
    /// When the routes were last asked for. None while the answer is awaited.
    found_at: Option<Instant>,
}

impl Destination {
    pub(super) fn new(mut followed: Followed) -> Self {
        Self {
            topic: followed.latest(),
            followed,
            lanes: Vec::new(),
            stale: false,
            found_at: Some(Instant::now()),
        }
    }

    /// Gives each new partition its lane.
    pub(super) fn grow(&mut self, identity: Option<Identity>, in_flight: usize) {
        while self.lanes.len() < self.topic.partitions.len() {
            self.lanes.push(Tended::new(Lane::new(identity, in_flight)));
        }
    }

    /// Resolves when [`Destination::follow`] has something to take.
    pub(super) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        self.followed.next_change()
    }

    /// Takes the new routes. Returns the partitions that have another leader or epoch.
    pub(super) fn follow(&mut self, now: Instant) -> Vec<(PartitionIndex, Leader)> {
        let before = std::mem::replace(&mut self.topic, self.followed.latest());
        let is_replaced = before.id != self.topic.id;
        if is_replaced {
            self.lanes.iter_mut().for_each(Tended::start_over);
        }
        let mut rerouted = Vec::new();
        for (at, is) in self.topic.partitions.iter().enumerate() {
            let was = before.partitions.get(at);
            if (was != Some(is) || is_replaced)
                && let Ok(leader) = is.led_by()
            {
                rerouted.push((is.index, leader));
                let Some(tended) = self.lanes.get_mut(at) else {
                    continue;
                };
                tended.reroute(now);
                // A leader that hangs never answers. Without numbers a second try may write twice, so the batches wait
                // until the connection ends.
                if was.is_some_and(|was| was.leader != is.leader) && tended.lane.is_numbered() {
                    let moved = Error::new(Kind::Disconnected, "another node leads now");
                    tended.lane.abandon(&moved);
                }
                tended.waits |= !tended.lane.is_empty();
            }
        }
        rerouted
    }

    /// Whether the routes are to be asked for now; then the caller asks.
    pub(super) fn may_find(&mut self, now: Instant, pause: Duration) -> bool {
        let is_due = self.stale && self.found_at.is_some_and(|at| now - at >= pause);
        if is_due {
            self.found_at = None;
            self.stale = false;
        }
        is_due
    }

    /// The traffic of other topics is no reason to ask again for one that is deleted or forbidden.
    pub(super) fn found(&mut self, found: Result<(), Error>, now: Instant) {
        self.found_at = Some(now);
        self.stale |= found.is_err_and(|error| error.is_retriable() && !error.is_unknown_topic());
    }
}
