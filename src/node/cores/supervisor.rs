//! The supervisor, which starts and stops the cores step by step from the housekeeping thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use corelog_base::{CoreId, GroupId};
use corelog_log::{JournalId, Scan};
use corelog_rt::Runtime;

use crate::cores::plan::Plan;
use crate::cores::stages::{Channels, CoreStats, Order, Report, Scanned};
use crate::data_dir::identity::RESTORE;
use crate::data_dir::placement::{Placement, journals};
use crate::data_dir::power_loss::Power;
use crate::error::{Context, Error};
use crate::figures::Sample;
use crate::host::machine::Machine;
use crate::membership::reclamation;
use crate::space;

/// The capacity per core of the command and report channels. A core has one of each in flight, plus
/// its statistics once per second.
const CHANNEL_MAX/*>CHANNEL_CAPACITY*/: usize = 64;
/// The capacity per core of the sample channel, which is enough for several seconds.
const SAMPLES_MAX/*>QUEUED_SAMPLES_MAX*/: usize = 16;

/// Drives a node's cores through startup and shutdown, and collects their statistics.
pub(crate) struct Supervisor<'a> {
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    /// The command channel of each core.
    order_senders/*>command_senders*/: Vec<flume::Sender<Order>>,
    reports: flume::Receiver<Report>,
    samples: flume::Receiver<(CoreId, Sample)>,
    plan: Arc<Plan>,
    /// The latest statistics of each core. `None` before the core serves.
    stats: Vec<Option<CoreStats>>,
    /// The marker by which the next start detects a power loss. `None` before the logs are opened,
    /// and after a core has failed, because it is then unknown what was flushed.
    power/*>power_loss_marker*/: Option<Power>,
}

impl<'a> Supervisor<'a> {
    /// Starts the threads of the cores, which then wait for commands.
    ///
    /// # Errors
    /// If the runtime can't set up its kernel interfaces.
    pub(crate) fn start(
        rt: &'a Runtime,
        machine: &'a dyn Machine,
        plan: Plan,
    ) -> Result<Self, Error> {
        let plan = Arc::new(plan);
        let cores = usize::from(plan.node.cores);
        let (report_sender, reports) = flume::bounded(CHANNEL_MAX * cores);
        let (sample_sender, samples) = flume::bounded(SAMPLES_MAX * cores);
        let mut order_senders = Vec::new();
        let mut core_channels = Vec::new();
        for _ in 0..cores {
            let (command_sender, commands) = flume::bounded(CHANNEL_MAX);
            order_senders.push(command_sender);
            core_channels.push(Channels {
                orders: commands,
                reports: report_sender.clone(),
                samples: sample_sender.clone(),
            });
        }

        let shared_plan = Arc::clone(&plan);
        let started = machine.start_cores(Box::new(move |rt, on_start| {
            let channels = core_channels[usize::from(rt.core().0)].clone();
            Box::pin(crate::cores::stages::run(
                rt,
                Arc::clone(&shared_plan),
                channels,
                on_start,
            ))
        }));
        started.context("start the cores")?;
        Ok(Self {
            stats: vec![None; cores],
            power: None,
            rt,
            machine,
            order_senders,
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
        let dir = self.plan.dir.clone();
        let previous = load(self.rt, &dir).await?;
        let mut placement = Placement::for_cores(self.rt, previous.as_ref(), self.plan.node.cores);
        let scan = match &previous {
            Some(previous) => {
                let flushed = Placement::make_sure(self.rt, &dir).await;
                flushed.with_context(|| format!("flush {}", dir.display()))?;
                // Journals left by an interrupted start may occupy the space that this start needs.
                self.retire(&previous.journals).await?;
                self.machine.unshare(&dir, &previous.journals).await;
                self.scan(previous.journals.clone()).await?
            }
            None => self.scan_first(&dir).await?,
        };
        self.machine.on_scanned(&scan);
        self.open(scan, &placement).await?;
        if previous.as_ref() != Some(&placement) {
            // Commit before any replica votes. Otherwise a crash could lose a vote, which could
            // then be cast twice.
            self.commit(&placement).await?;
        }
        if previous.is_some_and(|previous| previous != placement) {
            self.retire(&placement.journals).await?;
        }
        self.plan.recovered.store(true, Ordering::Relaxed);
        self.order(0, Order::Compare)?;
        self.gather(1).await?;
        if self.plan.staleness.is_set() {
            self.all(|| Order::LoseState).await?;
        }
        self.all(|| Order::Start).await?;
        if !placement.finished {
            placement.finished = true;
            self.commit(&placement).await?;
        }
        if self.plan.staleness.is_set() {
            reclamation::finish(self.rt, &dir).await?;
        }
        self.all(|| Order::Serve).await
    }

    /// Writes the file that assigns journals to cores. Retries while the disk is full.
    async fn commit/*>commit_placement*/(&self, placement: &Placement) -> Result<(), Error> {
        let commit = async || placement.commit(self.rt, &self.plan.dir).await;
        let committed = space::repeat(self.rt, "placement", commit).await;
        let path = self.plan.dir.join("placement");
        committed.with_context(|| format!("write {}", path.display()))
    }

    /// Deletes all journals except those in `keep`.
    async fn retire/*>retire_journals*/(&mut self, keep: &[JournalId]) -> Result<(), Error> {
        let keep = keep.to_vec();
        self.order(0, Order::Retire { keep })?;
        self.gather(1).await
    }

    /// Sends the same command to every core, and waits for all replies.
    async fn all/*>broadcast*/(&mut self, command: fn() -> Order) -> Result<(), Error> {
        for core in 0..self.order_senders.len() {
            self.order(core, command())?;
        }
        self.gather(self.order_senders.len()).await
    }

    /// Returns a handle to the plan that stays usable while [`Supervisor::boot`] runs.
    pub(crate) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plan)
    }

