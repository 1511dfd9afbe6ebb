//! The supervisor, which starts and stops the cores step by step from the housekeeping thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use corelog_base::{CoreId, GroupId};
use corelog_data_dir::identity::{RESTORE_HINT, read_member};
use corelog_data_dir::original::OriginalMarks;
use corelog_data_dir::placement::{JournalPlacement, list_journals};
use corelog_data_dir::power_loss::PowerLossMarker;
use corelog_host::machine::Machine;
use corelog_log::{JournalId, RecoveryScan};
use corelog_membership::reclamation;
use corelog_membership::responder::QUIET_PERIOD;
use corelog_metrics_collector::MetricsSample;
use corelog_node_error::{Context, Error};
use corelog_rt::Runtime;

use crate::cores::plan::NodePlan;
use crate::cores::stages::{
    CoreCommand, CoreReport, CoreStats, DirectoryOrigin, RecoveryState, ShutdownStep,
    SupervisorChannels,
};
use crate::disk_space;

/// The capacity per core of the command and report channels. A core has one of each in flight, plus
/// its statistics once per second.
const CHANNEL_CAPACITY: usize = 64;
/// The capacity per core of the sample channel, which is enough for several seconds.
const QUEUED_SAMPLES_MAX: usize = 16;

/// Drives a node's cores through startup and shutdown, and collects their statistics.
pub(crate) struct Supervisor<'a> {
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    /// The command channel of each core.
    command_senders: Vec<flume::Sender<CoreCommand>>,
    reports: flume::Receiver<CoreReport>,
    samples: flume::Receiver<(CoreId, MetricsSample)>,
    plan: Arc<NodePlan>,
    /// The latest statistics of each core. `None` before the core serves.
    stats: Vec<Option<CoreStats>>,
    /// The marker by which the next start detects a power loss. `None` before the logs are opened,
    /// and after a core has failed, because it is then unknown what was flushed.
    power_loss_marker: Option<PowerLossMarker>,
}

impl<'a> Supervisor<'a> {
    /// Starts the threads of the cores, which then wait for commands.
    ///
    /// # Errors
    /// If the runtime can't set up its kernel interfaces.
    pub(crate) fn start(
        rt: &'a Runtime,
        machine: &'a dyn Machine,
        plan: NodePlan,
    ) -> Result<Self, Error> {
        let plan = Arc::new(plan);
        let cores = usize::from(plan.node.cores);
        let (report_sender, reports) = flume::bounded(CHANNEL_CAPACITY * cores);
        let (sample_sender, samples) = flume::bounded(QUEUED_SAMPLES_MAX * cores);

        let mut order_senders = Vec::new();
        let mut core_channels = Vec::new();
        for _ in 0..cores {
            let (command_sender, commands) = flume::bounded(CHANNEL_CAPACITY);
            order_senders.push(command_sender);
            core_channels.push(SupervisorChannels {
                commands,
                reports: report_sender.clone(),
                samples: sample_sender.clone(),
            });
        }

        let shared_plan = Arc::clone(&plan);
        let started = machine.start_cores(Box::new(move |rt, on_start, buckets| {
            let channels = core_channels[usize::from(rt.core().0)].clone();
            Box::pin(crate::cores::stages::run_core(
                rt,
                Arc::clone(&shared_plan),
                channels,
                on_start,
                buckets,
            ))
        }));
        started.context("start the cores")?;

        Ok(Self {
            stats: vec![None; cores],
            power_loss_marker: None,
            rt,
            machine,
            command_senders: order_senders,
            reports,
            samples,
            plan,
        })
    }

