//! The sending state of one partition: its batches in flight, and its back-off.

use std::time::Duration;

use corelog_base::Pauses;
use corelog_wire::kafka::ErrorCode;
use tokio::time::Instant;

use super::lane::Lane;
use crate::backoff::pauses;
use crate::options::{Options, UNKNOWN_TOPIC_TRIES};
use crate::{Error, Kind};

/// The pause after `CONCURRENT_TRANSACTIONS`. It is short, because the coordinator has already
/// waited for the previous transaction's markers.
const MARKERS_PAUSE: Duration = Duration::from_millis(5);

/// The driver's state for one partition: its batches in flight, their connection, and the back-off
/// between retries.
pub(super) struct Tended/*>PartitionSender*/ {
    pub lane/*>in_flight*/: Lane,
    /// Whether the partition was ready to send, but was stopped by the in-flight limit or by its
    /// connection.
    pub waits/*>is_blocked*/: bool,
    /// The id of the connection on which the batches are sent.
    road/*>connection_id*/: u64,
    /// The back-off of the current series of failures.
    pauses: Option<Pauses>,
    /// The number of attempts since the last success that failed with an unknown topic.
    unknown_tries/*>unknown_topic_tries*/: u32,
    /// Whether the leader has changed since the last failure. The next failure then concerns the
    /// old leader, and needs no back-off.
    is_rerouted: bool,
}

/// The actions that the driver must take for a partition after a response.
pub(super) struct Looked/*>NextSteps*/ {
    /// Whether the partition's leader may have changed.
    pub stale/*>needs_refresh*/: bool,
    /// Whether the partition may send at once.
    pub ready/*>is_ready*/: bool,
}

impl Tended {
    pub(super) fn new(lane: Lane) -> Self {
        Self {
            lane,
            waits: false,
            road: 0,
            pauses: None,
            unknown_tries: 0,
            is_rerouted: false,
        }
    }

    /// Switches to this connection, unless batches are in flight on another. Returns whether the
    /// partition may send on it.
    pub(super) fn takes/*>try_use_connection*/(&mut self, connection_id: u64) -> bool {
        if self.road != connection_id && self.lane.under_way() == 0 {
            self.road = connection_id;
        }
        self.road == connection_id
    }

    /// Restarts the sequences and the count of attempts, because the topic was created again.
    pub(super) fn start_over/*>reset_for_new_topic*/(&mut self) {
        self.unknown_tries = 0;
        self.lane.start_over();
    }

    /// Ends the back-off, because the partition has a new leader or epoch.
    pub(super) fn reroute/*>handle_leader_change*/(&mut self, now: Instant) {
        self.pauses = None;
        match self.lane.paused_until() {
            Some(_) => self.lane.pause(now),
            None => self.is_rerouted = !self.lane.is_empty(),
        }
    }

    /// Schedules the retry after an error, once all responses have arrived. Fails the batches if
    /// the topic was unknown too often.
    pub(super) fn tend/*>schedule_retry*/(&mut self, options: &Options, now: Instant) -> Looked {
        if self.lane.last_error().is_none() {
            self.pauses = None;
            self.unknown_tries = 0;
        }
        let nothing = Looked {
            stale: false,
            ready: false,
        };
        let Some(cause) = self.lane.drained() else {
            return nothing;
        };
        let Some(error) = cause.filter(|_| !std::mem::take(&mut self.is_rerouted)) else {
            self.lane.pause(now);
            return Looked {
                ready: true,
                ..nothing
            };
        };
        let unknown = Kind::Broker(ErrorCode::UNKNOWN_TOPIC_ID) == error.kind;
        self.unknown_tries += u32::from(unknown || error.is_unknown_topic());
        if self.unknown_tries >= UNKNOWN_TOPIC_TRIES {
            self.lane.give_up(&error);
            return Looked {
                stale: true,
                ready: true,
            };
        }
        let pauses = self.pauses.get_or_insert_with(|| pauses(options));
        self.lane.pause(now + pause_after(&error, pauses));
        Looked {
            stale: true,
            ..nothing
        }
    }
}

/// Returns how long to wait after `error` before the next attempt.
pub(super) fn pause_after(error: &Error, pauses: &mut Pauses) -> Duration {
    match error.kind {
        Kind::Broker(ErrorCode::CONCURRENT_TRANSACTIONS) => MARKERS_PAUSE,
        _ => pauses.draw(),
    }
}

/// Returns the error for a batch whose delivery timeout has expired. `last` is the last failure
/// before that.
pub(super) fn timed_out/*>delivery_timeout_error*/(last: Option<&Error>) -> Error {
    let context = match last {
        Some(last) => format!("not acknowledged in time; the last try: {last}"),
        None => "not acknowledged in time".to_owned(),
    };
    Error::new(Kind::TimedOut, context)
}
