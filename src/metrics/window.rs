//! Aggregates a node's last few intervals. A single second is too noisy to display or to base a
//! hint on.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::{Figures, Latencies, Phase, REST, SlowProduce, TopicFigures, Traffic};

use crate::recent::{
    Busiest, Client, Core, Phases, RecentFigures, Skew, Timing, TopicLoad, slowest,
};

/// The number of intervals in the window. Each is about a second long.
const INTERVALS_MAX: usize = 10;
/// The age from which a flush in progress counts as the flush latency, because it may never
/// complete.
const STALL_SECONDS/*>STALLED_FLUSH_SECONDS*/: f64 = 2.0;
/// The number of a topic's replicas that a node needs to measure skew. Among fewer replicas, one
/// may well get most of the writes.
const COMPARED_REPLICAS_MIN: u32 = 3;
/// The lower bound of the window's length, which avoids a division by zero.
const WINDOW_SECONDS_MIN: f64 = 0.001;

/// A sliding window over the metrics of the last intervals, oldest first.
#[derive(Default)]
pub(crate) struct Window/*>MetricsWindow*/(VecDeque<Arc<Figures>>);

impl Window {
    /// Adds the next interval, and returns the aggregated metrics. Rates and latencies cover the
    /// window; all other values come from `latest`.
    pub(crate) fn add(&mut self, mut latest: Figures) -> RecentFigures {
        let mut groups = std::mem::take(&mut latest.other_groups);
        groups.extend(latest.groups.iter().filter(|g| g.id != REST).cloned());
        let latest = &Arc::new(latest);
        if self.0.len() == INTERVALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Arc::clone(latest));
        let flushes = merged(self.0.iter().map(|interval| &interval.flushes));
        let p99_us = |phase| self.produce(phase).p99_us;
        RecentFigures {
            cores: latest.cores.iter().map(|c| self.core(c.core)).collect(),
            in_bytes_per_second: self.rate(self.0.iter().map(|f| f.traffic().in_bytes).sum()),
            in_records_per_second: self.rate(self.0.iter().map(|f| f.traffic().in_records).sum()),
            out_bytes_per_second: self.rate(self.0.iter().map(|f| f.traffic().out_bytes).sum()),
            produce: self.produce(Phase::Total),
            phases: Phases {
                queue_us: p99_us(Phase::Queue),
                hop_us: p99_us(Phase::Hop),
                flush_us: p99_us(Phase::Flush),
                replication_us: p99_us(Phase::Replication),
                send_us: p99_us(Phase::Send),
            },
            slowest_produces: slowest(self.0.iter().filter_map(|f| {
                Some(SlowProduce {
                    node: f.node,
                    at_ms: f.at_ms,
                    ..f.slowest_produce?
                })
            })),
            flush: flush(&flushes, latest.flush_running_seconds),
            flush_mean_us: micros(flushes.mean_seconds()),
            usual_flush_us: None,
            disk: latest.disk,
            topics: self.topics(latest),
            groups,
            clients: self.clients(),
            mirrors: latest.mirrors.clone(),
        }
    }

    /// Returns the interval that was added last. Panics if the window is empty.
    pub(crate) fn latest_mut(&mut self) -> &mut Arc<Figures> {
        self.0.back_mut().expect("an interval was added")
    }

    /// Returns the time that the window covers, which is never 0.
    fn seconds/*>duration_seconds*/(&self) -> f64 {
        self.0.iter().map(|f| f.seconds).sum::<f64>().max(WINDOW_SECONDS_MIN)
    }

    /// Converts a count over the whole window to a rate per second.
    fn rate/*>per_second*/(&self, count: u64) -> u64 {
        (count as f64 / self.seconds()).round() as u64
    }

    /// Returns the latency of one phase of produce requests over the window.
    fn produce/*>produce_latency*/(&self, phase: Phase) -> Timing {
        let intervals = self.0.iter();
        timing(&merged(
            intervals.filter_map(|f| f.request("Produce")?.phase(phase)),
        ))
    }

    /// Returns a core's utilization and busiest topic over the window. Each interval's shares are
    /// weighted by the core's busy time in that interval.
    fn core/*>core_utilization*/(&self, index: u16) -> Core {
        let mut busy_seconds = 0.0;
        let mut topics: BTreeMap<&str, f64> = BTreeMap::new();
        let mut partitions: BTreeMap<(&str, i32), f64> = BTreeMap::new();
        for interval in &self.0 {
            let Some(core) = interval.cores.iter().find(|core| core.core == index) else {
                continue;
            };
            let weight = core.busy * interval.seconds;
            busy_seconds += weight;
            for topic in &core.topics {
                *topics.entry(&topic.topic).or_default() += topic.share * weight;
                let sum = partitions.entry((&topic.topic, topic.partition));
                *sum.or_default() += topic.partition_share * weight;
            }
        }
        let busiest = topics.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        let busiest = busiest.filter(|(_, topic_seconds)| *topic_seconds > 0.0).map(|(topic, topic_seconds)| {
            let mut candidates = partitions.into_iter();
            // Name a partition only if it causes more than two thirds of its topic's work.
            let dominant = candidates.find(|((name, _), seconds)| *name == topic && *seconds * 3.0 > topic_seconds * 2.0);
            Busiest {
                topic: topic.to_owned(),
                partition: dominant.map(|((_, partition), _)| partition),
                percent: percent(dominant.map_or(topic_seconds, |(_, seconds)| seconds) / busy_seconds),
                skew: dominant.and_then(|((_, partition), _)| self.skew(topic, partition)),
            }
        });
        Core {
            busy_percent: percent(busy_seconds / self.seconds()),
            busiest,
        }
    }

    /// Compares the writes to a partition with those to its topic on this node. Returns `None` if
    /// no writes to the partition were recorded, or if the node has too few replicas of the topic.
    fn skew/*>partition_skew*/(&self, topic: &str, partition: i32) -> Option<Skew> {
        let hot = self.0.iter().flat_map(|interval| &interval.hot_partitions);
        let hot = hot.filter(|hot| hot.topic == topic && hot.partition == partition);
        let partition_bytes: u64 = hot.map(|hot| hot.traffic.in_bytes).sum();
        let rows = self.0.iter().flat_map(|interval| &interval.topics);
        let rows = rows.filter(|row| row.name == topic);
        let topic_bytes: u64 = rows.clone().map(|row| row.written_bytes).sum();
        let is_comparable = rows.map(|row| row.replicas).min()? >= COMPARED_REPLICAS_MIN;
        (is_comparable && partition_bytes > 0).then(|| Skew {
            in_bytes_per_second: self.rate(partition_bytes),
            percent: percent(partition_bytes as f64 / topic_bytes.max(partition_bytes) as f64),
        })
    }

    /// Returns each topic of the `latest` interval, with its rates over the window.
    fn topics/*>topic_loads*/(&self, latest: &Figures) -> Vec<TopicLoad> {
        let mut sums: BTreeMap<&str, Traffic> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|interval| each_topic(interval));
        for topic in rows.filter(|topic| topic.traffic != Traffic::default()) {
            *sums.entry(&topic.name).or_default() += topic.traffic;
        }
        let loads = each_topic(latest).map(|topic| {
            let sum = sums.get(topic.name.as_str()).copied().unwrap_or_default();
            TopicLoad {
                name: topic.name.clone(),
                in_bytes_per_second: self.rate(sum.in_bytes),
                in_records_per_second: self.rate(sum.in_records),
                out_bytes_per_second: self.rate(sum.out_bytes),
                size_bytes: topic.size_bytes,
            }
        });
        loads.collect()
    }

    /// Returns the rates of each named client that has sent a request during the window.
    fn clients/*>client_rates*/(&self) -> Vec<Client> {
        let mut rows_by_client: BTreeMap<(&str, &str), Vec<_>> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|interval| &interval.clients);
        for row in rows.filter(|row| row.requests > 0 && row.principal != REST) {
            let name = (row.client_id.as_str(), row.principal.as_str());
            rows_by_client.entry(name).or_default().push(row);
        }
        let clients = rows_by_client.into_iter().map(|((id, principal), rows)| {
            let busy_seconds: f64 = rows.iter().map(|row| row.busy_seconds).sum();
            Client {
                id: id.to_owned(),
                principal: principal.to_owned(),
                address: rows.last().map(|r| r.address.clone()).unwrap_or_default(),
                connections: rows.iter().map(|r| r.connections.into()).max().unwrap_or(0),
                busy_per_mille: (busy_seconds / self.seconds() * 1e3).round() as u64,
                requests_per_second: self.rate(rows.iter().map(|r| r.requests).sum()),
                produces_per_second: self.rate(rows.iter().map(|r| r.produce_requests).sum()),
                in_bytes_per_second: self.rate(rows.iter().map(|r| r.produce_bytes).sum()),
                out_bytes_per_second: self.rate(rows.iter().map(|r| r.sent_bytes).sum()),
            }
        });
        clients.collect()
    }
}

