//! The state that a partition's writer shares with the task that reports to its leader.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{CopyState, MirrorCause, MirrorReport, Offset};
use corelog_client::{MirrorAppend, MirrorEnds, MirroredTopic, TopicPartition};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::hold::Hold;
use crate::Error;

/// The maximum number of log ends that are tracked for the lag. Beyond it, the newest entry absorbs
/// later ends, which overstates the lag.
const SEEN_ENDS_MAX/*>PENDING_ENDS_MAX*/: usize = 32;
/// The time without a write after which a lagging partition is no longer reported as running.
const STALL_MAX: Duration = Duration::from_secs(30);

/// A partition that is mirrored back to Kafka. Its writer and the reporting task share it.
pub(super) struct Partition/*>ReversePartition*/ {
    pub at/*>id*/: TopicPartition,
    /// Wakes the writer after each accepted report, and when it has more work.
    pub reported/*>wake_writer*/: Notify,
    state: Mutex<State>,
}

/// The permission for one turn of a partition's writer, with the state that the turn needs.
pub(super) struct Grant/*>WriteGrant*/ {
    pub topic: Arc<MirroredTopic>,
    /// The start of the lease. A different value means that the lease was interrupted.
    pub since/*>lease_start*/: Instant,
    pub promotion_offset: Offset,
    /// The start and end of corelog's log, as of the last accepted report.
    pub ends: MirrorEnds,
}

/// The mutable state of a partition that is mirrored back to Kafka.
struct State/*>ReverseState*/ {
    topic: Arc<MirroredTopic>,
    /// The lease and corelog's log bounds, if the last report was accepted.
    held/*>lease*/: Option<(Hold, MirrorEnds)>,
    promotion_offset: Option<Offset>,
    /// The log ends of corelog that Kafka has not reached, each with the time it was first seen.
    seen/*>pending_ends*/: VecDeque<(Offset, Instant)>,
    /// The next report, without its lag. Its `source_end` is Kafka's verified log end.
    report: MirrorReport,
    /// The time at which Kafka's log end last moved.
    advanced_at: Instant,
}

impl Partition {
    pub(super) fn new(id: TopicPartition, topic: Arc<MirroredTopic>) -> Self {
        let mut state = State {
            topic,
            held: None,
            promotion_offset: None,
            seen: VecDeque::new(),
            report: MirrorReport::default(),
            advanced_at: Instant::now(),
        };
        state.doubt();
        Self {
            at: id,
            reported: Notify::new(),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn topic(&self) -> Arc<MirroredTopic> {
        Arc::clone(&self.state().topic)
    }

    pub(super) fn set_topic(&self, topic: Arc<MirroredTopic>) {
        self.state().topic = topic;
    }

    pub(super) fn lacks_promotion_offset(&self) -> bool {
        self.state().promotion_offset.is_none()
    }

    pub(super) fn set_promotion_offset(&self, offset: Offset) {
        self.state().promotion_offset = Some(offset);
    }

    /// Returns the permission to write, if the lease is valid and the promotion offset is known.
    pub(super) fn grant/*>write_grant*/(&self) -> Option<Grant> {
        let state = self.state();
        let (lease, ends) = state.held?;
        Some(Grant {
            topic: Arc::clone(&state.topic),
            since: lease.exclusive_since(Instant::now())?,
            promotion_offset: state.promotion_offset?,
            ends,
        })
    }

    /// Builds the MirrorAppend part that reports this partition's state and lag.
    pub(super) fn report/*>build_report*/(&self) -> MirrorAppend {
        let mut state = self.state();
        let mut report = state.report.clone();
        let written = report.source_end.or(state.promotion_offset);
        state.seen.retain(|(end, _)| Some(*end) > written);
        if let (Some(written), Some((_, since)), Some((end, _))) =
            (written, state.seen.front(), state.seen.back())
        {
            report.lag = since.elapsed();
            report.lag_records = end.0.abs_diff(written.0);
        }
        if report.state == CopyState::Running
            && report.lag.min(state.advanced_at.elapsed()) >= STALL_MAX
        {
            report.state = CopyState::Retrying;
            report.cause = MirrorCause::NoProgress;
            report.message =
                "no record goes back: a transaction is open, or Kafka is slow".to_owned();
        }
        MirrorAppend {
            topic: state.topic.id,
            partition: self.at.partition,
            generation: state.topic.target.generation,
            source: state.topic.target.source,
            batches: Vec::new(),
            log_start: None,
            progress: None,
            report: Some(report),
            detail: None,
        }
    }

    /// Renews the lease and wakes the writer after an accepted report. If the report was refused or
    /// got no response, `ends` is `None` and the lease ends.
    pub(super) fn hear/*>handle_report_outcome*/(&self, sent_at: Instant, ends: Option<MirrorEnds>) {
        let mut state = self.state();
        let previous = state.held.take().map(|(lease, _)| lease);
        let Some(ends) = ends else {
            state.forget_end();
            return;
        };
        let lease = Hold::renewed(previous, sent_at, sent_at.elapsed());
        if lease.exclusive_since(Instant::now()).is_none() {
            state.forget_end();
        }
        state.held = Some((lease, ends));
        let is_full = state.seen.len() == SEEN_ENDS_MAX;
        match state.seen.back_mut() {
            Some((last, _)) if is_full || *last >= ends.end => *last = ends.end,
            _ => state.seen.push_back((ends.end, sent_at)),
        }
        self.reported.notify_one();
    }

    /// Reports the partition as running, with both logs equal up to `end`.
    pub(super) fn set_equal/*>mark_equal*/(&self, end: Offset) {
        let mut state = self.state();
        if state.report.source_end != Some(end) {
            state.advanced_at = Instant::now();
        }
        state.report = MirrorReport {
            source_end: Some(end),
            ..MirrorReport::default()
        };
    }

    /// Stops reporting the partition as running until the logs are found equal again.
    pub(super) fn doubt/*>mark_unverified*/(&self) {
        self.state().doubt();
    }

    /// Reports a failure, and logs it if it is new. `cluster_id` is corelog's.
    pub(super) fn set_trouble/*>report_failure*/(
        &self,
        new_state: CopyState,
        cause: MirrorCause,
        error: &Error,
        cluster_id: &str,
    ) {
        let mut state = self.state();
        state.report.state = new_state;
        state.report.cause = cause;
        let message = error.to_string();
        if state.report.message != message {
            state.report.message = message;
            let text = state.report.explain(state.topic.target.role, cluster_id);
            tracing::warn!("the way back of {} is {}: {text}", self.at, new_state.name());
        }
    }
}

impl State {
    /// Stops reporting Kafka's end, which another process may have moved.
    fn forget_end/*>clear_source_end*/(&mut self) {
        self.report.source_end = None;
        self.doubt();
    }

    /// Changes the reported state from running to retrying, because the logs are not known to be
    /// equal. An earlier error is more informative, so it stays.
    fn doubt/*>mark_unverified*/(&mut self) {
        if self.report.state == CopyState::Running {
            self.report.state = CopyState::Retrying;
            self.report.message =
                "the way back waits until no earlier write can reach the source".to_owned();
        }
    }
}
