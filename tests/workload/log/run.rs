//! The lives of one node, and the last look at its disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, Random};
use corelog_log::{BulkOptions, JournalOptions, Log, NoCheckpoints, Options};
use corelog_rt::{Runtime, Shared, oneshot, timeout};
use corelog_sim::{Host, Sim, Site};

use super::boot::{Kit, boot};
use super::model::Model;
use super::reader::{Disk, Reader};
use super::writer::{Writer, config};
use crate::BulkCounts;
use crate::placement::{owner, small_options};

/// What a seed did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    pub trace_hash: u64,
    pub acknowledged: u64,
    pub kills: u32,
    pub power_losses: u32,
    pub closes: u32,
    /// Logs that stopped because of a disk's error.
    pub fenced: u64,
    /// Reads that named damage.
    pub damaged: u64,
    pub bulk: BulkCounts,
    /// The operation of the setting failed.
    pub has_broken: bool,
}

/// How a run differs from the usual.
#[derive(Clone, Default)]
pub struct Setting {
    /// A disk that forgets flushes: power loss takes what was acknowledged. To be caught.
    pub forgets_flushes: bool,
    /// Bits of segments flip before the last look: each read is right, or names the damage.
    pub rots: bool,
    /// The disk asks for another alignment at each start.
    pub realigns: bool,
    /// An operation that fails once, at its n-th time.
    pub breaks: Option<(Site, u64)>,
}

/// A start that nobody disturbs takes no longer, in simulated time.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// So does what is written, once nobody writes more.
const PERSISTED_WITHIN: Duration = Duration::from_secs(10);

/// How often a seed asks the disk for what, and where in the code. None of it fails.
pub fn sites(seed: u64) -> BTreeMap<Site, u64> {
    // The run is the one in which something fails, up to there: not every look is taken in it.
    let nowhere = Site {
        operation: "",
        file: "",
        line: 0,
    };
    let setting = Setting {
        breaks: Some((nowhere, 0)),
        ..Setting::default()
    };
    run_on(seed, &setting).1
}

