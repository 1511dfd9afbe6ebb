//! The supervisor: tells the cores what to do and in which order, from the housekeeping thread.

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

/// Orders and reports under way; a core has one of each, and statistics once a second.
const CHANNEL_MAX: usize = 64;
/// Samples under way, of each core: those of several seconds.
const SAMPLES_MAX: usize = 16;

/// The cores of a node that has been started.
pub(crate) struct Supervisor<'a> {
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    order_senders: Vec<flume::Sender<Order>>,
    reports: flume::Receiver<Report>,
    samples: flume::Receiver<(CoreId, Sample)>,
    plan: Arc<Plan>,
    /// The latest of each core; None before it serves.
    stats: Vec<Option<CoreStats>>,
    /// None before the logs are opened, and once a core has failed: then nobody knows what is flushed.
    power: Option<Power>,
}

impl<'a> Supervisor<'a> {
    /// Starts the threads; they wait for orders.
    ///
    /// # Errors
    /// What the runtime says of its kernel interfaces.
    pub(crate) fn start(
        rt: &'a Runtime,
        machine: &'a dyn Machine,
        plan: Plan,
    ) -> Result<Self, Error> {
        let plan = Arc::new(plan);
        let cores = usize::from(plan.node.cores);
        let (report, reports) = flume::bounded(CHANNEL_MAX * cores);
        let (sample, samples) = flume::bounded(SAMPLES_MAX * cores);
        let mut order_senders = Vec::new();
        let mut ends = Vec::new();
        for _ in 0..cores {
            let (order, orders) = flume::bounded(CHANNEL_MAX);
            order_senders.push(order);
            ends.push(Channels {
                orders,
                reports: report.clone(),
                samples: sample.clone(),
            });
        }

        let shared = Arc::clone(&plan);
        let started = machine.start_cores(Box::new(move |rt, on_start| {
            let channels = ends[usize::from(rt.core().0)].clone();
            Box::pin(crate::cores::stages::run(
                rt,
                Arc::clone(&shared),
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

    /// Brings every core from nothing to service.
    ///
    /// # Errors
    /// What failed, and where.
    pub(crate) async fn boot(&mut self) -> Result<(), Error> {
        let dir = self.plan.dir.clone();
        let before = load(self.rt, &dir).await?;
        let mut placement = Placement::for_cores(self.rt, before.as_ref(), self.plan.node.cores);
        let scan = match &before {
            Some(before) => {
                let sure = Placement::make_sure(self.rt, &dir).await;
                sure.with_context(|| format!("flush {}", dir.display()))?;
                // Those of a start that was cut short may have taken the space that this one needs.
                self.retire(&before.journals).await?;
                self.machine.unshare(&dir, &before.journals).await;
                self.scan(before.journals.clone()).await?
            }
            None => self.scan_first(&dir).await?,
        };
        self.machine.on_scanned(&scan);
        self.open(scan, &placement).await?;
        if before.as_ref() != Some(&placement) {
            // Before anything votes: a vote that is forgotten could be given twice.
            self.commit(&placement).await?;
        }
        if before.is_some_and(|before| before != placement) {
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

    async fn commit(&self, placement: &Placement) -> Result<(), Error> {
        let commit = async || placement.commit(self.rt, &self.plan.dir).await;
        let committed = space::repeat(self.rt, "placement", commit).await;
        let path = self.plan.dir.join("placement");
        committed.with_context(|| format!("write {}", path.display()))
    }

    /// Removes all journals but these.
    async fn retire(&mut self, keep: &[JournalId]) -> Result<(), Error> {
        let keep = keep.to_vec();
        self.order(0, Order::Retire { keep })?;
        self.gather(1).await
    }

    /// The same order to every core, and all their answers.
    async fn all(&mut self, order: fn() -> Order) -> Result<(), Error> {
        for core in 0..self.order_senders.len() {
            self.order(core, order())?;
        }
        self.gather(self.order_senders.len()).await
    }

    /// Told while it boots, too.
    pub(crate) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plan)
    }

    async fn scan(&mut self, journals: Vec<JournalId>) -> Result<Scan, Error> {
        self.order(0, Order::Scan { journals })?;
        match self.next().await? {
            Report::Scanned(scan) => Ok(*scan),
            _ => Err("core 0 answered a scan with something else".into()),
        }
    }

    /// Without a placement there may be journals of a first start that was killed, and no more.
    async fn scan_first(&mut self, dir: &Path) -> Result<Scan, Error> {
        let left = journals(self.rt, dir).await;
        let left = left.with_context(|| format!("list {}/journal", dir.display()))?;
        if !left.is_empty() {
            let found = self.scan(left).await?;
            if found.groups().iter().any(|g| g.group != GroupId::METADATA) {
                return Err(Error::new(format!(
                    "{}/placement is gone, and the journals hold partitions: {RESTORE}",
                    dir.display()
                )));
            }
            self.retire(&[]).await?;
        }
        self.scan(Vec::new()).await
    }

    async fn open(&mut self, scan: Scan, placement: &Placement) -> Result<(), Error> {
        let dir = &self.plan.dir;
        let cores = self.plan.node.cores;
        // Without the note, nobody would hear of a loss of power.
        let note = async || Power::under(self.rt, &self.machine.boot_id(), dir).await;
        let power = space::repeat(self.rt, "boot", note).await;
        let power = power.with_context(|| format!("note the boot in {}", dir.display()))?;
        let scanned = Scanned {
            incomplete: scan.is_incomplete(),
            is_known: placement.finished,
            lost_power: power.was_lost(),
        };
        self.power = Some(power);
        let shares = scan.share_out(&placement.journals, placement.epoch, |group| {
            corelog_cluster::core_of(group.group, cores)
        });
        let lanes = corelog_broker::lanes(cores, self.machine.resources().lane_parcels_max);
        for ((core, share), lanes) in shares.into_iter().enumerate().zip(lanes) {
            self.order(
                core,
                Order::Open {
                    share: Box::new(share),
                    scanned,
                    lanes,
                },
            )?;
        }
        self.gather(self.order_senders.len()).await
    }

    /// Drains every core: accepts no more, answers what is in flight, flushes and closes.
    ///
    /// # Errors
    /// What failed. What was acknowledged is safe all the same.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        self.all(|| Order::HandOver).await?;
        self.all(|| Order::Linger).await?;
        for core in 0..self.order_senders.len() {
            self.order(core, Order::Stop)?;
        }
        self.gather(self.order_senders.len()).await?;
        self.machine.join_cores();
        if let Some(power) = self.power.take() {
            power.end(self.rt).await;
        }
        Ok(())
    }

    /// Waits for the next report that is news: statistics are kept for [`Supervisor::stats`].
    /// Cancel-safe. While the cores serve, it returns only if one has failed.
    pub(crate) async fn next(&mut self) -> Result<Report, Error> {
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

    /// After a loss of power: whether the leaders have sent again what was lost.
    fn check_repaired(&mut self) {
        let is_whole = |stats: &Option<CoreStats>| {
            let stats = stats.as_ref();
            stats.is_some_and(|stats| stats.broker.forgetful == 0)
        };
        if let Some(power) = &mut self.power
            && self.stats.iter().all(is_whole)
        {
            power.is_made_up_for(self.rt);
        }
    }

    /// Why `/ready` waits although the cores serve.
    pub(crate) fn unready(&self) -> Option<String> {
        let cores = self.stats.iter().flatten();
        let waiting = cores.filter(|core| core.awaits_repair);
        let replicas: u64 = waiting.map(|core| core.broker.forgetful).sum();
        let repairs = (replicas > 0).then(|| {
            format!("repairing: replicas that still have to get their records back from other nodes: {replicas}")
        });
        self.plan.split_brain.refusal().or(repairs)
    }

    /// What the cores measure while they serve.
    pub(crate) fn samples(&self) -> flume::Receiver<(CoreId, Sample)> {
        self.samples.clone()
    }

    pub(crate) fn stats(&self) -> &[Option<CoreStats>] {
        &self.stats
    }

    async fn gather(&mut self, count: usize) -> Result<(), Error> {
        for _ in 0..count {
            self.next().await?;
        }
        Ok(())
    }

    fn order(&self, core: usize, order: Order) -> Result<(), Error> {
        let sent = self.order_senders[core].send(order);
        sent.map_err(|_| Error::new(format!("core {core} has ended")))
    }
}

async fn load(rt: &Runtime, dir: &Path) -> Result<Option<Placement>, Error> {
    let path = dir.join("placement");
    Placement::load(rt, dir)
        .await
        .with_context(|| format!("read {}", path.display()))
        .map_err(|error| error.hint(format!(". It names the journals: {RESTORE}")))
}