/// Returns all topics of an interval, with the row [`REST`] replaced by the topics that it sums up.
fn each_topic/*>individual_topics*/(interval: &Figures) -> impl Iterator<Item = &TopicFigures> {
    let named = interval.topics.iter().filter(|topic| topic.name != REST);
    named.chain(&interval.other_topics)
}

/// Returns the percentiles of the completed flushes, or the age of the flush in progress if it has
/// stalled.
fn flush/*>flush_latency*/(completed: &Latencies, running_seconds: f64) -> Timing {
    if running_seconds < STALL_SECONDS {
        return timing(completed);
    }
    let running_us = (running_seconds * 1e6) as u64;
    Timing {
        count: 1,
        p50_us: running_us,
        p99_us: running_us,
    }
}

fn merged/*>merge_histograms*/<'a>(intervals: impl Iterator<Item = &'a Latencies>) -> Latencies {
    let mut total = Latencies::default();
    intervals.for_each(|histogram| total.merge(histogram));
    total
}

/// Reduces a histogram to its count, median and 99th percentile.
fn timing/*>percentiles*/(histogram: &Latencies) -> Timing {
    Timing {
        count: histogram.count(),
        p50_us: micros(histogram.quantile_seconds(0.5)),
        p99_us: micros(histogram.quantile_seconds(0.99)),
    }
}