    /// Recovers the journals, starts the replicas, and opens the listeners on all cores.
    ///
    /// # Errors
    /// The error of the first step that fails.
    pub(crate) async fn boot(&mut self) -> Result<(), Error> {
        let dir = self.plan.data_dir.clone();
        let (marks, origin) = self.find_origin(&dir).await?;
        let previous = load_placement(self.rt, &dir).await?;
        let mut placement =
            JournalPlacement::for_cores(self.rt, previous.as_ref(), self.plan.node.cores);

        let scan = match &previous {
            Some(previous) => {
                let flushed = JournalPlacement::ensure_durable(self.rt, &dir).await;
                flushed.with_context(|| format!("flush {}", dir.display()))?;
                // Journals left by an interrupted start may occupy the space that this start needs.
                self.retire_journals(&previous.journals).await?;
                self.machine.unshare_journal_blocks(&dir, &previous.journals).await;
                self.scan_journals(previous.journals.clone()).await?
            }
            None => self.scan_without_placement(&dir).await?,
        };
        self.machine.on_scanned(&scan);

        self.open_logs(scan, &placement, marks.is_copy()).await?;
        if previous.as_ref() != Some(&placement) {
            // Commit before any replica votes. Otherwise a crash could lose a vote, which could
            // then be cast twice.
            self.commit_placement(&placement).await?;
        }
        if previous.is_some_and(|previous| previous != placement) {
            self.retire_journals(&placement.journals).await?;
        }
        self.plan.is_recovered.store(true, Ordering::Relaxed);

        self.send_command(0, CoreCommand::CheckStaleness)?;
        self.await_replies(1).await?;
        if self.plan.staleness.is_stale() {
            self.broadcast(|| CoreCommand::LoseState).await?;
        }

        self.broadcast(|| CoreCommand::Start).await?;
        if !placement.is_initialized {
            placement.is_initialized = true;
            self.commit_placement(&placement).await?;
        }
        if self.plan.staleness.is_stale() {
            reclamation::finish_reclaim(self.rt, &dir).await?;
        }

        // The backup of a single node may be from before its cluster grew. A member that dials this
        // node reveals that, which must happen before the node assigns offsets a second time.
        // The old marks stay meanwhile, so that the start after a kill waits too.
        let is_lone_copy =
            matches!(&origin, DirectoryOrigin::Copy { members } if members.len() <= 1);
        if is_lone_copy && self.plan.accepts_remote_peers() {
            self.rt.sleep(QUIET_PERIOD).await;
        }

        self.send_command(0, CoreCommand::ReportOrigin(origin))?;
        self.await_replies(1).await?;
        self.replace_marks(marks, &dir).await;

        self.open_listeners().await
    }

    /// Finds out whether the data directory is a copy. Call it before the node meets its peers: one
    /// that returns with an empty directory must not count as a witness.
    async fn find_origin(&self, dir: &Path) -> Result<(OriginalMarks, DirectoryOrigin), Error> {
        let identify = async |path: &Path| self.machine.file_identity(path).await;
        let marks = OriginalMarks::find(self.rt, dir, identify).await;
        let marks = marks.with_context(|| format!("list {}", dir.display()))?;
        if !marks.is_copy() {
            return Ok((marks, DirectoryOrigin::Original));
        }

        let stored = read_member(self.rt, dir).await?;
        let listed = stored.iter().flat_map(|stored| stored.members());
        let members = listed.map(|member| member.incarnation).collect();
        Ok((marks, DirectoryOrigin::Copy { members }))
    }

    /// Marks the data directory as an original. A failure doesn't end the start, because a node
    /// must start on a full disk.
    async fn replace_marks(&self, marks: OriginalMarks, dir: &Path) {
        let identify = async |path: &Path| self.machine.file_identity(path).await;
        if let Err(error) = marks.replace(self.rt, dir, identify).await {
            tracing::warn!("the next start marks {} as the original: {error}", dir.display());
        }
    }

    /// Makes each core open its client listeners, with channels to those of the other cores.
    async fn open_listeners(&mut self) -> Result<(), Error> {
        let capacity = self.machine.resources().mesh_channel_capacity;
        let ends = corelog_front::build_listener_mesh(self.plan.node.cores, capacity);
        for (core, mesh) in ends.into_iter().enumerate() {
            self.send_command(core, CoreCommand::Serve { mesh })?;
        }
        self.await_replies(self.command_senders.len()).await
    }

