//! The figures of each API.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_front::{ApiId, api_name, error_name};
use corelog_metrics::{Count, Phase, Recorder, RequestFigures, SlowProduce};

use super::sampling::Interval;

#[derive(Default)]
struct Sum {
    count: u64,
    errors: BTreeMap<i16, u64>,
    phases: BTreeMap<Phase, Recorder>,
}

/// By name, which both protocols share. Each name is made once.
#[derive(Default)]
struct Sums {
    names: BTreeMap<ApiId, String>,
    all: BTreeMap<String, Sum>,
}

pub(super) fn figures(cores: &[Interval]) -> Vec<RequestFigures> {
    let mut sums = Sums::default();
    for core in cores {
        for (api, count) in &core.requests.requests {
            sums.of(*api).count += count;
        }
        for ((api, code), count) in &core.requests.errors {
            *sums.of(*api).errors.entry(*code).or_default() += count;
        }
        for time in &core.requests.times {
            let total = time.queue + time.handle + time.send.unwrap_or_default();
            let sum = sums.of(time.api);
            sum.record(Phase::Queue, time.queue, time.weight);
            sum.record(Phase::Handle, time.handle, time.weight);
            sum.record(Phase::Total, total, time.weight);
            if let Some(send) = time.send {
                sum.record(Phase::Send, send, time.weight);
            }
        }
        if !core.broker.commits.is_empty() {
            let sum = sums.all.entry("Produce".to_owned()).or_default();
            for commit in &core.broker.commits {
                sum.record(Phase::Hop, commit.hop, commit.weight);
                sum.record(Phase::Flush, commit.flush, commit.weight);
                sum.record(Phase::Replication, commit.replication, commit.weight);
            }
        }
    }
    let all = sums.all.into_iter().map(|(api, sum)| {
        let errors = sum.errors.into_iter().map(|(code, count)| Count {
            name: error_name(code),
            count,
        });
        let phases = sum
            .phases
            .iter()
            .map(|(phase, took)| (*phase, took.finish()));
        RequestFigures {
            api,
            count: sum.count,
            errors: errors.collect(),
            phases: phases.collect(),
        }
    });
    all.collect()
}

/// Without its node and its time, which the interval has.
pub(super) fn slowest_produce(cores: &[Interval]) -> Option<SlowProduce> {
    let all = cores.iter().flat_map(|core| &core.broker.commits);
    let all = all.map(|one| [one.queue, one.hop, one.flush, one.replication]);
    let slowest = all.max_by_key(|phases| phases.iter().sum::<Duration>())?;
    let phases = slowest.map(|took| u64::try_from(took.as_micros()).unwrap_or(0));
    let [queue_us, hop_us, flush_us, replication_us] = phases;
    Some(SlowProduce {
        total_us: phases.iter().sum(),
        queue_us,
        hop_us,
        flush_us,
        replication_us,
        ..SlowProduce::default()
    })
}

impl Sums {
    fn of(&mut self, api: ApiId) -> &mut Sum {
        let name = self.names.entry(api).or_insert_with(|| {
            self.all.entry(api_name(api)).or_default();
            api_name(api)
        });
        self.all.get_mut(name).expect("it came with its name")
    }
}

impl Sum {
    fn record(&mut self, phase: Phase, took: Duration, count: u64) {
        self.phases.entry(phase).or_default().record(took, count);
    }
}
