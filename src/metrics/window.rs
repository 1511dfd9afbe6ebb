//! Aggregates a node's last few intervals. A single second is too noisy to display or to base a
//! hint on.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::recent::{
    BusiestTopic, ClientRates, CoreUtilization, LatencyPercentiles, PartitionSkew,
    ProducePhaseLatencies, RecentMetrics, TopicLoad, select_slowest,
};
use crate::{
    ClientTraffic, IntervalMetrics, LatencyHistogram, LimitedClient, OTHER_ROW_NAME, RequestPhase,
    SlowProduce, TopicMetrics,
};

/// The number of intervals in the window. Each is about a second long.
const INTERVALS_MAX: usize = 10;
/// The number of intervals in which a quota must have delayed a client. Fewer are a burst.
const THROTTLED_INTERVALS_MIN: usize = INTERVALS_MAX / 2;
/// The number of intervals in which the disk must have been saturated to count as the limit.
const SATURATED_INTERVALS_MIN: usize = 8;
/// The bytes of entries below which the journal's padding would dominate the bytes written per
/// byte.
const ENTRY_BYTES_MIN: u64 = 1 << 20;
/// The age from which a flush in progress counts as the flush latency, because it may never
/// complete.
const STALLED_FLUSH_SECONDS: f64 = 2.0;
/// The number of a topic's replicas that a node needs to measure skew. Among fewer replicas, one
/// may well get most of the writes.
const COMPARED_REPLICAS_MIN: u32 = 3;
/// The lower bound of the window's length, which avoids a division by zero.
const WINDOW_SECONDS_MIN: f64 = 0.001;

/// A sliding window over the metrics of the last intervals, oldest first.
#[derive(Default)]
pub(crate) struct MetricsWindow(VecDeque<Arc<IntervalMetrics>>);

impl MetricsWindow {
    /// Adds the next interval, and returns the aggregated metrics. Rates and latencies cover the
    /// window; all other values come from `latest`.
    pub(crate) fn add(&mut self, mut latest: IntervalMetrics) -> RecentMetrics {
        let mut groups = std::mem::take(&mut latest.other_groups);
        groups.extend(latest.groups.iter().filter(|g| g.id != OTHER_ROW_NAME).cloned());

        let latest = &Arc::new(latest);
        if self.0.len() == INTERVALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Arc::clone(latest));

