//! Sums up the last few intervals that a node has measured. One second alone is too restless to read or to judge.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::{Figures, Latencies, Phase, REST, SlowProduce, TopicFigures, Traffic};

use crate::recent::{
    Busiest, Client, Core, Phases, RecentFigures, Skew, Timing, TopicLoad, slowest,
};

/// Each is about a second long.
const INTERVALS_MAX: usize = 10;
/// A flush that has run for so long counts before it ends, because it may never end.
const STALL_SECONDS: f64 = 2.0;
/// With fewer replicas of a topic on a node, one of them may well take most of its writes there.
const COMPARED_REPLICAS_MIN: u32 = 3;

/// The oldest interval first.
#[derive(Default)]
pub(crate) struct Window(VecDeque<Arc<Figures>>);

impl Window {
    /// Takes the next interval. Rates and times are those of the window, and all else is as this interval says.
    pub(crate) fn add(&mut self, mut latest: Figures) -> RecentFigures {
        let mut groups = std::mem::take(&mut latest.other_groups);
        groups.extend(latest.groups.iter().filter(|g| g.id != REST).cloned());
        let latest = &Arc::new(latest);
        if self.0.len() == INTERVALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Arc::clone(latest));
        let flushes = merged(self.0.iter().map(|figures| &figures.flushes));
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

    pub(crate) fn latest_mut(&mut self) -> &mut Arc<Figures> {
        self.0.back_mut().expect("an interval was added")
    }

    fn seconds(&self) -> f64 {
        self.0.iter().map(|f| f.seconds).sum::<f64>().max(0.001)
    }

    fn rate(&self, count: u64) -> u64 {
        (count as f64 / self.seconds()).round() as u64
    }

    fn produce(&self, phase: Phase) -> Timing {
        let all = self.0.iter();
        timing(&merged(
            all.filter_map(|f| f.request("Produce")?.phase(phase)),
        ))
    }

    /// Shares are weighted by how long the core has worked in their intervals.
    fn core(&self, index: u16) -> Core {
        let mut worked = 0.0;
        let mut topics: BTreeMap<&str, f64> = BTreeMap::new();
        let mut partitions: BTreeMap<(&str, i32), f64> = BTreeMap::new();
        for figures in &self.0 {
            let Some(core) = figures.cores.iter().find(|core| core.core == index) else {
                continue;
            };
            let weight = core.busy * figures.seconds;
            worked += weight;
            for topic in &core.topics {
                *topics.entry(&topic.topic).or_default() += topic.share * weight;
                let sum = partitions.entry((&topic.topic, topic.partition));
                *sum.or_default() += topic.partition_share * weight;
            }
        }
        let busiest = topics.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        let busiest = busiest.filter(|(_, all)| *all > 0.0).map(|(topic, all)| {
            let mut parts = partitions.into_iter();
            let most = parts.find(|((name, _), part)| *name == topic && *part * 3.0 > all * 2.0);
            Busiest {
                topic: topic.to_owned(),
                partition: most.map(|((_, partition), _)| partition),
                percent: percent(most.map_or(all, |(_, part)| part) / worked),
                skew: most.and_then(|((_, partition), _)| self.skew(topic, partition)),
            }
        });
        Core {
            busy_percent: percent(worked / self.seconds()),
            busiest,
        }
    }

    fn skew(&self, topic: &str, partition: i32) -> Option<Skew> {
        let hot = self.0.iter().flat_map(|figures| &figures.hot_partitions);
        let hot = hot.filter(|hot| hot.topic == topic && hot.partition == partition);
        let part: u64 = hot.map(|hot| hot.traffic.in_bytes).sum();
        let rows = self.0.iter().flat_map(|figures| &figures.topics);
        let rows = rows.filter(|row| row.name == topic);
        let all: u64 = rows.clone().map(|row| row.written_bytes).sum();
        let is_comparable = rows.map(|row| row.replicas).min()? >= COMPARED_REPLICAS_MIN;
        (is_comparable && part > 0).then(|| Skew {
            in_bytes_per_second: self.rate(part),
            percent: percent(part as f64 / all.max(part) as f64),
        })
    }

    fn topics(&self, latest: &Figures) -> Vec<TopicLoad> {
        let mut sums: BTreeMap<&str, Traffic> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|figures| each_topic(figures));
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

    fn clients(&self) -> Vec<Client> {
        let mut all: BTreeMap<(&str, &str), Vec<_>> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|figures| &figures.clients);
        for row in rows.filter(|row| row.requests > 0 && row.principal != REST) {
            let name = (row.client_id.as_str(), row.principal.as_str());
            all.entry(name).or_default().push(row);
        }
        let clients = all.into_iter().map(|((id, principal), rows)| {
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

fn each_topic(figures: &Figures) -> impl Iterator<Item = &TopicFigures> {
    let named = figures.topics.iter().filter(|topic| topic.name != REST);
    named.chain(&figures.other_topics)
}

fn flush(ended: &Latencies, running_seconds: f64) -> Timing {
    if running_seconds < STALL_SECONDS {
        return timing(ended);
    }
    let us = (running_seconds * 1e6) as u64;
    Timing {
        count: 1,
        p50_us: us,
        p99_us: us,
    }
}

fn merged<'a>(intervals: impl Iterator<Item = &'a Latencies>) -> Latencies {
    let mut all = Latencies::default();
    intervals.for_each(|one| all.merge(one));
    all
}

fn timing(all: &Latencies) -> Timing {
    Timing {
        count: all.count(),
        p50_us: micros(all.quantile_seconds(0.5)),
        p99_us: micros(all.quantile_seconds(0.99)),
    }
}

fn micros(seconds: Option<f64>) -> u64 {
    (seconds.unwrap_or(0.0) * 1e6).round() as u64
}

fn percent(part: f64) -> u8 {
    (part * 100.0).round().min(100.0) as u8
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{CoreFigures, PartitionFigures, TopicShare};

    use super::*;

    /// One second in which a core works for a partition of topic `t`.
    fn second(busy: f64, partition: i32, in_bytes: u64) -> Figures {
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

    fn after(seconds: impl Iterator<Item = Figures>) -> RecentFigures {
        let mut window = Window::default();
        let all: Vec<_> = seconds.map(|f| window.add(f)).collect();
        all.last().unwrap().clone()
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
            let mut figures = second(0.2, 4, 900);
            (figures.topics[0].written_bytes, figures.topics[0].replicas) = (1_000, replicas);
            figures.hot_partitions = vec![PartitionFigures {
                topic: "t".into(),
                partition: 4,
                traffic: figures.topics[0].traffic,
                ..PartitionFigures::default()
            }];
            let skew = after([figures].into_iter()).cores[0]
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
            let mut figures = second(0.1, 0, 0);
            figures.flushes = Latencies::of(Duration::from_micros(10), 500);
            figures.flush_running_seconds = running_seconds;
            after([figures].into_iter()).flush.p50_us
        };
        assert_eq!((flush(0.1), flush(7.0)), (10, 7_000_000));
    }
}
