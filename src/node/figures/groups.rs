//! The lag of the groups that this node coordinates: their offsets against the high watermarks, and the records' ages.

use std::collections::HashMap;

use corelog_base::Offset;
use corelog_broker::PartitionKey;
use corelog_broker::sample::{GroupsSample, Progress};
use corelog_cluster::Image;
use corelog_metrics::{Arrivals, GroupFigures, NAMED_MAX, REST, Ranked, Ranking};

use super::sampling::Interval;

/// A longer name is cut, and groups whose names begin alike are then one.
const NAME_BYTES_MAX: usize = 256;
/// A partition whose end nobody has told for so many seconds is forgotten, unless a group has an offset in it.
const UNSEEN_MAX: f64 = 600.0;

pub(super) struct Groups {
    /// By core: the lag of each group at the core's last sample.
    lags: Vec<HashMap<String, Lag>>,
    /// Samples that wait for the next high watermarks, by core.
    waiting: Vec<Option<GroupsSample>>,
    partitions: HashMap<PartitionKey, Watched>,
    ranking: Ranking<String>,
}

struct Watched {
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
    /// With its records.
    worst: Option<(u64, PartitionKey)>,
}

impl Groups {
    pub(super) fn new(cores: usize) -> Self {
        Self {
            lags: vec![HashMap::new(); cores],
            waiting: (0..cores).map(|_| None).collect(),
            partitions: HashMap::new(),
            ranking: Ranking::new(NAMED_MAX),
        }
    }

    pub(super) fn take(&mut self, now: f64, core: usize, sample: GroupsSample) {
        for (key, end) in &sample.ends {
            self.watch(now, *key, *end, None);
        }
        self.waiting[core] = Some(sample);
    }

    pub(super) fn figures(
        &mut self,
        (now, seconds): (f64, f64),
        cores: &[Interval],
        image: &Image,
    ) -> Vec<GroupFigures> {
        let replicas = cores.iter().flat_map(|core| &core.broker.replicas);
        for replica in replicas.filter(|replica| replica.is_in_sync) {
            self.watch(
                now,
                replica.key,
                replica.high_watermark,
                replica.records_end,
            );
        }
        for core in 0..self.waiting.len() {
            if let Some(sample) = self.waiting[core].take() {
                self.lags[core] = self.measure(now, &sample);
            }
        }
        self.partitions.retain(|key, watched| {
            let is_used = now - watched.arrivals.looked().max(watched.wanted) < UNSEEN_MAX;
            is_used && image.topic(key.topic).is_some()
        });
        let mut all: HashMap<&String, Lag> = HashMap::new();
        for (name, lag) in self.lags.iter().flatten() {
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
        let rows = named.into_iter().chain(others);
        rows.map(|(name, lag)| lag.figures(name, image)).collect()
    }

    fn watch(&mut self, now: f64, key: PartitionKey, end: Offset, records_end: Option<Offset>) {
        let watched = self.partitions.entry(key).or_insert_with(|| Watched {
            arrivals: Arrivals::new(now, end.0),
            records_end,
            wanted: now,
        });
        watched.arrivals.look(now, end.0);
        watched.records_end = records_end;
    }

    fn measure(&mut self, now: f64, sample: &GroupsSample) -> HashMap<String, Lag> {
        let mut lags: HashMap<&str, Lag> = HashMap::new();
        for row in sample.pages.iter().flatten() {
            let key = PartitionKey {
                topic: row.topic,
                partition: row.partition,
            };
            let watched = self.partitions.get_mut(&key);
            let lag = watched.map(|watched| watched.lag(now, key, row));
            let name = &row.group[..row.group.floor_char_boundary(NAME_BYTES_MAX)];
            let members = row.members;
            let lag = Lag {
                members,
                ..lag.unwrap_or_default()
            };
            lags.entry(name).or_default().add(&lag);
        }
        let lags = lags.into_iter();
        lags.map(|(name, lag)| (name.to_owned(), lag)).collect()
    }
}

impl Watched {
    fn lag(&mut self, now: f64, key: PartitionKey, row: &Progress) -> Lag {
        self.wanted = now;
        let end = self.arrivals.end();
        let offsets = u64::try_from(end.saturating_sub(row.offset.0)).unwrap_or(0);
        let records = offsets.saturating_sub(row.done);
        // Some clients never commit past the marker that ends a transaction. Where it is not known what the last offset
        // holds, it may be such a marker.
        let waits = records > 0 && row.offset.0 < self.records_end.map_or(end - 1, |end| end.0);
        let age = self.arrivals.age(now, row.offset.0).filter(|_| waits);
        Lag {
            members: None,
            records,
            seconds: age.unwrap_or(0.0).max(0.0),
            worst: (records > 0).then_some((records, key)),
        }
    }
}

impl Lag {
    fn add(&mut self, other: &Self) {
        self.members = self.members.max(other.members);
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.max(other.seconds);
        self.worst = self.worst.max(other.worst);
    }

    fn figures(&self, name: &str, image: &Image) -> GroupFigures {
        let worst = self.worst.map(|(_, key)| key);
        let topic = worst.and_then(|key| image.topic(key.topic));
        GroupFigures {
            name: name.to_owned(),
            members: self.members.filter(|_| name != REST),
            lag_records: self.records,
            lag_seconds: self.seconds,
            worst_topic: topic.map(|topic| topic.name.clone()).unwrap_or_default(),
            worst_partition: worst.map_or(0, |key| key.partition.0),
        }
    }
}