        let flushes = merge_histograms(self.0.iter().map(|interval| &interval.flushes));
        let (first, last) = (self.0[0].disk_writes, latest.disk_writes);
        let entry_bytes = last.entry_bytes - first.entry_bytes;
        let journal_bytes = last.journal_bytes - first.journal_bytes;
        let p99_us = |phase| self.produce_latency(phase).p99_us;
        RecentMetrics {
            cores: latest.cores.iter().map(|c| self.core_utilization(c.core)).collect(),
            in_bytes_per_second: self
                .per_second(self.0.iter().map(|f| f.total_traffic().in_bytes).sum()),
            in_records_per_second: self
                .per_second(self.0.iter().map(|f| f.total_traffic().in_records).sum()),
            out_bytes_per_second: self
                .per_second(self.0.iter().map(|f| f.total_traffic().out_bytes).sum()),
            produce: self.produce_latency(RequestPhase::Total),
            phases: ProducePhaseLatencies {
                queue_us: p99_us(RequestPhase::Queue),
                hop_us: p99_us(RequestPhase::Hop),
                flush_us: p99_us(RequestPhase::Flush),
                replication_us: p99_us(RequestPhase::Replication),
                send_us: p99_us(RequestPhase::Send),
            },
            slowest_produces: select_slowest(self.0.iter().filter_map(|f| {
                Some(SlowProduce { node: f.node, at_ms: f.end_ms, ..f.slowest_produce? })
            })),
            flush: flush_latency(&flushes, latest.flush_running_seconds),
            flush_mean_us: to_micros(flushes.mean_seconds()),
            usual_flush_us: None,
            written_percent: (entry_bytes >= ENTRY_BYTES_MIN)
                .then(|| 100 + 100 * journal_bytes / entry_bytes),
            disk_limit_bytes_per_second: self
                .is_disk_saturated()
                .then(|| self.growth_per_second(entry_bytes)),
            disk: latest.disk,
            topics: self.topic_loads(latest),
            groups,
            clients: self.client_rates(),
            limited_clients: LimitedClient::merge_frequent(
                self.0.iter().flat_map(|interval| &interval.limited_clients),
                THROTTLED_INTERVALS_MIN,
            ),
            mirrors: latest.mirrors.clone(),
            tiered_topics: latest.tier.topics.clone(),
        }
    }

    /// Returns the interval that was added last. Panics if the window is empty.
    pub(crate) fn latest_mut(&mut self) -> &mut Arc<IntervalMetrics> {
        self.0.back_mut().expect("an interval was added")
    }

    /// Returns whether writes have queued at the disk in most intervals of a full window.
    fn is_disk_saturated(&self) -> bool {
        let saturated = self.0.iter().filter(|interval| interval.disk_writes.is_saturated);
        saturated.count() >= SATURATED_INTERVALS_MIN
    }

    /// Converts the growth of a total since the end of the first interval to a rate per second.
    fn growth_per_second(&self, bytes: u64) -> u64 {
        let seconds = self.duration_seconds() - self.0[0].seconds;
        (bytes as f64 / seconds.max(WINDOW_SECONDS_MIN)) as u64
    }

    /// Returns the time that the window covers, which is never 0.
    fn duration_seconds(&self) -> f64 {
        self.0.iter().map(|f| f.seconds).sum::<f64>().max(WINDOW_SECONDS_MIN)
    }

    /// Converts a count over the whole window to a rate per second.
    fn per_second(&self, count: u64) -> u64 {
        (count as f64 / self.duration_seconds()).round() as u64
    }

    /// Returns the latency of one phase of produce requests over the window.
    fn produce_latency(&self, phase: RequestPhase) -> LatencyPercentiles {
        let intervals = self.0.iter();
        percentiles(&merge_histograms(
            intervals.filter_map(|f| f.api_metrics("Produce")?.phase(phase)),
        ))
    }

    /// Returns a core's utilization and busiest topic over the window. Each interval's shares are
    /// weighted by the core's busy time in that interval.
    fn core_utilization(&self, index: u16) -> CoreUtilization {
        let mut busy_seconds = 0.0;
        let mut topics: BTreeMap<&str, f64> = BTreeMap::new();
        let mut partitions: BTreeMap<(&str, i32), f64> = BTreeMap::new();
        for interval in &self.0 {
            let Some(core) = interval.cores.iter().find(|core| core.core == index) else {
                continue;
            };

            let weight = core.busy_fraction * interval.seconds;
            busy_seconds += weight;
            for topic in &core.topics {
                *topics.entry(&topic.topic).or_default() += topic.share * weight;
                let sum = partitions.entry((&topic.topic, topic.partition));
                *sum.or_default() += topic.partition_share * weight;
            }
        }

        let busiest = topics.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        let busiest = busiest.filter(|(_, topic_seconds)| *topic_seconds > 0.0).map(
            |(topic, topic_seconds)| {
                let mut candidates = partitions.into_iter();
                // Name a partition only if it causes more than two thirds of its topic's work.
                let dominant = candidates.find(|((name, _), seconds)| {
                    *name == topic && *seconds * 3.0 > topic_seconds * 2.0
                });

                BusiestTopic {
                    topic: topic.to_owned(),
                    partition: dominant.map(|((_, partition), _)| partition),
                    percent: to_percent(
                        dominant.map_or(topic_seconds, |(_, seconds)| seconds) / busy_seconds,
                    ),
                    skew: dominant
                        .and_then(|((_, partition), _)| self.partition_skew(topic, partition)),
                }
            },
        );

        CoreUtilization {
            busy_percent: to_percent(busy_seconds / self.duration_seconds()),
            busiest,
        }
    }

    /// Compares the writes to a partition with those to its topic on this node. Returns `None` if
    /// no writes to the partition were recorded, or if the node has too few replicas of the topic.
    fn partition_skew(&self, topic: &str, partition: i32) -> Option<PartitionSkew> {
        let hot = self
            .0
            .iter()
            .flat_map(|interval| &interval.hot_partitions)
            .filter(|row| row.topic == topic && row.partition == partition);
        let partition_bytes: u64 = hot.map(|row| row.traffic.in_bytes).sum();

        let rows =
            self.0.iter().flat_map(|interval| &interval.topics).filter(|row| row.name == topic);
        let topic_bytes: u64 = rows.clone().map(|row| row.written_bytes).sum();

        let is_comparable = rows.map(|row| row.replicas).min()? >= COMPARED_REPLICAS_MIN;
        (is_comparable && partition_bytes > 0).then(|| PartitionSkew {
            in_bytes_per_second: self.per_second(partition_bytes),
            percent: to_percent(partition_bytes as f64 / topic_bytes.max(partition_bytes) as f64),
        })
    }

    /// Returns each topic of the `latest` interval, with its rates over the window.
    fn topic_loads(&self, latest: &IntervalMetrics) -> Vec<TopicLoad> {
        let mut sums: BTreeMap<&str, ClientTraffic> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|interval| individual_topics(interval));
        for topic in rows.filter(|topic| topic.traffic != ClientTraffic::default()) {
            *sums.entry(&topic.name).or_default() += topic.traffic;
        }

        let loads = individual_topics(latest).map(|topic| {
            let sum = sums.get(topic.name.as_str()).copied().unwrap_or_default();
            TopicLoad {
                name: topic.name.clone(),
                in_bytes_per_second: self.per_second(sum.in_bytes),
                in_records_per_second: self.per_second(sum.in_records),
                out_bytes_per_second: self.per_second(sum.out_bytes),
                size_bytes: topic.size_bytes,
            }
        });
        loads.collect()
    }

    /// Returns the rates of each named client that has sent a request during the window.
    fn client_rates(&self) -> Vec<ClientRates> {
        let mut rows_by_client: BTreeMap<(&str, &str), Vec<_>> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|interval| &interval.clients);
        for row in rows.filter(|row| row.requests > 0 && row.principal != OTHER_ROW_NAME) {
            let name = (row.client_id.as_str(), row.principal.as_str());
            rows_by_client.entry(name).or_default().push(row);
        }

        let clients = rows_by_client.into_iter().map(|((id, principal), rows)| {
            let busy_seconds: f64 = rows.iter().map(|row| row.busy_seconds).sum();
            ClientRates {
                id: id.to_owned(),
                principal: principal.to_owned(),
                address: rows.last().map(|r| r.address.clone()).unwrap_or_default(),
                connections: rows.iter().map(|r| r.connections.into()).max().unwrap_or(0),
                busy_per_mille: (busy_seconds / self.duration_seconds() * 1e3).round() as u64,
                requests_per_second: self.per_second(rows.iter().map(|r| r.requests).sum()),
                produces_per_second: self.per_second(rows.iter().map(|r| r.produce_requests).sum()),
                in_bytes_per_second: self.per_second(rows.iter().map(|r| r.produce_bytes).sum()),
                out_bytes_per_second: self.per_second(rows.iter().map(|r| r.sent_bytes).sum()),
            }
        });
        clients.collect()
    }
}