/// Each start may have other ones, as an administrator may give it.
fn options(random: &mut Random) -> Options {
    let small = small_options();
    let mut pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
    Options {
        journal: JournalOptions {
            file_bytes: pick(&[1 << 20, 1 << 20, 2 << 20]),
            files_max: pick(&[2, 3, 4]) as u32,
            prewrite_bytes: pick(&[64 << 10, 256 << 10]),
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        unsettled_bytes_max: pick(&[256 << 10, 4 << 20]),
        settle_bytes: pick(&[4 << 10, 64 << 10, 64 << 20]),
        bulk: BulkOptions {
            entry_bytes_min: pick(&[256, 256, u64::MAX]),
            ..small.bulk
        },
        ..small
    }
}

fn kit(random: &mut Random) -> Kit {
    Kit {
        options: options(random),
        config: config(),
        checkpoints: |_| Box::new(NoCheckpoints),
    }
}

/// Runs one seed.
///
/// # Panics
/// If the property does not hold.
pub fn run(seed: u64, setting: &Setting) -> Report {
    run_on(seed, setting).0
}

fn run_on(seed: u64, setting: &Setting) -> (Report, BTreeMap<Site, u64>) {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let driver = sim.add_host();
    let host = sim.add_host();
    host.disk(|disk| {
        disk.faults.forgets_flushes = setting.forgets_flushes;
        disk.faults.breaks = setting.breaks;
    });
    let random = sim.fork_random();
    let node = Node {
        driver: driver.runtime(CoreId(0)),
        host: host.clone(),
        model: Shared::new(Model::default()),
        rots: setting.rots,
        realigns: setting.realigns,
        report: Report::default(),
        random,
    };
    let mut report = sim.block_on(&driver, node.live());
    let (has_broken, sites) = host.disk(|disk| (disk.has_broken, disk.sites.clone()));
    report.has_broken = has_broken;
    sim.shut_down();
    report.trace_hash = sim.trace_hash();
    (report, sites)
}

struct Node {
    driver: Runtime,
    host: Host,
    model: Shared<Model>,
    rots: bool,
    realigns: bool,
    report: Report,
    random: Random,
}

impl Node {
    async fn live(mut self) -> Report {
        let rounds = 3 + self.random.below(5);
        let mut cores = 1;
        for _ in 0..rounds {
            if self.random.chance(300) {
                cores = 1 + self.random.below(3) as u16;
            }
            self.set_faults();
            self.round(cores).await;
        }
        self.host.disk(|disk| {
            disk.faults.slowness = 1;
            disk.is_past_breaking = true;
            disk.faults.breaks = None;
        });
        self.clear_faults();
        let logs = self
            .start(cores, None)
            .await
            .expect("the last start is not disturbed");
        let disk = if self.rots { self.rot() } else { Disk::Sound };
        self.check_all(&logs, disk).await;
        self.report.damaged = self.model.with(|model| model.damaged);
        self.report.acknowledged = self.model.with(|model| model.acknowledged);
        self.report.fenced = self.model.with(|model| model.fenced);
        self.report
    }

    /// Some lives have a slow disk, some one that fails, some one that is nearly full.
    fn set_faults(&mut self) {
        let random = &mut self.random;
        let slowness = if random.chance(100) {
            1 + random.below(50) as u32
        } else {
            1
        };
        let failing = random.chance(100);
        let ppm = [100, 1000, 20_000][random.below(3) as usize];
        let which = random.below(3);
        self.host.disk(|disk| {
            disk.faults.slowness = slowness;
            if failing {
                disk.faults.read_errors_ppm = if which == 0 { ppm } else { 0 };
                disk.faults.write_errors_ppm = if which == 1 { ppm } else { 0 };
                disk.faults.flush_errors_ppm = if which == 2 { ppm } else { 0 };
            }
        });
    }

    fn clear_faults(&mut self) {
        self.host.disk(|disk| {
            disk.faults.read_errors_ppm = 0;
            disk.faults.write_errors_ppm = 0;
            disk.faults.flush_errors_ppm = 0;
        });
    }

    /// One life of the node: it starts, works, and ends in one of several ways.
    async fn round(&mut self, cores: u16) {
        let cut_short = self.random.chance(250).then(|| {
            let us = self.random.below(30_000);
            Duration::from_micros(us)
        });
        let logs = self.start(cores, cut_short).await;
        if let Some(logs) = &logs {
            if self.random.chance(300) && !self.is_faulty() {
                self.check_all(logs, Disk::Sound).await;
            }
            self.work(logs);
            let ms = 1 + self.random.below(400);
            self.driver.sleep(Duration::from_millis(ms)).await;
            let bulk = logs.iter().map(|log| BulkCounts::of(&log.core_stats()));
            self.report.bulk = bulk.chain([self.report.bulk]).sum();
            let is_fenced = logs.iter().any(|log| log.core_stats().fenced);
            assert!(
                !is_fenced || self.is_faulty(),
                "a sound disk fences nothing"
            );
            let unreadable = self.model.with(|m| std::mem::take(&mut m.unreadable));
            assert!(
                unreadable == 0 || self.is_faulty(),
                "a sound disk gives all"
            );
        }
        if logs.is_some() && !self.is_faulty() && self.random.chance(300) {
            self.rest().await;
        }
        self.clear_faults();
        match self.random.below(10) {
            0..=1 if logs.is_some() => {
                self.close(&logs.unwrap_or_default()).await;
            }
            2..=4 => self.kill(),
            _ => self.lose_power(),
        }
    }

    /// Nobody needs others to go on writing to hear that something is persisted.
    async fn rest(&self) {
        self.model.with(|model| model.rests = true);
        let deadline = self.driver.now() + PERSISTED_WITHIN;
        loop {
            let waiting = self.model.with(|model| model.waiting());
            if waiting.is_empty() {
                break;
            }
            let is_late = self.driver.now() >= deadline;
            assert!(!is_late, "nobody says that {waiting:?} are persisted");
            self.driver.sleep(Duration::from_millis(10)).await;
        }
        self.model.with(|model| model.rests = false);
    }

    fn is_faulty(&self) -> bool {
        self.host.disk(|disk| {
            let faults = &disk.faults;
            let ppm = faults.read_errors_ppm + faults.write_errors_ppm + faults.flush_errors_ppm;
            ppm > 0 || faults.breaks.is_some()
        })
    }

    /// Flips one bit in about half of the segments.
    fn rot(&mut self) -> Disk {
        let random = &mut self.random;
        self.host.disk(|disk| {
            let is_segment = |path: &Path| path.extension().is_some_and(|e| e == "log");
            for (path, bytes) in disk.files() {
                if is_segment(&path) && bytes > 0 && random.chance(500) {
                    let position = random.below(bytes);
                    let bit = random.below(8);
                    disk.flip(&path, position, 1 << bit);
                }
            }
        });
        Disk::Rotten
    }

    fn kill(&mut self) {
        self.report.kills += 1;
        self.host.kill();
    }

    fn lose_power(&mut self) {
        self.report.power_losses += 1;
        self.host.power_loss();
        self.model.with(Model::lost_power);
    }

    /// None if the node was cut short, or could not start for the disk's faults.
    async fn start(&mut self, cores: u16, cut_short: Option<Duration>) -> Option<Vec<Log>> {
        if self.realigns {
            let alignment = 4096 << (2 * self.random.below(3));
            self.host.disk(|disk| disk.alignment = alignment);
        }
        let rt = self.host.runtime(CoreId(0));
        let (tx, rx) = oneshot();
        let kit = kit(&mut self.random);
        let booting = boot(rt.clone(), cores, kit, self.model.clone());
        rt.spawn(async move {
            // The driver may have given up.
            let _ = tx.send(booting.await);
        });
        let limit = cut_short.unwrap_or(READY_WITHIN);
        match timeout(&self.driver, limit, rx).await {
            Ok(Some(Ok(logs))) => Some(logs),
            Ok(Some(Err(error))) => {
                assert!(self.is_faulty(), "start: {error}");
                None
            }
            Ok(None) => panic!("the boot was dropped"),
            Err(_) => {
                assert!(cut_short.is_some(), "the start hangs");
                None
            }
        }
    }

    /// One for each core.
    fn writers(&self, logs: &[Log]) -> Vec<Writer> {
        let cores = logs.len() as u16;
        let logs = (0..).map(CoreId).zip(logs);
        let writer = |(core, log): (CoreId, &Log)| Writer {
            rt: self.host.runtime(core),
            log: log.clone(),
            cores,
            model: self.model.clone(),
        };
        logs.map(writer).collect()
    }

    fn work(&mut self, logs: &[Log]) {
        for writer in self.writers(logs) {
            let one = self.random.next_u64();
            let two = self.random.next_u64();
            let rt = writer.rt.clone();
            rt.spawn(writer.clone().pump(Random::new(one)));
            rt.spawn(writer.work(Random::new(two)));
        }
    }

    /// On each group's own core.
    async fn check_all(&self, logs: &[Log], disk: Disk) {
        let groups: Vec<_> = self
            .model
            .with(|model| model.groups.keys().copied().collect());
        for id in groups {
            let core = owner(id, logs.len() as u16);
            let log = logs[usize::from(core.0)].clone();
            let reader = Reader::new(log, id, self.model.clone());
            let (tx, rx) = oneshot();
            self.host.runtime(core).spawn(async move {
                reader.check_all(disk).await;
                // The driver waits for it.
                let _ = tx.send(());
            });
            let checked = timeout(&self.driver, Duration::from_secs(600), rx).await;
            assert_eq!(checked, Ok(Some(())), "reading {id:?} hangs");
        }
    }

    /// In order; then the process ends, and sometimes the power.
    async fn close(&mut self, logs: &[Log]) {
        if self.random.chance(500) {
            let writers = self.writers(logs);
            writers.iter().for_each(|w| w.flood(&mut self.random));
        }
        for (core, log) in (0..).map(CoreId).zip(logs) {
            let (tx, rx) = oneshot();
            let closing = log.clone();
            self.host.runtime(core).spawn(async move {
                // The driver waits for it.
                let _ = tx.send(closing.close().await);
            });
            let closed = timeout(&self.driver, Duration::from_secs(600), rx).await;
            match closed {
                Ok(Some(Ok(()))) => {
                    let cores = logs.len() as u16;
                    self.model.with(|model| model.closed(core, cores));
                }
                Ok(Some(Err(error))) => assert!(log.core_stats().fenced, "close: {error}"),
                _ => panic!("closing hangs"),
            }
        }
        self.report.closes += 1;
        if self.random.chance(500) {
            self.host.kill()
        } else {
            self.host.power_loss();
            self.model.with(Model::lost_power);
        }
    }
}
