//! Mirrors one partition for as long as both leaders, their epochs and their connections stay the
//! same.
//!
//! A log is truncated only across an election or a restart. Both end the session, and the next one starts by comparing the
//! last batch. So it also notices a log that has grown back.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use corelog_base::{LastLevel, MirrorStanding, Offset, TimestampMs};
use corelog_client::{
    Isolation, Kind, MirrorAppend, MirrorEnds, OffsetAt, RawFetched, TopicPartition,
};
use corelog_record::BatchHeader;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use super::engine::Engine;
use super::fetcher::{FetchLane, Fetched, SLOW_WAIT, Want};
use super::job::{Duty, Job, Leader};
use super::level::LevelTime;
use super::link::{Halt, Link, Pending};
use super::progress::{Claim, Tracker};
use crate::rules::{self, Compaction, Plan, Position, Stop};

/// The number of appends, besides the oldest, that may be in flight while a partition fetches.
const APPENDS_MAX/*>PIPELINED_APPENDS_MAX*/: usize = 2;
/// The interval at which an idle partition receives an empty fetch result.
const IDLE/*>IDLE_FETCH_WAIT*/: Duration = Duration::from_secs(1);

/// The fetch loop of one partition, between one pair of leaders.
struct Session/*>MirrorSession*/<'a> {
    engine: &'a Engine,
    job: &'a Job,
    tracker: &'a Tracker,
    /// The mirror's status at the start of the session.
    standing/*>initial_status*/: &'a MirrorStanding,
    from/*>sender_leader*/: Leader,
    lane/*>fetch_mode*/: FetchLane,
    fetcher: Link<Want, Option<Fetched>>,
    appender: Link<MirrorAppend, MirrorEnds>,
    /// The state of the mirror's log, including the appends in flight.
    position: Position,
    /// The mirror's last batch, until the source has sent one to compare it with.
    unchecked/*>unverified_batch*/: Option<BatchHeader>,
    /// The receiving broker's limit on the size of a request, if it is known.
    request_bytes_max: Option<usize>,
    started: Instant,
}

/// An append that the mirror's leader has yet to acknowledge.
struct Append/*>InFlightAppend*/ {
    ends/*>response*/: Pending<MirrorEnds>,
    /// The offsets that the source deleted before they were mirrored.
    skipped: Option<Range<Offset>>,
    /// The permit for the memory of the batches, which is kept until the acknowledgement.
    memory: Option<Arc<OwnedSemaphorePermit>>,
}

/// Mirrors a claimed partition from the log end in `status`, until an error ends the session.
pub(super) async fn mirror/*>run*/(
    engine: &Engine,
    job: &Job,
    tracker: &Tracker,
    sender_leader: Leader,
    status: &MirrorStanding,
    compaction: Compaction,
) -> Result<Infallible, Halt> {
    let receiver_leader = job.to.clone()?;
    let unverified_batch = last_batch(engine, job, &receiver_leader, status).await?;
    let caught_up = tracker.lock().level();
    if caught_up == LevelTime::Never && job.topic.source_has_role {
        let caught_up = Box::pin(level_at_promotion(engine, job, &sender_leader, status.end)).await?;
        tracker.lock().raise_level(caught_up);
    }
    // Without a stored time, the last batch's timestamp is the only hint of the lag.
    if let Some(last) =
        unverified_batch.filter(|last| caught_up == LevelTime::Unknown && last.max_timestamp.0 > 0)
    {
        let age = u64::try_from(now().0 - last.max_timestamp.0).unwrap_or(0);
        tracker
            .lock()
            .assume_lag(Duration::from_millis(age), Instant::now());
    }
    let fetch_mode = tracker.lock().lane;
    let mut session = Session {
        engine,
        job,
        tracker,
        standing: status,
        lane: fetch_mode,
        fetcher: engine.from.fetcher(&sender_leader.address, fetch_mode),
        appender: engine.to.appender(&receiver_leader.address),
        from: sender_leader,
        position: Position {
            log_start: status.log_start,
            end: status.end,
            compaction,
            follow_deletes: engine.follow_deletes,
            ..Position::default()
        },
        unchecked: unverified_batch,
        request_bytes_max: engine.to.request_bytes_max(&receiver_leader.address),
        started: Instant::now(),
    };
    let (appends, in_flight) = mpsc::channel(APPENDS_MAX);
    // After a failure at the source, the appends in flight must still be recorded. So that error is
    // wrapped, and doesn't cancel the other future.
    let fetching = async { Ok::<_, Halt>(session.feed(appends).await) };
    tokio::try_join!(fetching, confirm(job, tracker, in_flight))?.0
}