    /// Makes core 0 read these journals, and returns the result.
    async fn scan/*>scan_journals*/(&mut self, journals: Vec<JournalId>) -> Result<Scan, Error> {
        self.order(0, Order::Scan { journals })?;
        match self.next().await? {
            Report::Scanned(scan) => Ok(*scan),
            _ => Err("core 0 sent an unexpected reply to a scan".into()),
        }
    }

    /// Returns an empty scan for a directory without a placement file. Deletes the journals of an
    /// interrupted first start, and fails if a journal holds partitions.
    async fn scan_first/*>scan_without_placement*/(&mut self, dir: &Path) -> Result<Scan, Error> {
        let leftovers = journals(self.rt, dir).await;
        let leftovers = leftovers.with_context(|| format!("list {}/journal", dir.display()))?;
        if !leftovers.is_empty() {
            let scan = self.scan(leftovers).await?;
            if scan.groups().iter().any(|scanned| scanned.group != GroupId::METADATA) {
                return Err(Error::new(format!(
                    "{}/placement is gone, and the journals hold partitions: {RESTORE}",
                    dir.display()
                )));
            }
            self.retire(&[]).await?;
        }
        self.scan(Vec::new()).await
    }

    /// Divides the scanned groups among the cores, and makes each core open its log.
    async fn open/*>open_logs*/(&mut self, scan: Scan, placement: &Placement) -> Result<(), Error> {
        let dir = &self.plan.dir;
        let cores = self.plan.node.cores;
        // Without the marker, the next start could not detect a power loss.
        let write_marker = async || Power::under(self.rt, &self.machine.boot_id(), dir).await;
        let marker = space::repeat(self.rt, "boot", write_marker).await;
        let marker = marker.with_context(|| format!("note the boot in {}", dir.display()))?;
        let recovery = Scanned {
            incomplete: scan.is_incomplete(),
            is_known: placement.finished,
            lost_power: marker.was_lost(),
        };
        self.power = Some(marker);
        let shares = scan.share_out(&placement.journals, placement.epoch, |group| {
            corelog_cluster::core_of(group.group, cores)
        });
        let mesh = corelog_broker::lanes(cores, self.machine.resources().lane_parcels_max);
        for ((core, share), mesh) in shares.into_iter().enumerate().zip(mesh) {
            self.order(
                core,
                Order::Open {
                    share: Box::new(share),
                    scanned: recovery,
                    lanes: mesh,
                },
            )?;
        }
        self.gather(self.order_senders.len()).await
    }

