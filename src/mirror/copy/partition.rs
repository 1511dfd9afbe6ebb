//! The task of one partition: one session after another, and reports beside them.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CopyState, MirrorCause, MirrorReport, MirrorStanding, Role};
use corelog_client::{MirrorAppend, MirrorEnds};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::engine::Engine;
use super::job::{Duty, Job};
use super::link::{Halt, Pending};
use super::progress::{Claim, Tracker, Trouble};
use super::session;
use crate::rules::{Stop, reported_stop};

const TICK: Duration = Duration::from_millis(500);
/// The first failure may only mean that a new leader is not ready yet.
const FIRST_RETRY: Duration = Duration::from_millis(50);
/// An unchanged report is repeated after this, and a lasting failure is tried again.
const REPEAT: Duration = Duration::from_secs(2);
/// Each try fetches the batch that was too large.
const LARGE_BATCH_REPEAT: Duration = Duration::from_secs(10);
/// An election or a new role ends a few sessions, which is nobody's concern.
const QUIET_FAILURES_MAX: u32 = 4;

struct Partition {
    engine: Arc<Engine>,
    jobs: watch::Receiver<Job>,
    tracker: Tracker,
}

pub(super) async fn serve(engine: Arc<Engine>, jobs: watch::Receiver<Job>, tracker: Tracker) {
    let partition = Partition {
        engine,
        jobs,
        tracker,
    };
    tokio::select! {
        biased;
        () = partition.work() => {}
        () = partition.report() => {}
    }
}

impl Partition {
    /// Ends when the job is taken away.
    async fn work(&self) {
        let mut jobs = self.jobs.clone();
        let mut stops = Stops::default();
        loop {
            let job = jobs.borrow_and_update().clone();
            if let Some(Ok(facts)) = &job.topic.facts {
                let value = facts.compaction.delete_retention;
                self.tracker
                    .lock()
                    .set_delete_retention(value, Instant::now());
            }
            tokio::select! {
                biased;
                changed = jobs.changed() => if changed.is_err() { return },
                () = self.attempt(&job, &mut stops) => {}
            }
        }
    }

    async fn attempt(&self, job: &Job, stops: &mut Stops) {
        let Err(halt) = self.session(job, stops.confirmed.clone()).await;
        let failure_count = {
            let mut progress = self.tracker.lock();
            progress.failure_count = progress.failure_count.saturating_add(1);
            progress.failure_count
        };
        let lasts = failure_count > QUIET_FAILURES_MAX;
        let suspected = stops.suspected.take().filter(|_| failure_count > 1);
        let pause = match halt {
            Halt::Stop(Stop::BatchTooLarge { .. }) if lasts => LARGE_BATCH_REPEAT,
            _ if lasts => REPEAT,
            Halt::Retry(_) if failure_count == 1 => FIRST_RETRY,
            _ => TICK,
        };
        let retrying = |cause, why: String| Trouble::new(CopyState::Retrying, cause, why);
        let stopped = |stop: &Stop| {
            Trouble::new(
                CopyState::Stopped,
                stop.cause(),
                stop.describe(job.sender()),
            )
        };
        match halt {
            Halt::Standby => self.tracker.lock().claim = Claim::Standby,
            Halt::Retry(_) | Halt::Forbidden(_) if !lasts || stops.confirmed.is_some() => {}
            Halt::Retry(why) => self.trouble(job, retrying(MirrorCause::Other, why)),
            Halt::Forbidden(why) => self.trouble(job, retrying(MirrorCause::Forbidden, why)),
            Halt::Stop(stop) if !stop.is_final() => self.trouble(job, stopped(&stop)),
            Halt::Stop(stop) if suspected.as_ref() == Some(&stop) => {
                if stops.confirmed.is_none() {
                    // A stop that was taken over from the last process is logged too.
                    self.tracker.lock().trouble = None;
                }
                self.trouble(job, stopped(&stop));
                stops.confirmed = Some(stop);
            }
            Halt::Stop(stop) => stops.suspected = Some(stop),
        }
        self.engine.tick(pause).await;
    }

    fn trouble(&self, job: &Job, trouble: Trouble) {
        let mut progress = self.tracker.lock();
        match &progress.trouble {
            Some(known) if *known == trouble => return,
            Some(known)
                if known.state == CopyState::Stranded && trouble.state == CopyState::Retrying =>
            {
                return;
            }
            _ => progress.trouble = Some(trouble),
        }
        let (role, brokers) = if job.is_way_back() {
            (Role::Writable, &self.engine.from)
        } else {
            (Role::Mirror, &self.engine.to)
        };
        let cluster = brokers.side.client.known();
        let report = progress.report("", Instant::now());
        let text = report.explain(role, cluster.cluster_id.as_deref().unwrap_or_default());
        if report.state == CopyState::Stopped {
            tracing::error!("{} is stopped: {text}", job.at);
        } else {
            tracing::warn!("{}: {text}", job.at);
        }
    }

    async fn session(&self, job: &Job, stop: Option<Stop>) -> Result<Infallible, Halt> {
        let standing = self.claim(job).await?;
        let reported = reported_stop(&standing).filter(|_| job.topic.duty != Duty::Watch);
        if let Some(stop) = stop.or(reported) {
            return Err(stop.into());
        }
        if job.from == Err(Stop::Deleted.into()) {
            self.engine.from.confirm_absence(&job.at).answer().await?;
        }
        if job.topic.duty == Duty::Watch {
            return self.watch(job, &standing).await;
        }
        let from = job.from.clone()?;
        let Some(facts) = job.topic.facts.clone() else {
            return pending().await;
        };
        let compaction = facts?.compaction;
        session::mirror(
            &self.engine,
            job,
            &self.tracker,
            from,
            &standing,
            compaction,
        )
        .await
    }

