//! The figures of each API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::CollectTree;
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
        // One phase of one API at a time, so that a histogram is not looked up for each sample.
        let apis: BTreeSet<ApiId> = core
            .requests
            .times
            .chunk_by(|a, b| a.api == b.api)
            .map(|run| run[0].api)
            .collect_tree();
        for api in apis {
            let sum = sums.of(api);
            let times = Vec::from_iter(core.requests.times.iter().filter(|time| time.api == api));
            sum.record(Phase::Queue, &times, |t| Some((t.queue, t.weight)));
            sum.record(Phase::Handle, &times, |t| Some((t.handle, t.weight)));
            sum.record(Phase::Send, &times, |t| Some((t.send?, t.weight)));
            sum.record(Phase::Total, &times, |t| {
                Some((t.queue + t.handle + t.send.unwrap_or_default(), t.weight))
            });
        }
        let commits = &core.broker.commits;
        if !commits.is_empty() {
            let sum = sums.all.entry("Produce".to_owned()).or_default();
            sum.record(Phase::Hop, commits, |c| Some((c.hop, c.weight)));
            sum.record(Phase::Flush, commits, |c| Some((c.flush, c.weight)));
            sum.record(Phase::Replication, commits, |c| {
                Some((c.replication, c.weight))
            });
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
    /// Records one phase of some samples. `time_of` gives its duration and weight, if a sample has it.
    fn record<T>(
        &mut self,
        phase: Phase,
        samples: &[T],
        time_of: fn(&T) -> Option<(Duration, u64)>,
    ) {
        if samples.iter().any(|sample| time_of(sample).is_some()) {
            let recorder = self.phases.entry(phase).or_default();
            for (took, weight) in samples.iter().filter_map(time_of) {
                recorder.record(took, weight);
            }
        }
    }
}