/// Returns the time of the primary's promotion if the standby, which ends at `end`, has all offsets
/// below the promotion offset. It was caught up at that time.
async fn level_at_promotion/*>caught_up_at_promotion*/(
    engine: &Engine,
    job: &Job,
    primary_leader: &Leader,
    end: Offset,
) -> Result<LevelTime, Halt> {
    let requested_at = Instant::now();
    let primary = engine
        .from
        .standing(&primary_leader.address, &job.at)
        .answer()
        .await?;
    Ok(match primary.promotion_offset.zip(primary.promotion_age) {
        Some((offset, age)) if offset <= end => LevelTime::of(LastLevel::Ago(age), requested_at),
        _ => LevelTime::Unknown,
    })
}

/// Fetches the header of the mirror's last batch, if it was mirrored in the current role.
async fn last_batch/*>fetch_last_header*/(
    engine: &Engine,
    job: &Job,
    leader: &Leader,
    status: &MirrorStanding,
) -> Result<Option<BatchHeader>, Halt> {
    let Some(offset) = rules::compared_offset(status) else {
        return Ok(None);
    };
    let fetch = Want {
        wanted: job.wanted(leader, offset),
        due: Instant::now() + IDLE,
        tracker: None,
        is_way_back: false,
    };
    let pending = engine.to.fetcher(&leader.address, FetchLane::Quick).ask(fetch);
    match pending.answer().await? {
        Some(Fetched { raw, .. }) if raw.high_watermark == status.end => {
            Ok(rules::first_header(&raw.batches))
        }
        _ => Err(Halt::Retry(format!(
            "the log is changing at the {}",
            engine.to.side.name
        ))),
    }
}

/// Awaits the appends in order, and records each in the partition's progress.
async fn confirm/*>await_appends*/(
    job: &Job,
    tracker: &Tracker,
    mut in_flight: mpsc::Receiver<Append>,
) -> Result<(), Halt> {
    while let Some(append) = in_flight.recv().await {
        let ends = append.ends.answer().await?;
        drop(append.memory);
        let mut progress = tracker.lock();
        progress.record_append(ends);
        if let Some(Range { start, end }) = append.skipped {
            progress.skipped_offsets += end.0.abs_diff(start.0);
            tracing::warn!(
                "{}: the source has deleted offsets {start} to {} before they were mirrored",
                job.at,
                end.plus(-1)
            );
        }
    }
    Ok(())
}