/// Returns all topics of an interval, with the row [`OTHER_ROW_NAME`] replaced by the topics that
/// it sums up.
fn individual_topics(interval: &IntervalMetrics) -> impl Iterator<Item = &TopicMetrics> {
    let named = interval.topics.iter().filter(|topic| topic.name != OTHER_ROW_NAME);
    named.chain(&interval.other_topics)
}

/// Returns the percentiles of the completed flushes, or the age of the flush in progress if it has
/// stalled.
fn flush_latency(completed: &LatencyHistogram, running_seconds: f64) -> LatencyPercentiles {
    if running_seconds < STALLED_FLUSH_SECONDS {
        return percentiles(completed);
    }
    let running_us = (running_seconds * 1e6) as u64;
    LatencyPercentiles { count: 1, p50_us: running_us, p99_us: running_us }
}

fn merge_histograms<'a>(intervals: impl Iterator<Item = &'a LatencyHistogram>) -> LatencyHistogram {
    let mut total = LatencyHistogram::default();
    intervals.for_each(|histogram| total.merge(histogram));
    total
}

/// Reduces a histogram to its count, median and 99th percentile.
fn percentiles(histogram: &LatencyHistogram) -> LatencyPercentiles {
    LatencyPercentiles {
        count: histogram.count(),
        p50_us: to_micros(histogram.quantile_seconds(0.5)),
        p99_us: to_micros(histogram.quantile_seconds(0.99)),
    }
}

