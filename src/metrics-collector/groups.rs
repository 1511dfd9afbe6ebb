//! Computes the lag of the groups that this node coordinates, in records and in seconds.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use corelog_admin::{ConsumerLag, PartitionLag};
use corelog_base::{Offset, TimestampMs, TopicId};
use corelog_broker::PartitionKey;
use corelog_broker::sample::{GroupPartitionProgress, GroupsSample};
use corelog_cluster::MetadataImage;
use corelog_metrics::{
    ArrivalTimes, ConsumerGroupMetrics, GROUP_NAME_BYTES_MAX, GroupTopicLag, NAMED_ROWS_MAX,
    OTHER_ROW_NAME, Ranking, RankingCandidate, lag_records,
};

use super::sampling::IntervalSample;
use super::unmeasured::{GroupPosition, UnmeasuredRecords};

/// A partition is dropped after this long without a sample of its high watermark, unless a group
/// has an offset in it.
const UNSEEN_SECONDS_MAX: f64 = 600.0;

/// Computes the lag of consumer groups and share groups from sampled offsets and high watermarks.
pub(super) struct GroupLagTracker {
    cores: Vec<CoreGroups>,
    /// The partitions whose high watermarks were sampled recently, or that a group reads.
    partitions: HashMap<PartitionKey, TrackedPartition>,
    /// Selects the groups with the largest lag, which get their own row.
    ranking: Ranking<String>,
    pub(super) unmeasured: UnmeasuredRecords,
}

/// One instant on both clocks that the computation of lag needs.
#[derive(Clone, Copy)]
pub(super) struct SampleTime {
    /// Monotonic seconds since the collector started.
    pub(super) seconds: f64,
    /// Milliseconds since the Unix epoch, to compare with the times of commits.
    pub(super) wall_ms: i64,
}

/// The lags of the groups that one core coordinates.
#[derive(Default)]
struct CoreGroups {
    /// A sample of offsets that waits for the next high watermarks, with its time of arrival.
    pending: Option<(SampleTime, GroupsSample)>,
    /// When the last evaluated sample arrived, in seconds.
    sampled_at: f64,
    /// The lag of each group in the last evaluated sample, by group name.
    lags: HashMap<String, GroupLag>,
    /// The lag per group and partition in the last evaluated sample.
    partition_lags: Arc<[PartitionLag]>,
    /// The earliest time, in seconds, since which a group's members may have read a topic.
    reading_since: HashMap<(Arc<str>, TopicId), f64>,
}

/// A partition's offset range and its history, against which lag is measured.
struct TrackedPartition {
    log_start: Offset,
    /// When the high watermark passed each offset.
    arrivals: ArrivalTimes,
    /// The offset after the last record that is not a transaction marker, if known.
    records_end: Option<Offset>,
    /// When a group last had an offset in this partition, in seconds.
    used_at: f64,
}

/// A group's lag in one partition, or combined over several.
#[derive(Clone, Default)]
struct GroupLag {
    /// The number of members. `None` for a share group.
    members: Option<u32>,
    /// The number of records that the group has not consumed.
    records: u64,
    /// The age of the oldest record that the group has not consumed.
    seconds: f64,
    /// Whether that age is only a lower bound, because the record's arrival was not measured.
    is_age_partial: bool,
    /// Whether a partition's current end is unknown, so that the lag is only a lower bound.
    is_partial: bool,
    /// How long the members have committed nothing although records were waiting.
    uncommitted_seconds: f64,
    last_commit: Option<TimestampMs>,
    /// The largest lag in records, and the partition that has it.
    worst_partition: Option<(u64, PartitionKey)>,
    /// The lag in records and in seconds of each topic that has any. Empty for a single partition.
    by_topic: BTreeMap<TopicId, (u64, f64)>,
}

impl GroupLagTracker {
    pub(super) fn new(cores: usize) -> Self {
        Self {
            cores: (0..cores).map(|_| CoreGroups::default()).collect(),
            partitions: HashMap::new(),
            ranking: Ranking::new(NAMED_ROWS_MAX),
            unmeasured: UnmeasuredRecords::default(),
        }
    }

    /// Stores a core's sample of committed offsets, and the partition ends that came with it.
    pub(super) fn add_sample(&mut self, time: SampleTime, core: usize, sample: GroupsSample) {
        for (key, end) in &sample.remote_high_watermarks {
            let tracked = self.record_high_watermark(time.seconds, *key, *end);
            tracked.log_start = *sample.remote_log_starts.get(key).unwrap_or(&tracked.log_start);
            tracked.records_end = None;
        }

        self.cores[core].pending = Some((time, sample));
    }

