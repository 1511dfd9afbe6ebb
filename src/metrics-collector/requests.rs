//! The request counts, errors and latencies of each API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::CollectTree;
use corelog_front::{ApiId, api_name, error_name};
use corelog_metrics::{ApiMetrics, LatencyRecorder, NamedCount, RequestPhase, SlowProduce};

use super::sampling::IntervalSample;

/// The requests of one API in one interval, summed over all cores.
#[derive(Default)]
struct ApiTotals {
    count: u64,
    /// The number of errors, by error code.
    errors: BTreeMap<i16, u64>,
    /// A latency histogram per phase of a request.
    phases: BTreeMap<RequestPhase, LatencyRecorder>,
}

/// The totals of all APIs. They are keyed by name, which both protocols share.
#[derive(Default)]
struct TotalsByApi {
    /// A cache, so that the name of an API is not built for each lookup.
    names: BTreeMap<ApiId, String>,
    by_name: BTreeMap<String, ApiTotals>,
}

/// Sums the requests of all cores into one row per API.
pub(super) fn request_metrics(cores: &[IntervalSample]) -> Vec<ApiMetrics> {
    let mut by_api = TotalsByApi::default();
    for core in cores {
        for (api, count) in &core.requests.requests {
            by_api.entry(*api).count += count;
        }
        for ((api, code), count) in &core.requests.errors {
            *by_api.entry(*api).errors.entry(*code).or_default() += count;
        }

        // One phase of one API at a time, so that a histogram is not looked up for each sample.
        let apis: BTreeSet<ApiId> = core
            .requests
            .times
            .chunk_by(|a, b| a.api == b.api)
            .map(|run| run[0].api)
            .collect_tree();
        for api in apis {
            let totals = by_api.entry(api);
            let times = Vec::from_iter(core.requests.times.iter().filter(|time| time.api == api));
            totals.record(RequestPhase::Queue, &times, |t| Some((t.queue, t.weight)));
            totals.record(RequestPhase::Handle, &times, |t| Some((t.handle, t.weight)));
            totals.record(RequestPhase::Send, &times, |t| Some((t.send?, t.weight)));
            totals.record(RequestPhase::Total, &times, |t| {
                Some((t.queue + t.handle + t.send.unwrap_or_default(), t.weight))
            });
        }

        let commits = &core.broker.commits;
        if !commits.is_empty() {
            let totals = by_api.by_name.entry("Produce".to_owned()).or_default();
            totals.record(RequestPhase::Hop, commits, |commit| Some((commit.hop, commit.weight)));
            totals
                .record(RequestPhase::Flush, commits, |commit| Some((commit.flush, commit.weight)));
            totals.record(RequestPhase::Replication, commits, |commit| {
                Some((commit.replication, commit.weight))
            });
        }
    }

    let rows = by_api.by_name.into_iter().map(|(api, totals)| {
        let errors = totals
            .errors
            .into_iter()
            .map(|(code, count)| NamedCount { name: error_name(code), count });
        let phases =
            totals.phases.iter().map(|(phase, recorder)| (*phase, recorder.to_histogram()));
        ApiMetrics { api, count: totals.count, errors: errors.collect(), phases: phases.collect() }
    });
    rows.collect()
}

/// Returns the phases of the slowest timed produce request. Its node and time are left unset,
/// because the interval has them.
pub(super) fn slowest_produce(cores: &[IntervalSample]) -> Option<SlowProduce> {
    let commits = cores.iter().flat_map(|core| &core.broker.commits);
    let commits =
        commits.map(|commit| [commit.queue, commit.hop, commit.flush, commit.replication]);
    let slowest = commits.max_by_key(|phases| phases.iter().sum::<Duration>())?;

    let phases = slowest.map(|duration| u64::try_from(duration.as_micros()).unwrap_or(0));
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

impl TotalsByApi {
    /// Returns the totals of an API, and creates them at the first use.
    fn entry(&mut self, api: ApiId) -> &mut ApiTotals {
        let name = self.names.entry(api).or_insert_with(|| {
            self.by_name.entry(api_name(api)).or_default();
            api_name(api)
        });
        self.by_name.get_mut(name).expect("the totals are inserted together with the name")
    }
}

impl ApiTotals {
    /// Records one phase of some samples. `time_of` gives its duration and weight, if a sample has
    /// it.
    fn record<T>(
        &mut self,
        phase: RequestPhase,
        samples: &[T],
        time_of: fn(&T) -> Option<(Duration, u64)>,
    ) {
        if samples.iter().any(|sample| time_of(sample).is_some()) {
            let recorder = self.phases.entry(phase).or_default();
            for (duration, weight) in samples.iter().filter_map(time_of) {
                recorder.record(duration, weight);
            }
        }
    }
}
