//! The lag of the groups that this node coordinates: their offsets against the high watermarks, and the records' ages.

use std::collections::HashMap;
use std::sync::Arc;

use corelog_admin::{Backlog, PartitionLag};
use corelog_base::{Offset, TimestampMs, TopicId};
use corelog_broker::PartitionKey;
use corelog_broker::sample::{GroupsSample, Progress};
use corelog_cluster::Image;
use corelog_metrics::{Arrivals, Group, NAMED_MAX, REST, Ranked, Ranking, lag_records};

use super::sampling::Interval;

/// A longer name is cut, and groups whose names begin alike are then one.
const NAME_BYTES_MAX: usize = 256;
/// A partition whose end nobody has told for so many seconds is forgotten, unless a group has an offset in it.
const UNSEEN_MAX: f64 = 600.0;

pub(super) struct Groups {
    cores: Vec<Coordinated>,
    partitions: HashMap<PartitionKey, Watched>,
    ranking: Ranking<String>,
}

/// The groups of one core.
#[derive(Default)]
struct Coordinated {
    /// A sample that waits for the next high watermarks, with its time in seconds and by the wall clock.
    waiting: Option<((f64, i64), GroupsSample)>,
    /// When the last sample came that was measured, and the lags in it.
    sampled: f64,
    lags: HashMap<String, Lag>,
    by_partition: Arc<[PartitionLag]>,
    /// Since when the members of a group read a topic, at most.
    reading: HashMap<(Arc<str>, TopicId), f64>,
}

struct Watched {
    log_start: Offset,
    arrivals: Arrivals,
    /// As [`corelog_broker::sample::ReplicaSample::records_end`].
    records_end: Option<Offset>,
    /// When a group last had an offset here.
    wanted: f64,
}

#[derive(Clone, Copy, Default)]
struct Lag {
    members: Option<u32>,
    records: u64,
    seconds: f64,
    is_partial: bool,
    uncommitted_seconds: f64,
    last_commit: Option<TimestampMs>,
    /// With its records.
    worst: Option<(u64, PartitionKey)>,
}

impl Groups {
    pub(super) fn new(cores: usize) -> Self {
        Self {
            cores: (0..cores).map(|_| Coordinated::default()).collect(),
            partitions: HashMap::new(),
            ranking: Ranking::new(NAMED_MAX),
        }
    }

    pub(super) fn take(&mut self, at: (f64, i64), core: usize, sample: GroupsSample) {
        for (key, end) in &sample.ends {
            let watched = self.watch(at.0, *key, *end);
            watched.log_start = *sample.starts.get(key).unwrap_or(&watched.log_start);
            watched.records_end = None;
        }
        self.cores[core].waiting = Some((at, sample));
    }

    /// The named groups and the others.
    pub(super) fn figures(
        &mut self,
        (now, seconds): (f64, f64),
        cores: &[Interval],
        image: &Image,
    ) -> (Vec<Group>, Vec<Group>) {
        let replicas = cores.iter().flat_map(|core| &core.broker.replicas);
        for replica in replicas.filter(|replica| replica.is_in_sync) {
            let watched = self.watch(now, replica.key, replica.high_watermark);
            (watched.log_start, watched.records_end) = (replica.log_start, replica.records_end);
        }
        for core in &mut self.cores {
            core.measure(now, &mut self.partitions);
        }
        self.partitions.retain(|key, watched| {
            let is_used = now - watched.arrivals.looked().max(watched.wanted) < UNSEEN_MAX;
            is_used && image.topic(key.topic).is_some()
        });
        let mut all: HashMap<&String, Lag> = HashMap::new();
        for (name, lag) in self.cores.iter().flat_map(|core| &core.lags) {
            all.entry(name).or_default().add(lag);
        }
        let rows = all.into_iter().map(|(name, lag)| Ranked {
            key: name.clone(),
            size: lag.records as f64,
            activity: 0.0,
            row: (name.as_str(), lag),
        });
        let (named, rest) = self.ranking.split(seconds, rows);
        let mut others = Lag::default();
        rest.iter().for_each(|(_, lag)| others.add(lag));
        let others = (!rest.is_empty()).then_some((REST, others));
        let row = |(name, lag): (&str, Lag)| lag.figures(name, image);
        let named = named.into_iter().chain(others).map(row);
        (named.collect(), rest.into_iter().map(row).collect())
    }

    pub(super) fn by_partition(&self) -> Vec<Arc<[PartitionLag]>> {
        self.cores
            .iter()
            .map(|core| Arc::clone(&core.by_partition))
            .collect()
    }

