//! The logs of one node on a disk with a known speed, and a producer in an open loop.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::Duration;

pub(super) use corelog_barelog::TOPIC;
use corelog_barelog::{append_records, watch_persisted};
use corelog_base::{
    CoreId, GroupId, LeaderEpoch, LogIndex, Monotonic, PartitionIndex, Term, TimestampMs,
};
use corelog_log::{
    DiskUsers, GroupConfig, JournalId, JournalOptions, Log, LogOptions, NoProducerState, WorkKind,
    scan,
};
use corelog_record::{BatchBuilder, Codec};
use corelog_rt::{Runtime, Shared};
use corelog_sim::{DiskProfile, Sim, Simulated};

pub(super) const PARTITIONS: u64 = 16;
pub(super) const BATCH_BYTES: u64 = 16_000;
pub(super) const MB: u64 = 1_000_000;
/// The size of one file of each core's journal together. The journals wrap after three times that.
const JOURNAL_FILES_BYTES: u64 = 128 << 20;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) rt: Runtime,
    pub(super) disk: DiskProfile,
    pub(super) logs: Vec<Log>,
    /// The bytes that consumers have received.
    pub(super) consumed_bytes: Shared<u64>,
    producer: Shared<Producer>,
}

#[derive(Default)]
struct Producer {
    /// The batches that are not durable yet, each with the time at which it was appended.
    in_flight: BTreeMap<GroupId, VecDeque<(LogIndex, Monotonic)>>,
    latencies: Vec<Duration>,
}

/// Runs a scenario on a new node. The partition with the index [`PARTITIONS`] gets no load.
pub(super) fn run<T: 'static>(
    disk: DiskProfile,
    cores: u16,
    scenario: impl AsyncFnOnce(Node) -> T + 'static,
) -> T {
    let file_bytes = JOURNAL_FILES_BYTES / u64::from(cores);
    let journal =
        JournalOptions { file_bytes, prewrite_bytes: file_bytes / 8, ..JournalOptions::default() };
    run_with_journal(disk, cores, journal, scenario)
}

/// Runs a scenario like [`run`], with journals of another size.
pub(super) fn run_with_journal<T: 'static>(
    disk: DiskProfile,
    cores: u16,
    journal: JournalOptions,
    scenario: impl AsyncFnOnce(Node) -> T + 'static,
) -> T {
    let options = corelog_sim::SimOptions { stalls_ppm: 0, ..corelog_sim::SimOptions::default() };
    let sim = Sim::new(1, options);
    let host = sim.add_host();
    host.disk(|simulated| simulated.set_profile(disk));

    let rt = host.runtime(CoreId(0));
    let outcome =
        sim.block_on(
            &host,
            async move { scenario(Node::start(rt, disk, cores, journal).await).await },
        );
    sim.shut_down();
    outcome
}

pub(super) fn group(partition: u64) -> GroupId {
    GroupId(100 + partition)
}

impl Node {
    async fn start(rt: Runtime, disk: DiskProfile, cores: u16, journal: JournalOptions) -> Self {
        let options = LogOptions {
            dir: "/data".into(),
            journal,
            tail_cache_bytes_max: 0,
            ..LogOptions::default()
        };
        let journals = Vec::from_iter((1..=u64::from(cores)).map(JournalId));
        let found = scan(&rt, Path::new("/data"), &[]).await.unwrap();

        let mut node = Self {
            rt,
            disk,
            logs: Vec::new(),
            consumed_bytes: Shared::new(0),
            producer: Shared::new(Producer::default()),
        };
        for (core, share) in (0..).zip(found.split_by_core(&journals, 1, |_| CoreId(0))) {
            let rt = node.rt.host().runtime(CoreId(core));
            let log = Log::open(rt.clone(), options.clone(), share, Box::new(NoProducerState));
            let log = log.await.unwrap();
            rt.spawn(node.clone().commit_what_is_durable(log.clone()));
            node.logs.push(log);
        }

        node.add_partitions(PARTITIONS + 1);

        // Until the first journal files have their zeros.
        node.rt.sleep(Duration::from_secs(2)).await;
        node.set_producers(true);
        node
    }

    /// Creates those of the first `count` partitions that don't exist.
    pub(super) fn add_partitions(&self, count: u64) {
        for partition in (0..count).filter(|at| self.log(*at).last_position(group(*at)).is_none()) {
            let index = PartitionIndex(partition as i32);
            let log = self.log(partition);
            let created = log.create_group(group(partition), TOPIC, index, GroupConfig::default());
            created.unwrap();
        }
    }

    /// Returns whether a batch of `bytes` finds memory.
    pub(super) fn admits(&self, partition: u64, bytes: usize) -> bool {
        self.log(partition).admit(group(partition), bytes as u64).is_ok()
    }

