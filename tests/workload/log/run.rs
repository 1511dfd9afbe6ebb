//! One run of the workload `log`: starts and ends a node several times, and finally checks its
//! entire log.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, Random};
use corelog_history::excuses::Excuse;
use corelog_log::{BulkOptions, JournalOptions, Log, LogOptions, NoProducerState};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_sim::{DiskCallSite, Host, Sim};
use corelog_simkafka::run_on_core;

use super::boot::{BootConfig, boot};
use super::model::LogModel;
use super::reader::{DiskCondition, ReadChecker};
use super::writer::{CoreWriter, group_config};
use crate::BulkCounts;
use crate::placement::{owning_core, random_cache_growth, small_log_options};

/// The statistics of one seed of the workload `log`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogReport {
    /// A hash of the run's events. Two runs of one seed have the same hash.
    pub trace_hash: u64,
    /// How often the log reported entries as persisted.
    pub acknowledged: u64,
    pub kills: u32,
    pub power_losses: u32,
    pub clean_closes: u32,
    /// How often a log was fenced after a disk error.
    pub fenced: u64,
    /// The number of reads that reported corruption.
    pub corrupt_reads: u64,
    pub bulk: BulkCounts,
    /// Whether the run reached the disk operation that its options make fail.
    pub has_injected_failure: bool,
}

/// The additional disk faults of a run of the workload `log`.
#[derive(Clone, Default)]
pub struct LogRunOptions {
    /// Whether the disk ignores flushes, so that a power loss destroys acknowledged entries. The
    /// checker must catch this.
    pub forgets_flushes: bool,
    /// Whether bits of segments flip before the final check. Each read must then be correct, or
    /// report the corruption.
    pub has_bit_rot: bool,
    /// Whether the disk's I/O alignment is drawn again at each start.
    pub changes_alignment: bool,
    /// Whether each core often changes between the journal and writing once, on a disk that is
    /// mostly slow enough for rounds of runs.
    pub changes_ways: bool,
    /// A call site whose disk operation fails once, and the number of the call that fails.
    pub failing_operation: Option<(DiskCallSite, u64)>,
}

/// The time limit of an uninterrupted start, in simulated time.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time within which all entries must be persisted after the writers have stopped.
const PERSIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The simulated time after which a check or a close counts as hanging.
const HANG_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs one seed without a failing call site, and returns how often each call site used the disk.
pub fn disk_call_sites(seed: u64) -> BTreeMap<DiskCallSite, u64> {
    // A run with a failing call site skips some checks. Name a site that doesn't exist, so that
    // this run takes the same steps up to the failure.
    let nowhere = DiskCallSite { operation: "", file: "", line: 0 };
    let run_options =
        LogRunOptions { failing_operation: Some((nowhere, 0)), ..LogRunOptions::default() };

    run_with_call_sites(seed, &run_options).1
}