    fn watch(&mut self, now: f64, key: PartitionKey, end: Offset) -> &mut Watched {
        let watched = self.partitions.entry(key).or_insert_with(|| Watched {
            log_start: Offset(0),
            arrivals: Arrivals::new(now, end.0),
            records_end: None,
            wanted: now,
        });
        watched.arrivals.look(now, end.0);
        watched
    }
}

impl Coordinated {
    fn measure(&mut self, now: f64, partitions: &mut HashMap<PartitionKey, Watched>) {
        let Some(((at, wall_ms), sample)) = self.waiting.take() else {
            return;
        };
        let before = std::mem::take(&mut self.reading);
        let mut lags: HashMap<&str, Lag> = HashMap::new();
        let mut by_partition = Vec::new();
        for row in sample.pages.iter().flatten() {
            let mut since = 0.0;
            if row.members > Some(0) {
                let reader = (Arc::clone(&row.group), row.topic);
                since = before.get(&reader).copied().unwrap_or(self.sampled);
                self.reading.insert(reader, since);
            }
            let name = &row.group[..row.group.floor_char_boundary(NAME_BYTES_MAX)];
            let sum = lags.entry(name).or_default();
            sum.members = sum.members.max(row.members);
            let watched = partitions.get_mut(&key(row));
            // An end from before this sample only gives a lower bound.
            let current = watched.as_ref().filter(|one| one.arrivals.looked() >= at);
            let end = current.map(|one| Offset(one.arrivals.end()));
            let lag = watched.map(|watched| watched.lag((now, wall_ms), since, row));
            sum.add(&lag.unwrap_or_default());
            sum.is_partial |= end.is_none();
            let lag = end.and(lag);
            by_partition.push(PartitionLag {
                group: Arc::clone(&row.group),
                key: key(row),
                committed: row.offset,
                end,
                lag: Backlog {
                    lag_records: lag.map(|lag| lag.records),
                    lag_seconds: lag.map(|lag| lag.seconds.round() as u64),
                },
            });
        }
        self.by_partition = by_partition.into();
        let lags = lags.into_iter().map(|(name, lag)| (name.to_owned(), lag));
        (self.sampled, self.lags) = (at, lags.collect());
    }
}

fn key(row: &Progress) -> PartitionKey {
    let topic = row.topic;
    let partition = row.partition;
    PartitionKey { topic, partition }
}

impl Watched {
    /// The group's members have read the topic `since` then.
    fn lag(&mut self, (now, wall_ms): (f64, i64), since: f64, row: &Progress) -> Lag {
        self.wanted = now;
        let end = self.arrivals.end();
        let offsets = lag_records(row.offset.map(|at| at.0), self.log_start.0..end);
        let first = end - offsets.cast_signed();
        let records = offsets.saturating_sub(row.done);
        // Some clients never commit past the marker that ends a transaction. Where it is not known what the last offset
        // holds, it may be such a marker.
        let waits = records > 0 && first < self.records_end.map_or(end - 1, |end| end.0);
        let age = self.arrivals.age(now, first).filter(|_| waits);
        let mut seconds = age.unwrap_or(0.0).max(0.0);
        if row.offset.is_none() {
            // The members may have started at the end, so only later records are known to wait for them.
            seconds = seconds.min(self.arrivals.age_since(now, since).unwrap_or(0.0));
        }
        let pause = match (row.members, row.committed_at) {
            (None, _) => 0.0,
            (_, Some(at)) => wall_ms.saturating_sub(at.0) as f64 / 1e3,
            (_, None) => seconds,
        };
        Lag {
            members: row.members,
            records,
            seconds,
            is_partial: false,
            uncommitted_seconds: pause.min(seconds).min(now - since),
            last_commit: row.committed_at,
            worst: (records > 0).then_some((records, key(row))),
        }
    }
}

impl Lag {
    fn add(&mut self, other: &Self) {
        self.members = self.members.max(other.members);
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.max(other.seconds);
        self.is_partial |= other.is_partial;
        self.uncommitted_seconds = self.uncommitted_seconds.max(other.uncommitted_seconds);
        self.last_commit = self.last_commit.max(other.last_commit);
        self.worst = self.worst.max(other.worst);
    }

    fn figures(&self, name: &str, image: &Image) -> Group {
        let topic = self.worst.and_then(|(_, key)| image.topic(key.topic));
        Group {
            id: name.to_owned(),
            members: self.members.filter(|_| name != REST),
            lag_records: self.records,
            lag_seconds: self.seconds.round() as u64,
            is_lag_partial: self.is_partial,
            uncommitted_seconds: self.uncommitted_seconds as u64,
            last_commit_ms: self.last_commit.map(|at| at.0),
            topic: topic.map(|topic| topic.name.clone()),
            trend_records_per_minute: None,
        }
    }
}