    /// Returns the number of batches that are not durable yet.
    pub(super) fn in_flight_count(&self) -> usize {
        self.producer.with(|producer| producer.in_flight.values().map(VecDeque::len).sum())
    }

    pub(super) fn log(&self, partition: u64) -> &Log {
        &self.logs[partition as usize % self.logs.len()]
    }

    /// Reports to the logs whether producers write steadily, or not at all.
    pub(super) fn set_producers(&self, producers: bool) {
        self.report_appends(if producers { 1_000 } else { 0 });
    }

    /// Reports the node's appends per second to the logs, as the broker does.
    fn report_appends(&self, count: u16) {
        // The second round shows each core what the others have reported.
        for _ in 0..2 {
            for (core, log) in self.logs.iter().enumerate() {
                log.exchange_load(DiskUsers {
                    appends_per_second: if core == 0 { count } else { 0 },
                    ..DiskUsers::default()
                });
            }
        }
    }

    /// Starts a producer of small batches, which runs until the scenario ends.
    pub(super) fn start_light_load(&self, batches_per_second: u16) {
        self.report_appends(batches_per_second);
        let Some(interval) = Duration::from_secs(1).checked_div(batches_per_second.into()) else {
            return;
        };

        let node = self.clone();
        self.rt.spawn(async move {
            loop {
                node.append_value(0, &[0; 20]);
                node.rt.sleep(interval).await;
                node.report_appends(batches_per_second);
            }
        });
    }

    async fn commit_what_is_durable(self, log: Log) {
        let commit = |group, index| {
            log.commit(group, index);
            self.producer.with(|producer| {
                let batches = producer.in_flight.entry(group).or_default();
                while let Some((_, sent)) = batches.pop_front_if(|batch| batch.0 <= index) {
                    producer.latencies.push(self.rt.now().since(sent));
                }
            });
        };
        watch_persisted(log.clone(), commit).await;
    }

    /// Appends one batch of [`BATCH_BYTES`].
    pub(super) fn append(&self, partition: u64) {
        self.append_value(partition, &[0; BATCH_BYTES as usize]);
    }

    /// Appends one record, whose key no other record of the partition has. Its timestamp equals its
    /// offset.
    ///
    /// # Panics
    /// If a producer would have to wait for memory.
    pub(super) fn append_value(&self, partition: u64, value: &[u8]) {
        let log = self.log(partition);
        let group = group(partition);
        let key = log.last_position(group).unwrap().index.0.to_le_bytes();

        log.admit(group, value.len() as u64).unwrap();
        let index = append_records(log, group, Term(1), 1, |offset| {
            let mut batch = BatchBuilder::new(Codec::None);
            batch.stamp(offset, LeaderEpoch(1));
            batch.push(TimestampMs(offset.0), Some(&key), Some(value), &[]).unwrap();
            batch.finish().freeze()
        });

        let sent = (index, self.rt.now());
        self.producer.with(|p| p.in_flight.entry(group).or_default().push_back(sent));
    }

    /// Produces at a share of the disk's rate. Returns the p99, as a multiple of the time that a
    /// batch takes on the idle disk.
    pub(super) async fn produce(&self, bytes: u64, disk_share: f64) -> f64 {
        let transfer = self.disk.transfer_time(BATCH_BYTES);
        let mut due = self.rt.now();
        self.producer.with(|producer| producer.latencies.clear());

        for batch in 0..bytes / BATCH_BYTES {
            self.append(batch % PARTITIONS);
            due = due + transfer.div_f64(disk_share);
            if due > self.rt.now() {
                self.rt.sleep(due.since(self.rt.now())).await;
            }
        }

        let p99 = self.take_p99();
        let flushes = p99.div_duration_f64(self.disk.flush + transfer);
        let cores = self.logs.len();
        println!(
            "flush {:?}, {cores} cores, {disk_share}: p99 {p99:?}, {flushes:.1} flushes",
            self.disk.flush
        );
        flushes
    }

    /// Returns the p99 of the batches that have become durable since the last call.
    pub(super) fn take_p99(&self) -> Duration {
        let mut latencies = self.producer.with(|p| std::mem::take(&mut p.latencies));
        latencies.sort_unstable();
        latencies[latencies.len() * 99 / 100]
    }

    pub(super) fn unsettled_bytes(&self) -> u64 {
        self.logs.iter().map(|log| log.core_stats().unsettled_bytes).sum()
    }

    /// How many bytes a kind of work has done since the last call, by its metric.
    pub(super) fn take_done_bytes(&self, kind: WorkKind) -> u64 {
        let samples = self.logs.iter().map(Log::take_work_samples);
        samples.map(|all| all[kind as usize].done_bytes).sum()
    }
}