    /// Reads where the log stands, and becomes its holder.
    async fn claim(&self, job: &Job) -> Result<MirrorStanding, Halt> {
        let to = &self.engine.to;
        let address = job.to.clone()?.address;
        let requested = Instant::now();
        let standing = to.standing(&address, &job.at).answer().await?;
        if standing.generation != job.topic.generation || standing.role == Role::Promoting {
            return Err(Halt::Retry(format!(
                "the partition is changing its role at the {}",
                to.side.name
            )));
        }
        let report = {
            let mut progress = self.tracker.lock();
            progress.resume(&standing, requested);
            progress.report(job.remark(), Instant::now())
        };
        let claimed = to.appender(&address).ask(self.report_part(job, report));
        claimed.answer().await?;
        self.tracker.lock().claim = Claim::Held;
        Ok(standing)
    }

    /// Looks for records that the source has taken since the promotion.
    async fn watch(&self, job: &Job, standing: &MirrorStanding) -> Result<Infallible, Halt> {
        let promoted = standing.promotion_offset.unwrap_or_default();
        self.tracker.lock().reached(MirrorEnds {
            log_start: standing.log_start,
            end: promoted,
        });
        loop {
            let end = match &job.from {
                Ok(leader) => {
                    self.engine
                        .from
                        .high_watermark(&leader.address, &job.at)
                        .answer()
                        .await?
                }
                // The source's topic is gone, and nothing can be stranded there.
                Err(Halt::Stop(_)) => promoted,
                Err(halt) => return Err(halt.clone()),
            };
            self.tracker.lock().saw(end.max(promoted), Instant::now());
            if end > promoted {
                let why = format!(
                    "offsets {promoted} to {} are only at the source. Move its producers, and save these records with `corelog consume`",
                    end.plus(-1)
                );
                self.trouble(
                    job,
                    Trouble::new(CopyState::Stranded, MirrorCause::Other, why),
                );
            } else {
                self.tracker.lock().succeeded();
            }
            self.engine.tick(REPEAT).await;
            if self.tracker.lock().claim != Claim::Held {
                return Err(Halt::Standby);
            }
        }
    }

    /// Reports whatever the session waits for. A failed report is left to the next.
    async fn report(&self) {
        let mut last = MirrorReport::default();
        let mut sent = Instant::now();
        loop {
            self.engine.tick(TICK).await;
            let now = Instant::now();
            let job = self.jobs.borrow().clone();
            let report = self.tracker.lock().report(job.remark(), now);
            if report == last && now - sent < REPEAT {
                continue;
            }
            let end = self.tracker.lock().end;
            let (own, echo) = self.send(&job, &report);
            (last, sent) = (report, now);
            if let Some(own) = own {
                match timeout(REPEAT, own.answer()).await {
                    // The log went back, as to a backup. An idle session wouldn't notice that.
                    Ok(Ok(ends)) if ends.end < end => self.tracker.lock().claim = Claim::Open,
                    // Retention moves the start of an idle log.
                    Ok(Ok(ends)) => self.tracker.lock().log_start = ends.log_start,
                    Ok(Err(Halt::Standby)) => self.tracker.lock().claim = Claim::Standby,
                    _ => {}
                }
            }
            if let Some(echo) = echo {
                let _ = timeout(REPEAT, echo.answer()).await;
            }
        }
    }

    /// A report for the receiving cluster. That of a mirror carries the facts to store.
    fn report_part(&self, job: &Job, report: MirrorReport) -> MirrorAppend {
        let facts = self
            .tracker
            .lock()
            .facts(job.delete_retention(), Instant::now());
        MirrorAppend {
            report: Some(report),
            progress: (job.topic.duty != Duty::Watch).then_some(facts),
            ..job.part()
        }
    }

    /// To the mirror's leader, and on the way back to the promoted partition's.
    fn send(
        &self,
        job: &Job,
        report: &MirrorReport,
    ) -> (Option<Pending<MirrorEnds>>, Option<Pending<MirrorEnds>>) {
        let (claim, end) = {
            let progress = self.tracker.lock();
            (progress.claim, progress.end)
        };
        // The primary also learns why this process cannot claim the standby's partition.
        let is_held = claim == Claim::Held;
        if claim == Claim::Standby || !is_held && report.cause != MirrorCause::Forbidden {
            return (None, None);
        }
        let own = job.to.as_ref().ok().filter(|_| is_held).map(|leader| {
            let part = self.report_part(job, report.clone());
            self.engine.to.appender(&leader.address).ask(part)
        });
        let echo = job
            .from
            .as_ref()
            .ok()
            .zip(job.topic.promoted_generation)
            .map(|(leader, generation)| {
                let report = Some(MirrorReport {
                    source_end: is_held.then_some(end),
                    ..report.clone()
                });
                let part = MirrorAppend {
                    topic: job.topic.source,
                    source: job.topic.id,
                    generation,
                    report,
                    ..job.part()
                };
                self.engine.from.appender(&leader.address).ask(part)
            });
        (own, echo)
    }
}

/// A verdict may rest on the answers of two leaders, so it counts when the next session repeats it. Then it stays, because
/// retention at the source removes the evidence.
#[derive(Default)]
struct Stops {
    suspected: Option<Stop>,
    confirmed: Option<Stop>,
}
