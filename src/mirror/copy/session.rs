//! Mirrors one partition for as long as both leaders, their epochs and their connections stay.
//!
//! A log is truncated only across an election or a restart. Both end the session, and the next one starts by comparing the
//! last batch. So it also notices a log that has grown back.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use corelog_base::{MirrorStanding, Offset, TimestampMs};
use corelog_client::{Isolation, MirrorAppend, MirrorEnds, RawFetched, TopicPartition};
use corelog_record::BatchHeader;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use super::engine::Engine;
use super::fetcher::{Fetched, Want};
use super::job::{Duty, Job, Leader};
use super::link::{Halt, Link, Pending};
use super::progress::{Claim, Tracker};
use crate::rules::{self, Plan, Position, Stop};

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
    fetcher: Link<Want, Option<Fetched>>,
    appender: Link<MirrorAppend, MirrorEnds>,
    /// Includes the appends that are under way.
    position: Position,
    /// The mirror's last batch, until the source has sent one to compare it with.
    unchecked: Option<BatchHeader>,
    /// The source's log was found to end here, in a gap.
    last_gap_end: Option<Offset>,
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
    delete_retention: Option<Duration>,
) -> Result<Infallible, Halt> {
    let to = job.to.clone()?;
    let unchecked = last_batch(engine, job, &to, standing).await?;
    if let Some(last) = unchecked.filter(|last| last.max_timestamp.0 > 0) {
        let age = u64::try_from(now().0 - last.max_timestamp.0).unwrap_or(0);
        tracker
            .lock()
            .assume_lag(Duration::from_millis(age), Instant::now());
    }
    let mut session = Session {
        engine,
        job,
        tracker,
        standing,
        fetcher: engine.from.fetcher(&from.address),
        appender: engine.to.appender(&to.address),
        from,
        position: Position {
            log_start: standing.log_start,
            end: standing.end,
            delete_retention,
            follow_deletes: engine.follow_deletes,
            ..Position::default()
        },
        unchecked,
        last_gap_end: None,
    };
    let (appends, under_way) = mpsc::channel(APPENDS_MAX);
    // After a failure at the source, the appends that are under way still count.
    let feed = async { Ok::<_, Halt>(session.feed(appends).await) };
    tokio::try_join!(feed, confirm(job, tracker, under_way))?.0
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
    };
    let asked = engine.to.fetcher(&to.address).ask(want);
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
            let Fetched {
                raw,
                started,
                memory,
            } = self.next(patience).await?;
            patience = IDLE;
            let plan = self.plan(&raw, started).await?;
            let mut progress = self.tracker.lock();
            if progress.claim != Claim::Held {
                break;
            }
            if plan.is_empty() {
                // A batch that was only compared doesn't show that the next one can be mirrored.
                if progress.end >= plan.end
                    && (raw.batches.is_empty() || raw.high_watermark == plan.end)
                {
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
            from = start;
        };
        let (side, raw) = (self.engine.from.side.name, &fetched.raw);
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

    async fn plan(&mut self, raw: &RawFetched, started: Instant) -> Result<Plan, Halt> {
        {
            let mut progress = self.tracker.lock();
            progress.saw(raw.high_watermark, started);
            progress.source_start = raw.log_start;
            self.position.lag = progress.lag(Instant::now());
        }
        let end = self.position.end;
        // The rare calls are boxed, because each partition's task has the size of its largest state.
        if raw.log_start > end {
            Box::pin(self.load_producers()).await?;
        }
        let may_end_in_gap = self.position.delete_retention.is_some()
            && raw.batches.is_empty()
            && end < raw.high_watermark;
        if may_end_in_gap
            && self.last_gap_end != Some(raw.high_watermark)
            && Box::pin(self.is_same_alone(raw)).await?
        {
            let filled = rules::plan_last_gap(&self.position, raw)?;
            if self.job.topic.duty == Duty::Finish {
                return Ok(filled);
            }
            self.last_gap_end = Some(raw.high_watermark);
        }
        if may_end_in_gap && self.last_gap_end == Some(raw.high_watermark) {
            // No record is missing, and a lag would keep a promotion from starting.
            self.tracker.lock().saw(end, started);
        }
        Ok(rules::plan(&self.position, raw)?)
    }

    /// Retention has overtaken the mirror, so its open transactions must be aborted.
    async fn load_producers(&mut self) -> Result<(), Halt> {
        if self.position.end != self.standing.end {
            // The next session has no append under way, so the leader knows them all.
            return Err(Halt::Retry(
                "retention at the source has overtaken the mirror".to_owned(),
            ));
        }
        if self.standing.last_stable < self.standing.end {
            let to = &self.engine.to.side;
            let found = to
                .client
                .describe_producers(vec![TopicPartition::clone(&self.job.at)])
                .await
                .pop();
            let (_, found) =
                found.ok_or_else(|| Halt::Retry(format!("the {} names no producers", to.name)))?;
            self.position.producers = found.map_err(|error| to.halt(&error))?;
            self.position.now = now();
        }
        Ok(())
    }

    /// Whether a ready leader gives the same answer when it is asked for this partition alone.
    async fn is_same_alone(&self, raw: &RawFetched) -> Result<bool, Halt> {
        let (from, at) = (&self.engine.from, &*self.job.at);
        let end = from.high_watermark(&self.from.address, at).answer().await?;
        let offset = self.position.end.max(raw.log_start);
        let alone = from
            .side
            .client
            .fetch_raw(at, offset, Isolation::Uncommitted, 1)
            .await;
        Ok(end == raw.high_watermark && alone.map_err(|error| from.side.halt(&error))? == *raw)
    }
}

fn now() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