impl Session<'_> {
    /// Fetches and sends appends in a loop, and passes each to `appends` for its acknowledgement.
    async fn feed/*>fetch_and_append*/(&mut self, appends: mpsc::Sender<Append>) -> Result<Infallible, Halt> {
        let mut wait = Duration::ZERO;
        while let Ok(slot) = appends.reserve().await {
            if self.tracker.lock().lane != self.lane {
                // The other fetcher has another connection, so a new session must compare the last
                // batch.
                let side = self.engine.from.side.name;
                return Err(Halt::Retry(format!(
                    "the {side} is slow to deliver records"
                )));
            }
            let Fetched {
                mut raw,
                started: requested_at,
                memory,
            } = self.next(wait).await?;
            wait = IDLE;
            if let Some(bytes_max) = self.request_bytes_max {
                rules::cut_to_fit(&mut raw, self.position.end, bytes_max)?;
            }
            let plan = self.plan(&raw, requested_at).await?;
            let mut progress = self.tracker.lock();
            if progress.claim != Claim::Held {
                break;
            }
            let is_at_end = progress.source_end.is_some_and(|end| end <= plan.end);
            if is_at_end {
                progress.lane = FetchLane::Quick;
            }
            if plan.is_empty() {
                // A batch that was only compared doesn't show that the next one can be mirrored.
                if progress.end >= plan.end && is_at_end {
                    progress.succeeded();
                }
                continue;
            }
            self.position.end = plan.end;
            self.position.log_start = plan.log_start.unwrap_or(self.position.log_start);
            self.unchecked = self.unchecked.filter(|_| plan.batches.is_empty());
            let part = MirrorAppend {
                batches: plan.batches,
                log_start: plan.log_start,
                ..self.job.part()
            };
            slot.send(Append {
                ends: self.appender.ask(part),
                skipped: plan.skipped,
                memory,
            });
        }
        Err(Halt::Standby)
    }

    /// Queues a fetch from the source. An empty result is delivered only after `wait`.
    fn fetch(&self, from: Offset, wait: Duration) -> Pending<Option<Fetched>> {
        self.fetcher.ask(Want {
            wanted: self.job.wanted(&self.from, from),
            due: Instant::now() + wait,
            tracker: Some(self.tracker.clone()),
            is_way_back: self.job.is_way_back(),
        })
    }

    /// Fetches the next batches. Verifies that the source's log reaches the mirror's end, and has
    /// the mirror's last batch.
    async fn next/*>fetch_next*/(&mut self, wait: Duration) -> Result<Fetched, Halt> {
        let end = self.position.end;
        let mut from = self.unchecked.map_or(end, |last| last.last_offset());
        let fetched = loop {
            if let Some(fetched) = self.fetch(from, wait).answer().await? {
                break fetched;
            }
            // The offset is out of range: either below the log start, or beyond the log end.
            let start = self
                .engine
                .from
                .log_start(&self.from.address, &self.job.at)
                .answer()
                .await?;
            if start <= from {
                return Err(Stop::Truncated(end).into());
            }
            // A primary retains deleted records for reverse mirroring, from the standby's end on.
            from = if from < end { end } else { start };
        };
        let side = self.engine.from.side.name;
        let raw = &fetched.raw;
        // Skip offsets only if this leader's own response confirms the log start.
        if from > end.max(raw.log_start) {
            return Err(Halt::Retry(format!(
                "the log start is changing at the {side}"
            )));
        }
        if raw.high_watermark < end {
            // A new leader has the records before its high watermark covers them.
            return Err(match self.fetch(end, Duration::ZERO).answer().await? {
                Some(_) => Halt::Retry(format!(
                    "the {side}'s high watermark is below the mirror's end, offset {end}"
                )),
                None => Stop::Truncated(end).into(),
            });
        }
        if let (Some(mirrored), Some(original)) = (self.unchecked, rules::first_header(&raw.batches)) {
            rules::compare(&mirrored, &original)?;
            self.unchecked = None;
        }
        self.unchecked = self.unchecked.filter(|_| raw.log_start < end);
        Ok(fetched)
    }

    /// Records a fetch response in the progress, and converts it into the next append.
    async fn plan/*>plan_append*/(&mut self, raw: &RawFetched, requested_at: Instant) -> Result<Plan, Halt> {
        let end = self.position.end;
        {
            let mut progress = self.tracker.lock();
            progress.saw_answer(raw, requested_at);
            if self.position.log_start == end {
                // An initial copy counts as caught up at its start: no earlier tombstone concerns
                // it.
                progress.raise_level(LevelTime::At(requested_at));
            }
            self.position.lag = progress.level_age(Instant::now());
            self.position.compaction.delete_retention = progress.shortest_delete_retention();
        }
        // The rare calls are boxed, because each partition's task has the size of its largest state.
        if rules::is_overtaken(end, raw) {
            Box::pin(self.load_producers()).await?;
        }
        if raw.batches.is_empty() && end.max(raw.log_start) < raw.high_watermark {
            return Box::pin(self.plan_empty_tail(raw, requested_at)).await;
        }
        Ok(rules::plan(&self.position, raw)?)
    }

    /// Handles a response without batches, although the source's log continues. Either the source
    /// needs more time for the read, or compaction has removed the rest of the log.
    async fn plan_empty_tail(
        &mut self,
        raw: &RawFetched,
        requested_at: Instant,
    ) -> Result<Plan, Halt> {
        let now = Instant::now();
        let offsets = self.position.end..raw.high_watermark;
        let tail = self
            .tracker
            .lock()
            .saw_empty_tail(offsets.clone(), now)
            .clone();
        let has_waited =
            self.lane == FetchLane::Slow && now - tail.since.max(self.started) >= SLOW_WAIT;
        let is_compacted = self.position.compaction.is_enabled;
        let is_gap = tail.is_gap || is_compacted && has_waited && self.is_last_gap(raw).await?;
        let mut progress = self.tracker.lock();
        if !is_gap {
            progress.lane = FetchLane::Slow;
            return Ok(rules::plan(&self.position, raw)?);
        }
        // The gap was there before the wait.
        self.position.lag = progress.level_age(tail.since);
        let filled = rules::plan_last_gap(&self.position, raw)?;
        progress.saw_empty_tail(offsets, now).is_gap = true;
        progress.saw_answer(raw, requested_at);
        if self.job.topic.duty == Duty::Finish {
            Ok(filled)
        } else {
            Ok(rules::plan(&self.position, raw)?)
        }
    }

    /// Loads the mirror's producers into `position`. Retention at the source has overtaken the
    /// mirror, so their open transactions must be aborted.
    async fn load_producers(&mut self) -> Result<(), Halt> {
        if self.position.end != self.standing.end {
            // The next session has no append in flight, so the leader's producers are then
            // complete.
            return Err(Halt::Retry(
                "retention at the source has overtaken the mirror".to_owned(),
            ));
        }
        // The last stable offset is never below the log start, so it hides the open transactions of
        // a log that retention has emptied.
        let end = self.standing.end;
        let is_emptied = self.standing.log_start == end && end > Offset(0);
        if self.standing.last_stable < end || is_emptied {
            let receiver = &self.engine.to.side;
            let result = receiver
                .client
                .describe_producers(vec![TopicPartition::clone(&self.job.at)])
                .await
                .pop();
            let (_, result) =
                result.ok_or_else(|| Halt::Retry(format!("the {} returned no producers", receiver.name)))?;
            self.position.producers = result.map_err(|error| receiver.halt(&error))?;
        }
        Ok(())
    }

    /// Returns whether the source's log ends in a compaction gap. It rules out the other causes of
    /// an empty response: a new leader that is not ready, other partitions in the same fetch, and
    /// records that the leader has but doesn't deliver.
    async fn is_last_gap(&self, raw: &RawFetched) -> Result<bool, Halt> {
        let sender = &self.engine.from;
        let client = &sender.side.client;
        let partition = &*self.job.at;
        let end = sender.high_watermark(&self.from.address, partition).answer().await?;
        let offset = self.position.end.max(raw.log_start);
        let single_fetch = client
            .fetch_raw(partition, offset, Isolation::Uncommitted, 1)
            .await;
        let single_fetch = single_fetch.map_err(|error| sender.side.halt(&error))?;
        if end != raw.high_watermark || single_fetch.high_watermark != end || !single_fetch.batches.is_empty() {
            return Ok(false);
        }
        let newest = vec![(partition.clone(), OffsetAt::MaxTimestamp)];
        match client
            .list_offsets(newest, Isolation::Uncommitted)
            .await
            .pop()
        {
            Some((_, Ok(listed))) => Ok(listed.timestamp.is_none() || listed.offset < Some(offset)),
            Some((_, Err(error))) if error.kind == Kind::Unsupported => Ok(true),
            Some((_, Err(error))) => Err(sender.side.halt(&error)),
            None => Ok(false),
        }
    }
}

fn now/*>wall_clock_now*/() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
