//! What the writer of a partition and the reports to its leader share.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{CopyState, MirrorCause, MirrorReport, Offset};
use corelog_client::{MirrorAppend, MirrorEnds, MirroredTopic, TopicPartition};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::hold::Hold;
use crate::Error;

/// Beyond so many, the newest takes in later ends, which overstates the lag.
const SEEN_ENDS_MAX: usize = 32;
/// A partition that is behind and has written nothing for so long is not reported as running.
const STALL_MAX: Duration = Duration::from_secs(30);

pub(super) struct Partition {
    pub at: TopicPartition,
    /// Each accepted report wakes the writer.
    pub reported: Notify,
    state: Mutex<State>,
}

/// Lets the writer work.
pub(super) struct Grant {
    pub topic: Arc<MirroredTopic>,
    /// Another value is another hold.
    pub since: Instant,
    pub promotion_offset: Offset,
    pub ends: MirrorEnds,
}

struct State {
    topic: Arc<MirroredTopic>,
    held: Option<(Hold, MirrorEnds)>,
    promotion_offset: Option<Offset>,
    /// The ends of corelog that have not gone back, and when each was first seen.
    seen: VecDeque<(Offset, Instant)>,
    report: MirrorReport,
    /// When Kafka's end last moved.
    advanced_at: Instant,
}

impl Partition {
    pub(super) fn new(at: TopicPartition, topic: Arc<MirroredTopic>) -> Self {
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
            at,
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

    pub(super) fn grant(&self) -> Option<Grant> {
        let state = self.state();
        let (hold, ends) = state.held?;
        Some(Grant {
            topic: Arc::clone(&state.topic),
            since: hold.exclusive_since(Instant::now())?,
            promotion_offset: state.promotion_offset?,
            ends,
        })
    }

    pub(super) fn report(&self) -> MirrorAppend {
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

    /// Takes the outcome of a report: None if it was refused or not answered.
    pub(super) fn hear(&self, sent: Instant, ends: Option<MirrorEnds>) {
        let mut state = self.state();
        let before = state.held.take().map(|(hold, _)| hold);
        let Some(ends) = ends else {
            state.forget_end();
            return;
        };
        let hold = Hold::renewed(before, sent, sent.elapsed());
        if hold.exclusive_since(Instant::now()).is_none() {
            state.forget_end();
        }
        state.held = Some((hold, ends));
        let is_full = state.seen.len() == SEEN_ENDS_MAX;
        match state.seen.back_mut() {
            Some((last, _)) if is_full || *last >= ends.end => *last = ends.end,
            _ => state.seen.push_back((ends.end, sent)),
        }
        self.reported.notify_one();
    }

    pub(super) fn set_equal(&self, end: Offset) {
        let mut state = self.state();
        if state.report.source_end != Some(end) {
            state.advanced_at = Instant::now();
        }
        state.report = MirrorReport {
            source_end: Some(end),
            ..MirrorReport::default()
        };
    }

    pub(super) fn doubt(&self) {
        self.state().doubt();
    }

    /// Reports a failure, and logs it if it is new. `cluster_id` is corelog's.
    pub(super) fn set_trouble(
        &self,
        trouble: CopyState,
        cause: MirrorCause,
        error: &Error,
        cluster_id: &str,
    ) {
        let mut state = self.state();
        state.report.state = trouble;
        state.report.cause = cause;
        let message = error.to_string();
        if state.report.message != message {
            state.report.message = message;
            let text = state.report.explain(state.topic.target.role, cluster_id);
            tracing::warn!("the way back of {} is {}: {text}", self.at, trouble.name());
        }
    }
}

impl State {
    /// Stops reporting Kafka's end, which another process may have moved.
    fn forget_end(&mut self) {
        self.report.source_end = None;
        self.doubt();
    }

    /// Only logs that were found equal are reported as running. An earlier error says more, so it stays.
    fn doubt(&mut self) {
        if self.report.state == CopyState::Running {
            self.report.state = CopyState::Retrying;
            self.report.message =
                "the way back waits until no earlier write can reach the source".to_owned();
        }
    }
}