    /// Writes the file that assigns journals to cores. Retries while the disk is full.
    async fn commit_placement(&self, placement: &JournalPlacement) -> Result<(), Error> {
        let commit = async || placement.commit(self.rt, &self.plan.data_dir).await;
        let committed = disk_space::retry_write(self.rt, "placement", commit).await;
        let path = self.plan.data_dir.join("placement");
        committed.with_context(|| format!("write {}", path.display()))
    }

    /// Deletes all journals except those in `keep`.
    async fn retire_journals(&mut self, keep: &[JournalId]) -> Result<(), Error> {
        let keep = keep.to_vec();
        self.send_command(0, CoreCommand::RetireJournals { keep })?;
        self.await_replies(1).await
    }

    /// Sends the same command to every core, and waits for all replies.
    async fn broadcast(&mut self, command: impl Fn() -> CoreCommand) -> Result<(), Error> {
        for core in 0..self.command_senders.len() {
            self.send_command(core, command())?;
        }
        self.await_replies(self.command_senders.len()).await
    }

    /// Returns a handle to the plan that stays usable while [`Supervisor::boot`] runs.
    pub(crate) fn plan(&self) -> Arc<NodePlan> {
        Arc::clone(&self.plan)
    }

    /// Makes core 0 read these journals, and returns the result.
    async fn scan_journals(&mut self, journals: Vec<JournalId>) -> Result<RecoveryScan, Error> {
        self.send_command(0, CoreCommand::Scan { journals })?;
        match self.next_reply().await? {
            CoreReport::Scanned(scan) => Ok(*scan),
            _ => Err("core 0 sent an unexpected reply to a scan".into()),
        }
    }

    /// Returns an empty scan for a directory without a placement file. Deletes the journals of an
    /// interrupted first start, and fails if a journal holds partitions.
    async fn scan_without_placement(&mut self, dir: &Path) -> Result<RecoveryScan, Error> {
        let leftovers = list_journals(self.rt, dir).await;
        let leftovers = leftovers.with_context(|| format!("list {}/journal", dir.display()))?;

        if !leftovers.is_empty() {
            let scan = self.scan_journals(leftovers).await?;
            if scan.groups().iter().any(|scanned| scanned.group != GroupId::METADATA) {
                return Err(Error::new(format!(
                    "{}/placement is gone, and the journals hold partitions: {RESTORE_HINT}",
                    dir.display()
                )));
            }
            self.retire_journals(&[]).await?;
        }

        self.scan_journals(Vec::new()).await
    }

    /// Divides the scanned groups among the cores, and makes each core open its log.
    async fn open_logs(
        &mut self,
        scan: RecoveryScan,
        placement: &JournalPlacement,
        is_copy: bool,
    ) -> Result<(), Error> {
        let dir = &self.plan.data_dir;
        let cores = self.plan.node.cores;

        // Without the marker, the next start could not detect a power loss.
        let write_marker =
            async || PowerLossMarker::open(self.rt, &self.machine.boot_id(), dir).await;
        let marker = disk_space::retry_write(self.rt, "boot", write_marker).await;
        let marker = marker.with_context(|| format!("record the boot id in {}", dir.display()))?;
        let recovery = RecoveryState {
            is_scan_incomplete: scan.is_incomplete(),
            has_started_before: placement.is_initialized,
            lost_power: marker.has_unrepaired_loss(),
            has_crashed: marker.was_left_behind(),
            is_copy,
        };
        self.power_loss_marker = Some(marker);

        let shares = scan.split_by_core(&placement.journals, placement.epoch, |group| {
            corelog_cluster::core_of(group.group, cores)
        });
        let endpoints =
            corelog_broker::build_mesh(cores, self.machine.resources().mesh_channel_capacity);
        for ((core, share), mesh) in shares.into_iter().enumerate().zip(endpoints) {
            self.send_command(core, CoreCommand::Open { share: Box::new(share), recovery, mesh })?;
        }

        self.await_replies(self.command_senders.len()).await
    }

