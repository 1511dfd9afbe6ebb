//! When the replicas of a core are looked after: a part of them at a time. And when the core asks for a permit.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic, ProducerId, TimestampMs};
use corelog_cluster::BrokerSettings;

use super::deletion::Permit;
use super::upkeep::Round;
use super::write_times::Look;

/// How many replicas one step looks after, so that it stays short.
const REPLICAS_MAX: usize = 1_000;
/// How often a core asks for a permit while no replica needs one. Offsets, producers and transactional ids expire that
/// much later at most.
const PERMIT_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Rounds {
    /// No permit is given before. A restored node may take itself for a quorum until a peer tells it otherwise.
    listens_until: Monotonic,
    /// Those to which this round has not come.
    left: Vec<GroupId>,
    /// The time of the last permit. It stands still without a controller quorum, and so nothing expires.
    permitted: TimestampMs,
    /// When the last permit was given, or this core has started.
    permitted_at: Monotonic,
    /// When the last quorum read was started.
    read_at: Option<Monotonic>,
    is_reading: bool,
}

impl Rounds {
    pub(crate) fn new(now: Monotonic, redial: Duration) -> Self {
        Self {
            listens_until: now + 2 * redial,
            left: Vec::new(),
            permitted: TimestampMs(0),
            permitted_at: now,
            read_at: None,
            is_reading: false,
        }
    }

    /// Whether each peer that this node doesn't know of has had the time to dial it.
    pub(crate) fn has_listened(&self, now: Monotonic) -> bool {
        now >= self.listens_until
    }

    /// What expiry goes by. 0 before the first permit.
    pub(crate) fn permitted(&self) -> TimestampMs {
        self.permitted
    }

    /// How long this core has had no permit.
    pub(crate) fn without_permit(&self, now: Monotonic) -> Duration {
        now.since(self.permitted_at)
    }

    /// A node that is alone is its own quorum.
    pub(crate) fn permit_alone(&mut self, now: Monotonic, time: TimestampMs) -> Permit {
        (self.permitted, self.permitted_at) = (time, now);
        Permit { time }
    }

    /// Whether to start a quorum read now, for so many replicas that wait. One is under way at a time.
    pub(crate) fn start_read(&mut self, now: Monotonic, waiting: usize) -> bool {
        let is_old = self.read_at.is_none_or(|at| now.since(at) >= PERMIT_EVERY);
        let starts = self.has_listened(now) && !self.is_reading && (waiting > 0 || is_old);
        if starts {
            (self.is_reading, self.read_at) = (true, Some(now));
        }
        starts
    }

    pub(crate) fn end_read(&mut self, permit: Option<Permit>) {
        self.is_reading = false;
        if let Some(permit) = permit {
            self.permitted = permit.time;
            self.permitted_at = self.read_at.unwrap_or(self.permitted_at);
        }
    }

    /// `wall` is the time that ages are judged by.
    pub(crate) fn next(
        &self,
        now: Monotonic,
        wall: TimestampMs,
        settings: &BrokerSettings,
        next_producer: Option<ProducerId>,
    ) -> Round {
        let silence = i64::try_from(settings.producer_id_expiration.as_millis());
        Round {
            look: Look {
                now,
                wall,
                interval: settings.retention_interval,
            },
            expiry: TimestampMs(self.permitted.0.saturating_sub(silence.unwrap_or(i64::MAX))),
            next_producer,
        }
    }

    /// Those whose turn it is; `all` is asked when a round is over.
    pub(crate) fn due(&mut self, all: impl Iterator<Item = GroupId>) -> Vec<GroupId> {
        if self.left.is_empty() {
            self.left.extend(all);
        }
        let rest = self.left.len().saturating_sub(REPLICAS_MAX);
        self.left.split_off(rest)
    }
}