/// Draws small log options for one start, as if an operator had changed them.
fn random_log_options(random: &mut Random) -> LogOptions {
    let small = small_log_options();
    let cache_growth = random_cache_growth(random);
    let mut pick = |choices: &[u64]| choices[random.below(choices.len() as u64) as usize];

    LogOptions {
        journal: JournalOptions {
            file_bytes: pick(&[1 << 20, 1 << 20, 2 << 20]),
            files_max: pick(&[2, 3, 4]) as u32,
            prewrite_bytes: pick(&[64 << 10, 256 << 10]),
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        cache_growth,
        unsettled_bytes_max: pick(&[256 << 10, 4 << 20]),
        settle_bytes: pick(&[4 << 10, 64 << 10, 64 << 20]),
        bulk: BulkOptions { entry_bytes_min: pick(&[256, 256, u64::MAX]), ..small.bulk },
        ..small
    }
}

/// Draws the configuration for one start.
fn random_boot_config(random: &mut Random) -> BootConfig {
    BootConfig {
        options: random_log_options(random),
        config: group_config(),
        checkpoints: |_| Box::new(NoProducerState),
    }
}

/// Runs one seed of the workload `log`.
///
/// # Panics
/// If the log differs from the model.
pub fn run(seed: u64, run_options: &LogRunOptions) -> LogReport {
    run_with_call_sites(seed, run_options).0
}

/// Runs one seed. Returns its report, and how often each call site used the disk.
fn run_with_call_sites(
    seed: u64,
    run_options: &LogRunOptions,
) -> (LogReport, BTreeMap<DiskCallSite, u64>) {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let driver = sim.add_host();
    let host = sim.add_host();
    host.disk(|disk| {
        disk.faults.ignores_flushes = run_options.forgets_flushes;
        disk.faults.fail_at = run_options.failing_operation;
    });

    let random = sim.fork_random();
    let node = LogRun {
        driver: driver.runtime(CoreId(0)),
        host: host.clone(),
        model: Shared::new(LogModel::default()),
        has_bit_rot: run_options.has_bit_rot,
        changes_alignment: run_options.changes_alignment,
        changes_ways: run_options.changes_ways,
        report: LogReport::default(),
        random,
    };

    let mut report = sim.block_on(&driver, node.run());
    let (has_broken, sites) =
        host.disk(|disk| (disk.has_injected_failure, disk.call_counts.clone()));
    report.has_injected_failure = has_broken;

    sim.shut_down();
    report.trace_hash = sim.trace_hash();
    (report, sites)
}

/// Makes a log change between the journal and writing once, at random times.
async fn change_ways(rt: Runtime, log: Log, mut random: Random) {
    loop {
        log.set_writes_once(random.chance(700));
        rt.sleep(Duration::from_micros(random.below(60_000))).await;
    }
}

/// One run of the workload: the host of the logs, and the model that outlasts its crashes.
struct LogRun {
    /// The runtime that controls the run, on a host that never crashes.
    driver: Runtime,
    /// The host of the logs under test.
    host: Host,
    model: Shared<LogModel>,
    /// Whether bits of segments flip before the final check.
    has_bit_rot: bool,
    /// Whether the disk's I/O alignment is drawn again at each start.
    changes_alignment: bool,
    /// Whether each core often changes between the journal and writing once.
    changes_ways: bool,
    report: LogReport,
    random: Random,
}

impl LogRun {
    /// Runs several rounds under faults. Then starts the node once more, and checks all groups.
    async fn run(mut self) -> LogReport {
        let rounds = 3 + self.random.below(5);
        let mut core_count = 1;
        for _ in 0..rounds {
            if self.random.chance(300) {
                core_count = 1 + self.random.below(3) as u16;
            }
            self.draw_disk_faults();
            self.run_round(core_count).await;
        }

        self.host.disk(|disk| {
            disk.faults.slowness = 1;
            disk.is_failure_disarmed = true;
            disk.faults.fail_at = None;
        });
        self.clear_io_errors();

        let logs = self.start(core_count, None).await.expect("the last start is not disturbed");
        let disk = if self.has_bit_rot { self.corrupt_segments() } else { DiskCondition::Healthy };
        self.check_all(&logs, disk).await;

        self.report.corrupt_reads = self.model.with(|model| model.corrupt_reads);
        self.report.acknowledged = self.model.with(|model| model.acknowledged);
        self.report.fenced = self.model.with(|model| model.fenced_events);
        self.report
    }

    /// Draws the disk's faults for one round. The disk is sometimes slow, and sometimes fails
    /// reads, writes or flushes.
    fn draw_disk_faults(&mut self) {
        let random = &mut self.random;
        let slow_per_mille = if self.changes_ways { 600 } else { 100 };
        let slowness = if random.chance(slow_per_mille) { 1 + random.below(50) as u32 } else { 1 };
        let has_errors = random.chance(100);
        let errors_ppm = [100, 1000, 20_000][random.below(3) as usize];
        let operation = random.below(3);

        self.host.disk(|disk| {
            disk.faults.slowness = slowness;
            if has_errors {
                disk.faults.read_errors_ppm = if operation == 0 { errors_ppm } else { 0 };
                disk.faults.write_errors_ppm = if operation == 1 { errors_ppm } else { 0 };
                disk.faults.flush_errors_ppm = if operation == 2 { errors_ppm } else { 0 };
            }
        });
    }

    /// Turns the disk's random I/O errors off.
    fn clear_io_errors(&mut self) {
        self.host.disk(|disk| {
            disk.faults.read_errors_ppm = 0;
            disk.faults.write_errors_ppm = 0;
            disk.faults.flush_errors_ppm = 0;
        });
    }

    /// Starts the node, lets it work, and ends it by a clean close, a kill or a power loss.
    /// Sometimes the crash comes during the start.
    async fn run_round(&mut self, core_count: u16) {
        let interrupt_after = self.random.chance(250).then(|| {
            let delay_us = self.random.below(30_000);
            Duration::from_micros(delay_us)
        });

        if self.is_disk_faulty() {
            Excuse::FencedByDiskError.count_applied();
            Excuse::FailedByDiskError.count_applied();
        }

        let logs = self.start(core_count, interrupt_after).await;
        if let Some(logs) = &logs {
            if self.random.chance(300) && !self.is_disk_faulty() {
                self.check_all(logs, DiskCondition::Healthy).await;
            }

            self.spawn_writers(logs);
            let work_ms = 1 + self.random.below(400);
            self.driver.sleep(Duration::from_millis(work_ms)).await;

            let bulk = logs.iter().map(|log| BulkCounts::from_stats(&log.core_stats()));
            self.report.bulk = bulk.chain([self.report.bulk]).sum();

            let is_fenced = logs.iter().any(|log| log.core_stats().fenced);
            assert!(
                !is_fenced || self.is_waived_by_disk(Excuse::FencedByDiskError),
                "a log is fenced on a healthy disk"
            );
        }

        if logs.is_some() && !self.is_disk_faulty() && self.random.chance(300) {
            self.wait_until_persisted().await;
        }

        match self.random.below(10) {
            0..=1 if logs.is_some() => {
                self.close_logs(&logs.unwrap_or_default()).await;
            }
            2..=4 => self.kill(),
            _ => self.lose_power(),
        }

        // Reads also fail during a close, so judge them after it, while this round's faults are on.
        let unreadable = self.model.with(|model| std::mem::take(&mut model.unreadable_events));
        assert!(
            unreadable == 0 || self.is_waived_by_disk(Excuse::FailedByDiskError),
            "data is unreadable on a healthy disk"
        );
        self.clear_io_errors();
    }

    /// Stops the writers, and asserts that all entries are reported as persisted without further
    /// writes.
    async fn wait_until_persisted(&self) {
        self.model.with(|model| model.stops_writers = true);

        let deadline = self.driver.now() + PERSIST_TIMEOUT;
        loop {
            let waiting = self.model.with(|model| model.unpersisted_groups());
            if waiting.is_empty() {
                break;
            }

            let is_late = self.driver.now() >= deadline;
            assert!(!is_late, "the log never reports that {waiting:?} are persisted");
            self.driver.sleep(Duration::from_millis(10)).await;
        }

        self.model.with(|model| model.stops_writers = false);
    }

    /// Returns whether a faulty disk explains a failure, and then counts `excuse` as needed.
    fn is_waived_by_disk(&self, excuse: Excuse) -> bool {
        let is_faulty = self.is_disk_faulty();
        if is_faulty {
            excuse.count_needed();
        }
        is_faulty
    }

    /// Returns whether the disk is set up to fail any operation.
    fn is_disk_faulty(&self) -> bool {
        self.host.disk(|disk| {
            let faults = &disk.faults;
            let ppm = faults.read_errors_ppm + faults.write_errors_ppm + faults.flush_errors_ppm;
            ppm > 0 || faults.fail_at.is_some()
        })
    }

    /// Flips one bit in about half of the segments, and returns the disk's new condition.
    fn corrupt_segments(&mut self) -> DiskCondition {
        let random = &mut self.random;
        self.host.disk(|disk| {
            let is_segment =
                |path: &Path| path.extension().is_some_and(|extension| extension == "log");
            for (path, bytes) in disk.files() {
                if is_segment(&path) && bytes > 0 && random.chance(500) {
                    let position = random.below(bytes);
                    let bit = random.below(8);
                    disk.flip_bits(&path, position, 1 << bit);
                }
            }
        });
        DiskCondition::Corrupt
    }

    fn kill(&mut self) {
        self.report.kills += 1;
        self.host.kill();
    }

    fn lose_power(&mut self) {
        self.report.power_losses += 1;
        self.host.power_loss();
        self.model.with(LogModel::record_power_loss);
    }

    /// Recovers and opens one log per core. Returns `None` if `interrupt_after` passes first, or a
    /// disk fault makes the start fail.
    async fn start(
        &mut self,
        core_count: u16,
        interrupt_after: Option<Duration>,
    ) -> Option<Vec<Log>> {
        if self.changes_alignment {
            // 4, 16 or 64 KiB.
            let alignment = 4096 << (2 * self.random.below(3));
            self.host.disk(|disk| disk.alignment = alignment);
        }

        let rt = self.host.runtime(CoreId(0));
        let mut boot_config = random_boot_config(&mut self.random);
        if self.changes_ways {
            // Few batches count as large, so the way decides about most of them.
            boot_config.options.bulk.entry_bytes_min = 256 << (2 * self.random.below(4));
        }
        let booting = boot(rt.clone(), core_count, boot_config, self.model.clone());
        let booted = run_on_core(&rt, booting);

        let time_limit = interrupt_after.unwrap_or(READY_TIMEOUT);
        match timeout(&self.driver, time_limit, booted).await {
            Ok(Some(Ok(logs))) => Some(logs),
            Ok(Some(Err(error))) => {
                assert!(self.is_waived_by_disk(Excuse::FailedByDiskError), "start: {error}");
                None
            }
            Ok(None) => panic!("the boot was dropped"),
            Err(_) => {
                assert!(interrupt_after.is_some(), "the start hangs");
                None
            }
        }
    }

    /// Returns one writer per core.
    fn writers(&self, logs: &[Log]) -> Vec<CoreWriter> {
        let core_count = logs.len() as u16;
        let logs = (0..).map(CoreId).zip(logs);
        let writer = |(core, log): (CoreId, &Log)| CoreWriter {
            rt: self.host.runtime(core),
            log: log.clone(),
            core_count,
            model: self.model.clone(),
        };
        logs.map(writer).collect()
    }

    /// Spawns two tasks per core: one handles the log's events, and the other runs random
    /// operations.
    fn spawn_writers(&mut self, logs: &[Log]) {
        for writer in self.writers(logs) {
            let commit_seed = self.random.next_u64();
            let writer_seed = self.random.next_u64();
            let rt = writer.rt.clone();
            if self.changes_ways {
                let random = Random::new(self.random.next_u64());
                rt.spawn(change_ways(rt.clone(), writer.log.clone(), random));
            }
            rt.spawn(writer.clone().handle_events(Random::new(commit_seed)));
            rt.spawn(writer.run(Random::new(writer_seed)));
        }
    }

    /// Compares every group with the model, each on the core that owns it.
    async fn check_all(&self, logs: &[Log], disk: DiskCondition) {
        let groups: Vec<_> = self.model.with(|model| model.groups.keys().copied().collect());
        for id in groups {
            let core = owning_core(id, logs.len() as u16);
            let log = logs[usize::from(core.0)].clone();
            let reader = ReadChecker::new(log, id, self.model.clone());

            let checking =
                run_on_core(&self.host.runtime(core), async move { reader.check_all(disk).await });
            let checked = timeout(&self.driver, HANG_TIMEOUT, checking).await;
            assert_eq!(checked, Ok(Some(())), "reading {id:?} hangs");
        }
    }

    /// Closes the logs cleanly, sometimes right after a flood of writes. Then kills the process or
    /// cuts the power.
    async fn close_logs(&mut self, logs: &[Log]) {
        if self.random.chance(500) {
            let writers = self.writers(logs);
            writers.iter().for_each(|writer| writer.flood(&mut self.random));
        }

        for (core, log) in (0..).map(CoreId).zip(logs) {
            let closing = log.clone();
            let closed =
                run_on_core(&self.host.runtime(core), async move { closing.close().await });

            match timeout(&self.driver, HANG_TIMEOUT, closed).await {
                Ok(Some(Ok(()))) => {
                    let core_count = logs.len() as u16;
                    self.model.with(|model| model.record_clean_close(core, core_count));
                }
                Ok(Some(Err(error))) => {
                    let is_fenced = log.core_stats().fenced;
                    let is_excused = is_fenced && self.is_waived_by_disk(Excuse::FencedByDiskError);
                    assert!(is_excused, "close: {error}");
                }
                _ => panic!("closing hangs"),
            }
        }

        self.report.clean_closes += 1;
        if self.random.chance(500) {
            self.host.kill()
        } else {
            self.host.power_loss();
            self.model.with(LogModel::record_power_loss);
        }
    }
}