/// Converts seconds to rounded microseconds, and `None` to 0.
fn micros/*>to_micros*/(seconds: Option<f64>) -> u64 {
    (seconds.unwrap_or(0.0) * 1e6).round() as u64
}

/// Converts a fraction to a rounded percentage of at most 100.
fn percent/*>to_percent*/(fraction: f64) -> u8 {
    (fraction * 100.0).round().min(100.0) as u8
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{CoreFigures, PartitionFigures, TopicShare};

    use super::*;

    /// Returns an interval of one second in which a core works for a partition of topic `t`.
    fn second/*>one_second*/(busy: f64, partition: i32, in_bytes: u64) -> Figures {
        let mut topic = TopicFigures {
            name: "t".into(),
            ..TopicFigures::default()
        };
        topic.traffic.in_bytes = in_bytes;
        Figures {
            seconds: 1.0,
            cores: vec![CoreFigures {
                busy,
                topics: vec![TopicShare {
                    topic: "t".into(),
                    share: 0.9,
                    partition,
                    partition_share: 0.8,
                }],
                ..CoreFigures::default()
            }],
            topics: vec![topic],
            ..Figures::default()
        }
    }

    /// Adds the intervals to a new window, and returns the last result.
    fn after/*>aggregate*/(intervals: impl Iterator<Item = Figures>) -> RecentFigures {
        let mut window = Window::default();
        let results: Vec<_> = intervals.map(|f| window.add(f)).collect();
        results.last().unwrap().clone()
    }

    #[test]
    fn rates_are_those_of_the_last_ten_seconds() {
        let recent = after((0..30).map(|n| second(0.5, 0, if n < 25 { 100 } else { 300 })));
        assert_eq!(recent.in_bytes_per_second, 200);
        assert_eq!(recent.topics[0].in_bytes_per_second, 200);
        assert_eq!(recent.cores[0].busy_percent, 50);
    }

    #[test]
    fn a_partition_is_only_named_if_it_stays_the_busiest() {
        let busiest = |recent: RecentFigures| {
            let busiest = recent.cores[0].busiest.clone();
            busiest.map(|busiest| (busiest.partition, busiest.percent))
        };
        let hot = after((0..10).map(|_| second(1.0, 4, 1)));
        assert_eq!(busiest(hot), Some((Some(4), 80)));
        let in_turn = after((0..10).map(|n| second(1.0, n % 2, 1)));
        assert_eq!(busiest(in_turn), Some((None, 90)));
        assert_eq!(busiest(after((0..10).map(|_| second(0.0, 4, 0)))), None);
    }

    #[test]
    fn a_partition_is_only_compared_with_several_others() {
        let skew = |replicas| {
            let mut interval = second(0.2, 4, 900);
            (interval.topics[0].written_bytes, interval.topics[0].replicas) = (1_000, replicas);
            interval.hot_partitions = vec![PartitionFigures {
                topic: "t".into(),
                partition: 4,
                traffic: interval.topics[0].traffic,
                ..PartitionFigures::default()
            }];
            let skew = after([interval].into_iter()).cores[0]
                .busiest
                .as_ref()?
                .skew?;
            Some((skew.in_bytes_per_second, skew.percent))
        };
        assert_eq!((skew(6), skew(2)), (Some((900, 90)), None));
    }

    #[test]
    fn a_flush_that_hangs_counts_before_it_ends() {
        let flush = |running_seconds| {
            let mut interval = second(0.1, 0, 0);
            interval.flushes = Latencies::of(Duration::from_micros(10), 500);
            interval.flush_running_seconds = running_seconds;
            after([interval].into_iter()).flush.p50_us
        };
        assert_eq!((flush(0.1), flush(7.0)), (10, 7_000_000));
    }
}
