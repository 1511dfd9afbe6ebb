//! Mirrors one partition for as long as both leaders, their epochs and their connections stay.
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

/// Beyond the oldest append, so many may be under way while the partition fetches.
const APPENDS_MAX: usize = 2;
/// An idle partition hears of the source so often.
const IDLE: Duration = Duration::from_secs(1);

struct Session<'a> {
    engine: &'a Engine,
    job: &'a Job,
    tracker: &'a Tracker,
    standing: &'a MirrorStanding,
    from: Leader,
    lane: FetchLane,
    fetcher: Link<Want, Option<Fetched>>,
    appender: Link<MirrorAppend, MirrorEnds>,
    /// Includes the appends that are under way.
    position: Position,
    /// The mirror's last batch, until the source has sent one to compare it with.
    unchecked: Option<BatchHeader>,
    request_bytes_max: Option<usize>,
    started: Instant,
}

struct Append {
    ends: Pending<MirrorEnds>,
    skipped: Option<Range<Offset>>,
    memory: Option<Arc<OwnedSemaphorePermit>>,
}

pub(super) async fn mirror(
    engine: &Engine,
    job: &Job,
    tracker: &Tracker,
    from: Leader,
    standing: &MirrorStanding,
    compaction: Compaction,
) -> Result<Infallible, Halt> {
    let to = job.to.clone()?;
    let unchecked = last_batch(engine, job, &to, standing).await?;
    let level = tracker.lock().level();
    if level == LevelTime::Never && job.topic.source_has_role {
        let level = Box::pin(level_at_promotion(engine, job, &from, standing.end)).await?;
        tracker.lock().raise_level(level);
    }
    // Without a stored time, the last batch's timestamp is the only hint of the lag.
    if let Some(last) =
        unchecked.filter(|last| level == LevelTime::Unknown && last.max_timestamp.0 > 0)
    {
        let age = u64::try_from(now().0 - last.max_timestamp.0).unwrap_or(0);
        tracker
            .lock()
            .assume_lag(Duration::from_millis(age), Instant::now());
    }
    let lane = tracker.lock().lane;
    let mut session = Session {
        engine,
        job,
        tracker,
        standing,
        lane,
        fetcher: engine.from.fetcher(&from.address, lane),
        appender: engine.to.appender(&to.address),
        from,
        position: Position {
            log_start: standing.log_start,
            end: standing.end,
            compaction,
            follow_deletes: engine.follow_deletes,
            ..Position::default()
        },
        unchecked,
        request_bytes_max: engine.to.request_bytes_max(&to.address),
        started: Instant::now(),
    };
    let (appends, under_way) = mpsc::channel(APPENDS_MAX);
    // After a failure at the source, the appends that are under way still count.
    let feed = async { Ok::<_, Halt>(session.feed(appends).await) };
    tokio::try_join!(feed, confirm(job, tracker, under_way))?.0
}

/// A standby that has all offsets below its primary's promotion offset was level at the promotion.
async fn level_at_promotion(
    engine: &Engine,
    job: &Job,
    from: &Leader,
    end: Offset,
) -> Result<LevelTime, Halt> {
    let requested = Instant::now();
    let primary = engine
        .from
        .standing(&from.address, &job.at)
        .answer()
        .await?;
    Ok(match primary.promotion_offset.zip(primary.promotion_age) {
        Some((offset, age)) if offset <= end => LevelTime::of(LastLevel::Ago(age), requested),
        _ => LevelTime::Unknown,
    })
}

async fn last_batch(
    engine: &Engine,
    job: &Job,
    to: &Leader,
    standing: &MirrorStanding,
) -> Result<Option<BatchHeader>, Halt> {
    let Some(offset) = rules::compared_offset(standing) else {
        return Ok(None);
    };
    let want = Want {
        wanted: job.wanted(to, offset),
        due: Instant::now() + IDLE,
        tracker: None,
        is_way_back: false,
    };
    let asked = engine.to.fetcher(&to.address, FetchLane::Quick).ask(want);
    match asked.answer().await? {
        Some(Fetched { raw, .. }) if raw.high_watermark == standing.end => {
            Ok(rules::first_header(&raw.batches))
        }
        _ => Err(Halt::Retry(format!(
            "the log is changing at the {}",
            engine.to.side.name
        ))),
    }
}