    /// Evaluates the pending samples for the interval of `seconds` that ends at `now`. Returns the
    /// top groups with one row for the rest, and then the groups of that rest.
    pub(super) fn aggregate(
        &mut self,
        now: f64,
        seconds: f64,
        cores: &[IntervalSample],
        image: &MetadataImage,
    ) -> (Vec<ConsumerGroupMetrics>, Vec<ConsumerGroupMetrics>) {
        let replicas = cores.iter().flat_map(|core| &core.broker.replicas);
        for replica in replicas.filter(|replica| replica.is_in_sync) {
            let tracked = self.record_high_watermark(now, replica.key, replica.high_watermark);
            tracked.log_start = replica.log_start;
            tracked.records_end = replica.records_end;
        }

        for (index, core) in self.cores.iter_mut().enumerate() {
            core.update_lags(now, index, &mut self.partitions, &mut self.unmeasured);
        }
        self.partitions.retain(|key, tracked| {
            let is_used =
                now - tracked.arrivals.last_observed().max(tracked.used_at) < UNSEEN_SECONDS_MAX;
            is_used && image.topic(key.topic).is_some()
        });

        let mut lags: HashMap<&String, GroupLag> = HashMap::new();
        for (name, lag) in self.cores.iter().flat_map(|core| &core.lags) {
            lags.entry(name).or_default().merge(lag);
        }

        let rows = lags.into_iter().map(|(name, lag)| RankingCandidate {
            key: name.clone(),
            size: lag.records as f64,
            activity: 0.0,
            row: (name.as_str(), lag),
        });
        let (named, rest) = self.ranking.split(seconds, rows);
        let mut others = GroupLag::default();
        rest.iter().for_each(|(_, lag)| others.merge(lag));
        let others = (!rest.is_empty()).then_some((OTHER_ROW_NAME, others));

        let row = |(name, lag): (&str, GroupLag)| lag.to_row(name, image);
        let named = named.into_iter().chain(others).map(row);
        (named.collect(), rest.into_iter().map(row).collect())
    }

    /// Returns each core's latest lags per group and partition.
    pub(super) fn partition_lags(&self) -> Vec<Arc<[PartitionLag]>> {
        self.cores.iter().map(|core| Arc::clone(&core.partition_lags)).collect()
    }

    /// Records that the partition ends at `end` now, and starts to track it if it is new.
    fn record_high_watermark(
        &mut self,
        now: f64,
        key: PartitionKey,
        end: Offset,
    ) -> &mut TrackedPartition {
        let tracked = self.partitions.entry(key).or_insert_with(|| TrackedPartition {
            log_start: Offset(0),
            arrivals: ArrivalTimes::new(now, end.0),
            records_end: None,
            used_at: now,
        });
        tracked.arrivals.observe(now, end.0);
        tracked
    }
}

impl CoreGroups {
    /// Computes the lags from the pending sample, if there is one. `core` is this core's index.
    fn update_lags(
        &mut self,
        now: f64,
        core: usize,
        partitions: &mut HashMap<PartitionKey, TrackedPartition>,
        unmeasured: &mut UnmeasuredRecords,
    ) {
        let Some((time, sample)) = self.pending.take() else {
            return;
        };

        let previous = std::mem::take(&mut self.reading_since);
        let mut lags: HashMap<&str, GroupLag> = HashMap::new();
        let mut by_partition = Vec::new();
        for row in sample.pages.iter().flatten() {
            let mut reading_since = 0.0;
            if row.member_count > Some(0) {
                let reader = (Arc::clone(&row.group), row.topic);
                // New members have started at some time after the previous sample.
                reading_since = previous.get(&reader).copied().unwrap_or(self.sampled_at);
                self.reading_since.insert(reader, reading_since);
            }

            let name = &row.group[..row.group.floor_char_boundary(GROUP_NAME_BYTES_MAX)];
            let sum = lags.entry(name).or_default();
            sum.members = sum.members.max(row.member_count);

            let tracked = partitions.get_mut(&partition_key(row));
            // An end from before this sample only gives a lower bound.
            let current = tracked
                .as_ref()
                .filter(|partition| partition.arrivals.last_observed() >= time.seconds);
            let end = current.map(|partition| Offset(partition.arrivals.high_watermark()));
            let lag = tracked.map(|tracked| {
                let mut lag = tracked.group_lag(now, time.wall_ms, reading_since, row);
                if let Some(offset) = row.offset.filter(|_| lag.is_age_partial) {
                    // Retention may have deleted the record at the committed offset.
                    let (key, offset) = (partition_key(row), offset.max(tracked.log_start));
                    let position = GroupPosition { core, group: &row.group, key, offset };
                    if let Some(timestamp) = unmeasured.observe(now, position) {
                        lag.take_age_from(timestamp, time.wall_ms);
                    }
                }
                lag
            });

            if let Some(lag) = &lag {
                sum.merge(lag);
                sum.add_topic_lag(row.topic, lag.records, lag.seconds);
            }
            sum.is_partial |= end.is_none();

            let lag = end.and(lag.as_ref());
            by_partition.push(PartitionLag {
                group: Arc::clone(&row.group),
                key: partition_key(row),
                committed: row.offset,
                end,
                lag: ConsumerLag {
                    lag_records: lag.map(|lag| lag.records),
                    lag_seconds: lag.map(|lag| lag.seconds.round() as u64),
                    is_age_partial: lag.is_some_and(|lag| lag.is_age_partial),
                },
            });
        }

        unmeasured.finish_sample(core);
        self.partition_lags = by_partition.into();
        let lags = lags.into_iter().map(|(name, lag)| (name.to_owned(), lag));
        self.sampled_at = time.seconds;
        self.lags = lags.collect();
    }
}

