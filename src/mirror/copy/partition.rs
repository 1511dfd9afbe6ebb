//! The task of one partition: one session after another, and reports beside them.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, Role};
use corelog_client::{MirrorAppend, MirrorEnds};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::engine::Engine;
use super::job::{Duty, Job};
use super::link::{Halt, Pending};
use super::progress::{Claim, Tracker};
use super::session;
use crate::rules::{Stop, reported_divergence};

const TICK: Duration = Duration::from_millis(500);
/// The first failure may only mean that a new leader is not ready yet.
const FIRST_RETRY: Duration = Duration::from_millis(50);
/// An unchanged report is repeated after this, and a lasting failure is tried again.
const REPEAT: Duration = Duration::from_secs(2);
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
        () = partition.work() => {}
        () = partition.report() => {}
    }
}

impl Partition {
    /// Ends when the job is taken away.
    async fn work(&self) {
        let (mut jobs, mut stops) = (self.jobs.clone(), Stops::default());
        loop {
            let job = jobs.borrow_and_update().clone();
            tokio::select! {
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
            _ if lasts => REPEAT,
            Halt::Retry(_) if failure_count == 1 => FIRST_RETRY,
            _ => TICK,
        };
        match halt {
            Halt::Standby => self.tracker.lock().claim = Claim::Standby,
            Halt::Retry(why) if lasts && stops.confirmed.is_none() => {
                self.trouble(job, CopyState::Retrying, why)
            }
            // These follow the metadata, which may be a lagging broker's.
            Halt::Stop(stop @ (Stop::Deleted | Stop::Recreated)) => {
                self.trouble(job, CopyState::Stopped, stop.to_string())
            }
            Halt::Stop(stop) if suspected.as_ref() == Some(&stop) => {
                self.trouble(job, CopyState::Stopped, stop.to_string());
                stops.confirmed = Some(stop);
            }
            Halt::Stop(stop) => stops.suspected = Some(stop),
            Halt::Retry(_) => {}
        }
        self.engine.tick(pause).await;
    }

    fn trouble(&self, job: &Job, state: CopyState, why: String) {
        let mut progress = self.tracker.lock();
        match &progress.trouble {
            Some((_, said)) if *said == why => return,
            Some((CopyState::Stranded, _)) if state == CopyState::Retrying => return,
            _ if state == CopyState::Stopped => tracing::error!("{} is stopped: {why}", job.at),
            _ => tracing::warn!("{}: {why}", job.at),
        }
        progress.trouble = Some((state, why));
    }

    async fn session(&self, job: &Job, stop: Option<Stop>) -> Result<Infallible, Halt> {
        let standing = self.claim(job).await?;
        if let Some(stop) = stop.or_else(|| reported_divergence(&standing)) {
            return Err(stop.into());
        }
        if job.topic.duty == Duty::Watch {
            return self.watch(job, &standing).await;
        }
        let from = job.from.clone()?;
        let Some(facts) = job.topic.facts.clone() else {
            return pending().await;
        };
        let delete_retention = facts?.delete_retention;
        session::mirror(
            &self.engine,
            job,
            &self.tracker,
            from,
            &standing,
            delete_retention,
        )
        .await
    }

    /// Reads where the log stands, and becomes its holder.
    async fn claim(&self, job: &Job) -> Result<MirrorStanding, Halt> {
        let (to, address) = (&self.engine.to, job.to.clone()?.address);
        let standing = to.standing(&address, &job.at).answer().await?;
        if standing.generation != job.topic.generation || standing.role == Role::Promoting {
            return Err(Halt::Retry(format!(
                "the partition is changing its role at the {}",
                to.side.name
            )));
        }
        let report = {
            let (mut progress, now) = (self.tracker.lock(), Instant::now());
            if progress.claim != Claim::Held {
                progress.inherit(&standing, now);
            }
            progress.reached(MirrorEnds {
                log_start: standing.log_start,
                end: standing.end,
            });
            Some(progress.report(job.remark(), now))
        };
        let claimed = to.appender(&address).ask(MirrorAppend {
            report,
            ..job.part()
        });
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
                self.trouble(job, CopyState::Stranded, why);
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
        let (mut last, mut sent) = (MirrorReport::default(), Instant::now());
        loop {
            self.engine.tick(TICK).await;
            let now = Instant::now();
            let job = self.jobs.borrow().clone();
            let report = self.tracker.lock().report(job.remark(), now);
            if report == last && now - sent < REPEAT {
                continue;
            }
            let (own, echo) = self.send(&job, &report);
            (last, sent) = (report, now);
            if let Some(own) = own {
                match timeout(REPEAT, own.answer()).await {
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
        if claim != Claim::Held {
            return (None, None);
        }
        let own = job.to.as_ref().ok().map(|leader| {
            let part = MirrorAppend {
                report: Some(report.clone()),
                ..job.part()
            };
            self.engine.to.appender(&leader.address).ask(part)
        });
        let echo = job
            .from
            .as_ref()
            .ok()
            .zip(job.topic.promoted_generation)
            .map(|(leader, generation)| {
                let report = Some(MirrorReport {
                    source_end: Some(end),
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
