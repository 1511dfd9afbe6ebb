//! Schedules the maintenance of a core's replicas, a slice at a time, and the core's requests for
//! deletion permits.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic, ProducerId, TimestampMs};
use corelog_cluster::BrokerSettings;

use super::deletion::Permit;
use super::upkeep::Round;
use super::write_times::Look;

/// The most replicas that one step of maintenance visits, so that the step stays short.
const REPLICAS_MAX/*>REPLICAS_PER_STEP_MAX*/: usize = 1_000;
/// How often a core requests a deletion permit while no replica needs one. Offsets, producers and
/// transactional ids expire at most this much late.
const PERMIT_EVERY/*>PERMIT_RENEWAL_INTERVAL*/: Duration = Duration::from_secs(5);

/// Tracks which replicas of a core are due for maintenance, and when the core needs a new deletion
/// permit.
pub(crate) struct Rounds/*>MaintenanceSchedule*/ {
    /// The time before which no permit is granted. A node restored from a backup may count itself
    /// as a quorum until a peer connects.
    listens_until/*>startup_grace_end*/: Monotonic,
    /// The replicas that the current round has not visited yet.
    left/*>remaining*/: Vec<GroupId>,
    /// The time in the last permit. It doesn't advance without a controller quorum, so nothing
    /// expires then.
    permitted/*>permit_time*/: TimestampMs,
    /// The time at which the last permit was granted, or at which this core started.
    permitted_at: Monotonic,
    /// The time at which the last quorum read began.
    read_at/*>quorum_read_started_at*/: Option<Monotonic>,
    is_reading/*>is_quorum_read_running*/: bool,
}

impl Rounds {
    /// Creates a schedule that grants no permit during the first two redial intervals.
    pub(crate) fn new(now: Monotonic, redial_interval: Duration) -> Self {
        Self {
            listens_until: now + 2 * redial_interval,
            left: Vec::new(),
            permitted: TimestampMs(0),
            permitted_at: now,
            read_at: None,
            is_reading: false,
        }
    }

    /// Returns whether peers that are missing from the local metadata have had the time to connect
    /// since startup.
    pub(crate) fn has_listened/*>is_startup_grace_over*/(&self, now: Monotonic) -> bool {
        now >= self.listens_until
    }

    /// Returns the time in the last deletion permit, against which expiry is measured. Returns 0
    /// before the first permit.
    pub(crate) fn permitted/*>permit_time*/(&self) -> TimestampMs {
        self.permitted
    }

    /// Returns how long ago this core last got a deletion permit.
    pub(crate) fn without_permit/*>time_since_permit*/(&self, now: Monotonic) -> Duration {
        now.since(self.permitted_at)
    }

    /// Grants a deletion permit without a quorum read, on a node that is the cluster's only member.
    pub(crate) fn permit_alone/*>grant_local_permit*/(&mut self, now: Monotonic, time: TimestampMs) -> Permit {
        self.permitted = time;
        self.permitted_at = now;
        Permit { time }
    }

    /// Returns whether the caller must start a quorum read for a permit now, and if so marks it as
    /// running. Only one runs at a time.
    pub(crate) fn start_read/*>try_start_quorum_read*/(&mut self, now: Monotonic, waiting_replicas: usize) -> bool {
        let is_renewal_due = self.read_at.is_none_or(|started_at| now.since(started_at) >= PERMIT_EVERY);
        let should_start = self.has_listened(now) && !self.is_reading && (waiting_replicas > 0 || is_renewal_due);
        if should_start {
            self.is_reading = true;
            self.read_at = Some(now);
        }
        should_start
    }

    /// Records the result of the running quorum read. `permit` is `None` if the read failed.
    pub(crate) fn end_read/*>finish_quorum_read*/(&mut self, permit: Option<Permit>) {
        self.is_reading = false;
        if let Some(permit) = permit {
            self.permitted = permit.time;
            self.permitted_at = self.read_at.unwrap_or(self.permitted_at);
        }
    }

    /// Returns the parameters for the next step of maintenance. `wall` is the time against which
    /// ages are measured.
    pub(crate) fn next/*>next_round*/(
        &self,
        now: Monotonic,
        wall: TimestampMs,
        settings: &BrokerSettings,
        next_producer: Option<ProducerId>,
    ) -> Round {
        let expiration_ms = i64::try_from(settings.producer_id_expiration.as_millis());
        Round {
            look: Look {
                now,
                wall,
                interval: settings.retention_interval,
            },
            expiry: TimestampMs(self.permitted.0.saturating_sub(expiration_ms.unwrap_or(i64::MAX))),
            next_producer,
        }
    }

    /// Returns the next slice of replicas to maintain. Starts a new round from `all_groups` once
    /// the last round is complete.
    pub(crate) fn due/*>take_due*/(&mut self, all_groups: impl Iterator<Item = GroupId>) -> Vec<GroupId> {
        if self.left.is_empty() {
            self.left.extend(all_groups);
        }
        let remaining_count = self.left.len().saturating_sub(REPLICAS_MAX);
        self.left.split_off(remaining_count)
    }
}