/// Converts seconds to rounded microseconds, and `None` to 0.
fn to_micros(seconds: Option<f64>) -> u64 {
    (seconds.unwrap_or(0.0) * 1e6).round() as u64
}

/// Converts a fraction to a rounded percentage of at most 100.
fn to_percent(fraction: f64) -> u8 {
    (fraction * 100.0).round().min(100.0) as u8
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{CoreMetrics, PartitionMetrics, TopicCoreShare};

    use super::*;

    /// Returns an interval of one second in which a core works for a partition of topic `t`.
    fn one_second(busy: f64, partition: i32, in_bytes: u64) -> IntervalMetrics {
        let mut topic = TopicMetrics { name: "t".into(), ..TopicMetrics::default() };
        topic.traffic.in_bytes = in_bytes;

        IntervalMetrics {
            seconds: 1.0,
            cores: vec![CoreMetrics {
                busy_fraction: busy,
                topics: vec![TopicCoreShare {
                    topic: "t".into(),
                    share: 0.9,
                    partition,
                    partition_share: 0.8,
                }],
                ..CoreMetrics::default()
            }],
            topics: vec![topic],
            ..IntervalMetrics::default()
        }
    }

    /// Adds the intervals to a new window, and returns the last result.
    fn aggregate(intervals: impl Iterator<Item = IntervalMetrics>) -> RecentMetrics {
        let mut window = MetricsWindow::default();
        let results: Vec<_> = intervals.map(|f| window.add(f)).collect();
        results.last().unwrap().clone()
    }

    #[test]
    fn rates_are_those_of_the_last_ten_seconds() {
        let recent = aggregate((0..30).map(|n| one_second(0.5, 0, if n < 25 { 100 } else { 300 })));
        assert_eq!(recent.in_bytes_per_second, 200);
        assert_eq!(recent.topics[0].in_bytes_per_second, 200);
        assert_eq!(recent.cores[0].busy_percent, 50);
    }

    #[test]
    fn a_partition_is_only_named_if_it_stays_the_busiest() {
        let busiest_of = |recent: RecentMetrics| {
            let busiest = recent.cores[0].busiest.clone();
            busiest.map(|busiest| (busiest.partition, busiest.percent))
        };

        let hot = aggregate((0..10).map(|_| one_second(1.0, 4, 1)));
        assert_eq!(busiest_of(hot), Some((Some(4), 80)));

        let in_turn = aggregate((0..10).map(|n| one_second(1.0, n % 2, 1)));
        assert_eq!(busiest_of(in_turn), Some((None, 90)));
        assert_eq!(busiest_of(aggregate((0..10).map(|_| one_second(0.0, 4, 0)))), None);
    }

    #[test]
    fn a_partition_is_only_compared_with_several_others() {
        let skew = |replicas| {
            let mut interval = one_second(0.2, 4, 900);
            (interval.topics[0].written_bytes, interval.topics[0].replicas) = (1_000, replicas);
            interval.hot_partitions = vec![PartitionMetrics {
                topic: "t".into(),
                partition: 4,
                traffic: interval.topics[0].traffic,
                ..PartitionMetrics::default()
            }];

            let skew = aggregate([interval].into_iter()).cores[0].busiest.as_ref()?.skew?;
            Some((skew.in_bytes_per_second, skew.percent))
        };

        assert_eq!((skew(6), skew(2)), (Some((900, 90)), None));
    }

    #[test]
    fn a_flush_that_hangs_counts_before_it_ends() {
        let flush = |running_seconds| {
            let mut interval = one_second(0.1, 0, 0);
            interval.flushes = LatencyHistogram::from_duration(Duration::from_micros(10), 500);
            interval.flush_running_seconds = running_seconds;
            aggregate([interval].into_iter()).flush.p50_us
        };
        assert_eq!((flush(0.1), flush(7.0)), (10, 7_000_000));
    }
}