fn partition_key(row: &GroupPartitionProgress) -> PartitionKey {
    let topic = row.topic;
    let partition = row.partition;
    PartitionKey { topic, partition }
}

impl TrackedPartition {
    /// Computes one group's lag in this partition, and marks the partition as used. `reading_since`
    /// is when the group's members started to read the topic.
    fn group_lag(
        &mut self,
        now: f64,
        wall_ms: i64,
        reading_since: f64,
        row: &GroupPartitionProgress,
    ) -> GroupLag {
        self.used_at = now;
        let end = self.arrivals.high_watermark();
        let offsets = lag_records(row.offset.map(|offset| offset.0), self.log_start.0..end);
        let first_unread = end - offsets.cast_signed();
        let records = offsets.saturating_sub(row.completed_count);

        // Some clients never commit past the marker that ends a transaction. If the content of the
        // last offset is unknown, assume that it is such a marker.
        let has_unread =
            records > 0 && first_unread < self.records_end.map_or(end - 1, |end| end.0);
        let age = self.arrivals.age_seconds(now, first_unread).filter(|_| has_unread);
        let mut seconds = age.unwrap_or(0.0).max(0.0);
        if row.offset.is_none() {
            // The members may have started at the end, so only later records are known to wait for
            // them.
            seconds = seconds.min(self.arrivals.age_since(now, reading_since).unwrap_or(0.0));
        }

        let since_commit = match (row.member_count, row.committed_at) {
            (None, _) => 0.0,
            (_, Some(time)) => wall_ms.saturating_sub(time.0) as f64 / 1e3,
            (_, None) => seconds,
        };

        GroupLag {
            members: row.member_count,
            records,
            seconds,
            is_age_partial: has_unread
                && row.offset.is_some()
                && self.arrivals.is_before_observations(first_unread),
            is_partial: false,
            uncommitted_seconds: since_commit.min(seconds).min(now - reading_since),
            last_commit: row.committed_at,
            worst_partition: (records > 0).then_some((records, partition_key(row))),
            by_topic: BTreeMap::new(),
        }
    }
}

impl GroupLag {
    /// Raises a lower bound of the age to that of the record's timestamp.
    fn take_age_from(&mut self, timestamp: TimestampMs, wall_ms: i64) {
        self.seconds = self.seconds.max(wall_ms.saturating_sub(timestamp.0) as f64 / 1e3);
        self.is_age_partial = false;
    }

    /// Combines two lags: records are summed, and times take the maximum.
    fn merge(&mut self, other: &Self) {
        self.members = self.members.max(other.members);
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.max(other.seconds);
        self.is_age_partial |= other.is_age_partial;
        self.is_partial |= other.is_partial;
        self.uncommitted_seconds = self.uncommitted_seconds.max(other.uncommitted_seconds);
        self.last_commit = self.last_commit.max(other.last_commit);
        self.worst_partition = self.worst_partition.max(other.worst_partition);

        for (&topic, &(records, seconds)) in &other.by_topic {
            self.add_topic_lag(topic, records, seconds);
        }
    }

    /// Adds to the lag of one topic, but not to the totals.
    fn add_topic_lag(&mut self, topic: TopicId, records: u64, seconds: f64) {
        if records > 0 {
            let sum = self.by_topic.entry(topic).or_default();
            *sum = (sum.0.saturating_add(records), sum.1.max(seconds));
        }
    }

    /// Converts the lag to the metrics row of the group `name`.
    fn to_row(&self, name: &str, image: &MetadataImage) -> ConsumerGroupMetrics {
        let topic = self.worst_partition.and_then(|(_, key)| image.topic(key.topic));
        let topic_lags = self.by_topic.iter().filter_map(|(&id, &(records, seconds))| {
            Some(GroupTopicLag {
                topic: image.topic(id)?.name.clone(),
                records,
                seconds: seconds.round() as u64,
            })
        });

        ConsumerGroupMetrics {
            id: name.to_owned(),
            members: self.members.filter(|_| name != OTHER_ROW_NAME),
            lag_records: self.records,
            lag_seconds: self.seconds.round() as u64,
            is_age_partial: self.is_age_partial,
            is_lag_partial: self.is_partial,
            uncommitted_seconds: self.uncommitted_seconds as u64,
            last_commit_ms: self.last_commit.map(|time| time.0),
            topic: topic.map(|topic| topic.name.clone()),
            trend_records_per_minute: None,
            topic_lags: if self.by_topic.len() > 1 { topic_lags.collect() } else { Vec::new() },
        }
    }
}