    /// Shuts down all cores: transfers leaderships, stops accepting, completes the requests in
    /// flight, then flushes and closes the logs.
    ///
    /// # Errors
    /// If a core fails. Acknowledged records are safe in any case.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        self.all(|| Order::HandOver).await?;
        self.all(|| Order::Linger).await?;
        for core in 0..self.order_senders.len() {
            self.order(core, Order::Stop)?;
        }
        self.gather(self.order_senders.len()).await?;
        self.machine.join_cores();
        if let Some(marker) = self.power.take() {
            marker.end(self.rt).await;
        }
        Ok(())
    }

    /// Waits for the next reply to a command. Statistics that arrive meanwhile are stored for
    /// [`Supervisor::stats`]. While the cores serve, it returns only if one has failed.
    /// Cancel-safe.
    pub(crate) async fn next/*>next_reply*/(&mut self) -> Result<Report, Error> {
        loop {
            match self.reports.recv_async().await {
                Ok(Report::CoreStats(core, stats)) => {
                    if let Some(slot) = self.stats.get_mut(usize::from(core.0)) {
                        *slot = Some(*stats);
                    }
                    self.check_repaired();
                }
                Ok(Report::Failed(error)) => {
                    self.power = None;
                    return Err(error);
                }
                Ok(report) => return Ok(report),
                Err(_) => return Err("every core has ended".into()),
            }
        }
    }

    /// Clears the record of a power loss once the leaders have resent all that was lost.
    fn check_repaired/*>clear_power_loss_if_repaired*/(&mut self) {
        let is_repaired = |stats: &Option<CoreStats>| {
            let stats = stats.as_ref();
            stats.is_some_and(|stats| stats.broker.forgetful == 0)
        };
        if let Some(marker) = &mut self.power
            && self.stats.iter().all(is_repaired)
        {
            marker.is_made_up_for(self.rt);
        }
    }

    /// Returns why `/ready` fails although the cores serve: a split brain, or pending repairs.
    pub(crate) fn unready/*>unready_reason*/(&self) -> Option<String> {
        let cores = self.stats.iter().flatten();
        let waiting = cores.filter(|core| core.awaits_repair);
        let replicas: u64 = waiting.map(|core| core.broker.forgetful).sum();
        let repairs = (replicas > 0).then(|| {
            format!("repairing: replicas that still have to get their records back from other nodes: {replicas}")
        });
        self.plan.split_brain.refusal().or(repairs)
    }

    /// Returns the receiver of the metric samples that serving cores send.
    pub(crate) fn samples(&self) -> flume::Receiver<(CoreId, Sample)> {
        self.samples.clone()
    }

    /// Returns the latest statistics of each core. `None` before the core serves.
    pub(crate) fn stats(&self) -> &[Option<CoreStats>] {
        &self.stats
    }

    /// Waits for `count` replies, or for the first failure.
    async fn gather/*>await_replies*/(&mut self, count: usize) -> Result<(), Error> {
        for _ in 0..count {
            self.next().await?;
        }
        Ok(())
    }

    /// Sends a command to one core without waiting for the reply.
    fn order/*>send_command*/(&self, core: usize, command: Order) -> Result<(), Error> {
        let sent = self.order_senders[core].send(command);
        sent.map_err(|_| Error::new(format!("core {core} has ended")))
    }
}

/// Reads the file that assigns journals to cores. `None` if it doesn't exist.
async fn load/*>load_placement*/(rt: &Runtime, dir: &Path) -> Result<Option<Placement>, Error> {
    let path = dir.join("placement");
    Placement::load(rt, dir)
        .await
        .with_context(|| format!("read {}", path.display()))
        .map_err(|error| error.hint(format!(". It names the journals: {RESTORE}")))
}