    /// Shuts down all cores: transfers leaderships, stops accepting, completes the requests in
    /// flight, then flushes and closes the logs.
    ///
    /// All cores finish a step before any begins the next. Requests and jobs send messages to other
    /// cores, and each message to a core that has ended would cost a whole timeout.
    ///
    /// # Errors
    /// If a core fails. Acknowledged records are safe in any case.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        for step in [
            ShutdownStep::HandOver,
            ShutdownStep::Linger,
            ShutdownStep::DrainListeners,
            ShutdownStep::DrainJobs,
        ] {
            self.broadcast(|| CoreCommand::PrepareStop(step)).await?;
        }

        self.broadcast(|| CoreCommand::Stop).await?;
        self.machine.join_cores();

        if let Some(marker) = self.power_loss_marker.take() {
            marker.mark_clean_shutdown(self.rt).await;
        }
        Ok(())
    }

    /// Waits for the next reply to a command. Statistics that arrive meanwhile are stored for
    /// [`Supervisor::stats`]. While the cores serve, it returns only if one has failed.
    /// Cancel-safe.
    pub(crate) async fn next_reply(&mut self) -> Result<CoreReport, Error> {
        loop {
            match self.reports.recv_async().await {
                Ok(CoreReport::CoreStats(core, stats)) => {
                    if let Some(slot) = self.stats.get_mut(usize::from(core.0)) {
                        *slot = Some(*stats);
                    }
                    self.clear_power_loss_if_repaired();
                }
                Ok(CoreReport::Failed(error)) => {
                    self.power_loss_marker = None;
                    return Err(error);
                }
                Ok(report) => return Ok(report),
                Err(_) => return Err("every core has ended".into()),
            }
        }
    }

    /// Clears the record of a power loss once the leaders have resent all that was lost.
    fn clear_power_loss_if_repaired(&mut self) {
        let is_repaired = |stats: &Option<CoreStats>| {
            let stats = stats.as_ref();
            stats.is_some_and(|stats| stats.broker.recovering_replicas == 0)
        };
        if let Some(marker) = &mut self.power_loss_marker
            && self.stats.iter().all(is_repaired)
        {
            marker.mark_repaired(self.rt);
        }
    }

    /// Returns why `/ready` fails although the cores serve: a split brain, or pending repairs.
    pub(crate) fn unready_reason(&self) -> Option<String> {
        let waiting = self.stats.iter().flatten().filter(|core| core.awaits_repair);
        let replicas: u64 = waiting.map(|core| core.broker.recovering_replicas).sum();
        let repairs = (replicas > 0).then(|| {
            format!("repairing: replicas that still have to get their records back from other nodes: {replicas}")
        });
        self.plan.split_brain.fence_reason().or(repairs)
    }

    /// Returns the receiver of the metric samples that serving cores send.
    pub(crate) fn samples(&self) -> flume::Receiver<(CoreId, MetricsSample)> {
        self.samples.clone()
    }

    /// Returns the latest statistics of each core. `None` before the core serves.
    pub(crate) fn stats(&self) -> &[Option<CoreStats>] {
        &self.stats
    }

    /// Waits for `count` replies, or for the first failure.
    async fn await_replies(&mut self, count: usize) -> Result<(), Error> {
        for _ in 0..count {
            self.next_reply().await?;
        }
        Ok(())
    }

    /// Sends a command to one core without waiting for the reply.
    fn send_command(&self, core: usize, command: CoreCommand) -> Result<(), Error> {
        let sent = self.command_senders[core].send(command);
        sent.map_err(|_| Error::new(format!("core {core} has ended")))
    }
}

/// Reads the file that assigns journals to cores. `None` if it doesn't exist.
async fn load_placement(rt: &Runtime, dir: &Path) -> Result<Option<JournalPlacement>, Error> {
    let path = dir.join("placement");
    JournalPlacement::load(rt, dir)
        .await
        .with_context(|| format!("read {}", path.display()))
        .map_err(|error| error.hint(format!(". It names the journals: {RESTORE_HINT}")))
}