async fn confirm(
    job: &Job,
    tracker: &Tracker,
    mut under_way: mpsc::Receiver<Append>,
) -> Result<(), Halt> {
    while let Some(append) = under_way.recv().await {
        let ends = append.ends.answer().await?;
        drop(append.memory);
        let mut progress = tracker.lock();
        progress.reached(ends);
        progress.succeeded();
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
    async fn feed(&mut self, appends: mpsc::Sender<Append>) -> Result<Infallible, Halt> {
        let mut patience = Duration::ZERO;
        while let Ok(slot) = appends.reserve().await {
            if self.tracker.lock().lane != self.lane {
                // Another lane is another connection, so the last batch is compared again.
                let side = self.engine.from.side.name;
                return Err(Halt::Retry(format!(
                    "the {side} is slow to deliver records"
                )));
            }
            let Fetched {
                mut raw,
                started,
                memory,
            } = self.next(patience).await?;
            patience = IDLE;
            if let Some(bytes_max) = self.request_bytes_max {
                rules::cut_to_fit(&mut raw, self.position.end, bytes_max)?;
            }
            let plan = self.plan(&raw, started).await?;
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

    fn fetch(&self, from: Offset, patience: Duration) -> Pending<Option<Fetched>> {
        self.fetcher.ask(Want {
            wanted: self.job.wanted(&self.from, from),
            due: Instant::now() + patience,
            tracker: Some(self.tracker.clone()),
            is_way_back: self.job.is_way_back(),
        })
    }

    /// The next answer of a source whose log reaches the mirror's end.
    async fn next(&mut self, patience: Duration) -> Result<Fetched, Halt> {
        let end = self.position.end;
        let mut from = self.unchecked.map_or(end, |last| last.last_offset());
        let fetched = loop {
            if let Some(fetched) = self.fetch(from, patience).answer().await? {
                break fetched;
            }
            let start = self
                .engine
                .from
                .log_start(&self.from.address, &self.job.at)
                .answer()
                .await?;
            if start <= from {
                return Err(Stop::Truncated(end).into());
            }
            // A primary retains deleted records for its way back, from the standby's end on.
            from = if from < end { end } else { start };
        };
        let side = self.engine.from.side.name;
        let raw = &fetched.raw;
        // Only this leader's own word lets offsets be skipped.
        if from > end.max(raw.log_start) {
            return Err(Halt::Retry(format!(
                "the log start is changing at the {side}"
            )));
        }
        if raw.high_watermark < end {
            // A new leader has the records before it knows that they are committed.
            return Err(match self.fetch(end, Duration::ZERO).answer().await? {
                Some(_) => Halt::Retry(format!(
                    "the {side}'s high watermark is below the mirror's end, offset {end}"
                )),
                None => Stop::Truncated(end).into(),
            });
        }
        if let (Some(ours), Some(theirs)) = (self.unchecked, rules::first_header(&raw.batches)) {
            rules::compare(&ours, &theirs)?;
            self.unchecked = None;
        }
        self.unchecked = self.unchecked.filter(|_| raw.log_start < end);
        Ok(fetched)
    }

    async fn plan(&mut self, raw: &RawFetched, requested: Instant) -> Result<Plan, Halt> {
        let end = self.position.end;
        {
            let mut progress = self.tracker.lock();
            progress.saw_answer(raw, requested);
            if self.position.log_start == end {
                // A first copy counts from its beginning: no earlier tombstone concerns it.
                progress.raise_level(LevelTime::At(requested));
            }
            self.position.lag = progress.level_age(Instant::now());
            self.position.compaction.delete_retention = progress.shortest_delete_retention();
        }
        // The rare calls are boxed, because each partition's task has the size of its largest state.
        if rules::is_overtaken(end, raw) {
            Box::pin(self.load_producers()).await?;
        }
        if raw.batches.is_empty() && end.max(raw.log_start) < raw.high_watermark {
            return Box::pin(self.plan_empty_tail(raw, requested)).await;
        }
        Ok(rules::plan(&self.position, raw)?)
    }

    /// Handles an answer without batches, although the source's log goes on. Either the source
    /// needs more time for the read, or compaction has removed the rest of the log.
    async fn plan_empty_tail(
        &mut self,
        raw: &RawFetched,
        requested: Instant,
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
        progress.saw_answer(raw, requested);
        if self.job.topic.duty == Duty::Finish {
            Ok(filled)
        } else {
            Ok(rules::plan(&self.position, raw)?)
        }
    }

    /// Retention has overtaken the mirror, so its open transactions must be aborted.
    async fn load_producers(&mut self) -> Result<(), Halt> {
        if self.position.end != self.standing.end {
            // The next session has no append under way, so the leader knows them all.
            return Err(Halt::Retry(
                "retention at the source has overtaken the mirror".to_owned(),
            ));
        }
        // The last stable offset is never below the log start, so it hides the open transactions of
        // a log that retention has emptied.
        let end = self.standing.end;
        let is_emptied = self.standing.log_start == end && end > Offset(0);
        if self.standing.last_stable < end || is_emptied {
            let to = &self.engine.to.side;
            let found = to
                .client
                .describe_producers(vec![TopicPartition::clone(&self.job.at)])
                .await
                .pop();
            let (_, found) =
                found.ok_or_else(|| Halt::Retry(format!("the {} names no producers", to.name)))?;
            self.position.producers = found.map_err(|error| to.halt(&error))?;
        }
        Ok(())
    }

    /// Rules out the remaining explanations of an empty answer: a new leader that is not ready,
    /// other partitions in the same fetch, and records that the leader has and doesn't deliver.
    async fn is_last_gap(&self, raw: &RawFetched) -> Result<bool, Halt> {
        let from = &self.engine.from;
        let client = &from.side.client;
        let at = &*self.job.at;
        let end = from.high_watermark(&self.from.address, at).answer().await?;
        let offset = self.position.end.max(raw.log_start);
        let alone = client
            .fetch_raw(at, offset, Isolation::Uncommitted, 1)
            .await;
        let alone = alone.map_err(|error| from.side.halt(&error))?;
        if end != raw.high_watermark || alone.high_watermark != end || !alone.batches.is_empty() {
            return Ok(false);
        }
        let newest = vec![(at.clone(), OffsetAt::MaxTimestamp)];
        match client
            .list_offsets(newest, Isolation::Uncommitted)
            .await
            .pop()
        {
            Some((_, Ok(found))) => Ok(found.timestamp.is_none() || found.offset < Some(offset)),
            Some((_, Err(error))) if error.kind == Kind::Unsupported => Ok(true),
            Some((_, Err(error))) => Err(from.side.halt(&error)),
            None => Ok(false),
        }
    }
}

fn now() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
