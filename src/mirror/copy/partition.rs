//! The task of one partition, which runs one session after another and concurrently sends reports.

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

/// The interval of changed reports, and the usual pause between two sessions.
const TICK: Duration = Duration::from_millis(500);
/// The pause after a first failure, which may only mean that a new leader is not ready yet.
const FIRST_RETRY/*>FIRST_RETRY_DELAY*/: Duration = Duration::from_millis(50);
/// The interval at which an unchanged report is repeated, and a persistent failure is retried.
const REPEAT/*>REPEAT_INTERVAL*/: Duration = Duration::from_secs(2);
/// The pause between retries of a batch that is too large. Each retry fetches that batch again.
const LARGE_BATCH_REPEAT/*>LARGE_BATCH_RETRY_DELAY*/: Duration = Duration::from_secs(10);
/// The number of consecutive failed sessions that are not reported. An election or a new role
/// routinely ends a few.
const QUIET_FAILURES_MAX: u32 = 4;

/// The task that mirrors one partition, and reports on it.
struct Partition/*>PartitionTask*/ {
    engine: Arc<Engine>,
    /// The partition's current job. The channel closes when the task is to end.
    jobs: watch::Receiver<Job>,
    tracker: Tracker,
}

/// Runs a partition's sessions and reports, until the sender of `jobs` is dropped.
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
    /// Runs one session after another, and restarts when the job changes. Ends when the job is
    /// withdrawn.
    async fn work/*>run_sessions*/(&self) {
        let mut jobs = self.jobs.clone();
        let mut stops = Stops::default();
        loop {
            let job = jobs.borrow_and_update().clone();
            if let Some(Ok(settings)) = &job.topic.facts {
                let value = settings.compaction.delete_retention;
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

    /// Runs one session until it fails, records the failure, and pauses.
    async fn attempt(&self, job: &Job, stops: &mut Stops) {
        let Err(error) = self.session(job, stops.confirmed.clone()).await;
        let failure_count = {
            let mut progress = self.tracker.lock();
            progress.failure_count = progress.failure_count.saturating_add(1);
            progress.failure_count
        };
        let is_persistent = failure_count > QUIET_FAILURES_MAX;
        // A success since the last failure clears the suspicion.
        let suspected = stops.suspected.take().filter(|_| failure_count > 1);
        let pause = match error {
            Halt::Stop(Stop::BatchTooLarge { .. }) if is_persistent => LARGE_BATCH_REPEAT,
            _ if is_persistent => REPEAT,
            Halt::Retry(_) if failure_count == 1 => FIRST_RETRY,
            _ => TICK,
        };
        let retrying = |cause, message: String| Trouble::new(CopyState::Retrying, cause, message);
        let stopped = |stop: &Stop| {
            Trouble::new(
                CopyState::Stopped,
                stop.cause(),
                stop.describe(job.sender()),
            )
        };
        match error {
            Halt::Standby => self.tracker.lock().claim = Claim::Standby,
            Halt::Retry(_) | Halt::Forbidden(_) if !is_persistent || stops.confirmed.is_some() => {}
            Halt::Retry(message) => self.trouble(job, retrying(MirrorCause::Other, message)),
            Halt::Forbidden(message) => self.trouble(job, retrying(MirrorCause::Forbidden, message)),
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

    /// Sets the problem that reports show, and logs it if it is new. A retry never hides stranded
    /// offsets.
    fn trouble/*>report_problem*/(&self, job: &Job, problem: Trouble) {
        let mut progress = self.tracker.lock();
        match &progress.trouble {
            Some(current) if *current == problem => return,
            Some(current)
                if current.state == CopyState::Stranded && problem.state == CopyState::Retrying =>
            {
                return;
            }
            _ => progress.trouble = Some(problem),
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

    /// Claims the partition, and mirrors or watches it until an error occurs. `stop` is a confirmed
    /// stop, which ends the session right after the claim.
    async fn session/*>run_session*/(&self, job: &Job, stop: Option<Stop>) -> Result<Infallible, Halt> {
        let status = self.claim(job).await?;
        let reported = reported_stop(&status).filter(|_| job.topic.duty != Duty::Watch);
        if let Some(stop) = stop.or(reported) {
            return Err(stop.into());
        }
        if job.from == Err(Stop::Deleted.into()) {
            self.engine.from.confirm_absence(&job.at).answer().await?;
        }
        if job.topic.duty == Duty::Watch {
            return self.watch(job, &status).await;
        }
        let sender_leader = job.from.clone()?;
        // The job changes once the settings were read, which cancels this session.
        let Some(settings) = job.topic.facts.clone() else {
            return pending().await;
        };
        let compaction = settings?.compaction;
        session::mirror(
            &self.engine,
            job,
            &self.tracker,
            sender_leader,
            &status,
            compaction,
        )
        .await
    }

    /// Reads the mirror's status, and becomes the partition's holder by sending a report.
    async fn claim(&self, job: &Job) -> Result<MirrorStanding, Halt> {
        let receiver = &self.engine.to;
        let address = job.to.clone()?.address;
        let requested_at = Instant::now();
        let status = receiver.standing(&address, &job.at).answer().await?;
        if status.generation != job.topic.generation || status.role == Role::Promoting {
            return Err(Halt::Retry(format!(
                "the partition is changing its role at the {}",
                receiver.side.name
            )));
        }
        let report = {
            let mut progress = self.tracker.lock();
            progress.resume(&status, requested_at);
            progress.report(job.remark(), Instant::now())
        };
        let claimed = receiver.appender(&address).ask(self.report_part(job, report));
        claimed.answer().await?;
        self.tracker.lock().claim = Claim::Held;
        Ok(status)
    }

    /// Periodically checks for records that the source has accepted since the promotion.
    async fn watch/*>watch_for_stranded*/(&self, job: &Job, status: &MirrorStanding) -> Result<Infallible, Halt> {
        let promotion_offset = status.promotion_offset.unwrap_or_default();
        self.tracker.lock().reached(MirrorEnds {
            log_start: status.log_start,
            end: promotion_offset,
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
                Err(Halt::Stop(_)) => promotion_offset,
                Err(error) => return Err(error.clone()),
            };
            self.tracker.lock().saw(end.max(promotion_offset), Instant::now());
            if end > promotion_offset {
                let message = format!(
                    "offsets {promotion_offset} to {} are only at the source. Move its producers, and save these records with `corelog consume`",
                    end.plus(-1)
                );
                self.trouble(
                    job,
                    Trouble::new(CopyState::Stranded, MirrorCause::Other, message),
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

    /// Sends reports, even while the session is blocked. A failed report is not retried, because
    /// the next one replaces it.
    async fn report/*>report_periodically*/(&self) {
        let mut last = MirrorReport::default();
        let mut sent_at = Instant::now();
        loop {
            self.engine.tick(TICK).await;
            let now = Instant::now();
            let job = self.jobs.borrow().clone();
            let report = self.tracker.lock().report(job.remark(), now);
            if report == last && now - sent_at < REPEAT {
                continue;
            }
            let end = self.tracker.lock().end;
            let (to_mirror, to_primary) = self.send(&job, &report);
            last = report;
            sent_at = now;
            if let Some(to_mirror) = to_mirror {
                match timeout(REPEAT, to_mirror.answer()).await {
                    // The log has shrunk, as after a restore. An idle session wouldn't notice that.
                    Ok(Ok(ends)) if ends.end < end => self.tracker.lock().claim = Claim::Open,
                    // Retention moves the start of an idle log.
                    Ok(Ok(ends)) => self.tracker.lock().log_start = ends.log_start,
                    Ok(Err(Halt::Standby)) => self.tracker.lock().claim = Claim::Standby,
                    _ => {}
                }
            }
            if let Some(to_primary) = to_primary {
                let _ = timeout(REPEAT, to_primary.answer()).await;
            }
        }
    }

    /// Builds the report for the receiving cluster. For a mirror, it includes the progress that the
    /// leader stores.
    fn report_part(&self, job: &Job, report: MirrorReport) -> MirrorAppend {
        let progress = self
            .tracker
            .lock()
            .facts(job.delete_retention(), Instant::now());
        MirrorAppend {
            report: Some(report),
            progress: (job.topic.duty != Duty::Watch).then_some(progress),
            ..job.part()
        }
    }

    /// Sends a report to the mirror's leader and, in reverse mirroring, to the promoted partition's
    /// leader. Returns the pending responses in this order.
    fn send/*>send_report*/(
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
        let to_mirror = job.to.as_ref().ok().filter(|_| is_held).map(|leader| {
            let part = self.report_part(job, report.clone());
            self.engine.to.appender(&leader.address).ask(part)
        });
        let to_primary = job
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
        (to_mirror, to_primary)
    }
}

/// Confirms a permanent stop of a partition. A stop may be based on the responses of two different
/// leaders, so it counts only when the next session repeats it. Then it stays, because retention at
/// the source removes the evidence.
#[derive(Default)]
struct Stops/*>StopConfirmation*/ {
    /// The stop that the last session found.
    suspected: Option<Stop>,
    /// The stop that two consecutive sessions found.
    confirmed: Option<Stop>,
}
