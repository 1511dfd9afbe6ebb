//! When the replicas of a core are looked after: a part of them at a time. And when the core asks for a permit.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic, ProducerId, TimestampMs};
use corelog_cluster::BrokerSettings;

use super::clock::SteadyClock;
use super::cx::Outside;
use super::deletion::Permit;
use super::upkeep::Round;
use super::write_times::Look;

/// How many replicas one step looks after, so that it stays short.
const REPLICAS_MAX: usize = 1_000;
/// How often a core asks for a permit while no replica needs one. Offsets, producers and transactional ids expire that
/// much later at most.
const PERMIT_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Rounds {
    steady: SteadyClock,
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
    pub(crate) fn new(outside: &impl Outside) -> Self {
        Self {
            steady: SteadyClock::new(outside.now(), outside.wall()),
            left: Vec::new(),
            permitted: TimestampMs(0),
            permitted_at: outside.now(),
            read_at: None,
            is_reading: false,
        }
    }

    /// The wall clock, but for its jumps ahead: see [`SteadyClock`].
    pub(crate) fn clock(&self, outside: &impl Outside) -> TimestampMs {
        self.steady.read(outside.now(), outside.wall())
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
    pub(crate) fn permit_alone(&mut self, outside: &impl Outside) -> Permit {
        let time = self.clock(outside);
        (self.permitted, self.permitted_at) = (time, outside.now());
        Permit { time }
    }

    /// Whether to start a quorum read now, for so many replicas that wait. One is under way at a time.
    pub(crate) fn start_read(&mut self, now: Monotonic, waiting: usize) -> bool {
        let is_old = self.read_at.is_none_or(|at| now.since(at) >= PERMIT_EVERY);
        let starts = !self.is_reading && (waiting > 0 || is_old);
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

    /// To be called once a second.
    pub(crate) fn next(
        &mut self,
        outside: &impl Outside,
        settings: &BrokerSettings,
        next_producer: Option<ProducerId>,
    ) -> Round {
        self.steady.look(outside.now(), outside.wall());
        let wall = self.clock(outside);
        let silence = i64::try_from(settings.producer_id_expiration.as_millis());
        Round {
            look: Look {
                now: outside.now(),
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
