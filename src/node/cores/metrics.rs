//! Renders the per-core metrics in Prometheus' text format. Their names and labels are released.
//! All other metrics are in the table of `corelog_metrics`.

use std::fmt::Write;

use corelog_metrics::prometheus::{MetricDescription, MetricKind, describe_metric_table};

use crate::cores::stages::CoreStats;

/// Extracts a metric's value from a core's statistics.
type ValueGetter = fn(&CoreStats) -> u64;

/// The definition of a metric that has one series per core.
struct CoreMetric {
    /// The name without the prefix `corelog_`.
    name: &'static str,
    help: &'static str,
    /// Whether the value only grows. Otherwise the metric is a gauge.
    is_counter: bool,
    value: ValueGetter,
}

/// Builds one row of the tables below.
macro_rules! metric {
    (counter $name:literal, $help:literal, $value:expr) => {
        CoreMetric { name: $name, help: $help, is_counter: true, value: $value }
    };
    (gauge $name:literal, $help:literal, $value:expr) => {
        CoreMetric { name: $name, help: $help, is_counter: false, value: $value }
    };
}

/// The metrics of replicas, the log and the Kafka listeners.
const GENERAL_METRICS: &[CoreMetric] = &[
    metric!(gauge "replicas", "Partition replicas on the core", |stats| stats.broker.replica_count),
    metric!(counter "produced_batches_total", "Batches proposed", |stats| stats.broker.shard.produced_batches),
    metric!(counter "produced_bytes_total", "Bytes of batches proposed", |stats| stats.broker.shard.produced_bytes),
    metric!(counter "fetched_bytes_total", "Bytes given to fetches", |stats| stats.broker.shard.fetched_bytes),
    metric!(counter "mesh_messages_total", "Messages that the broker sent to other cores", |stats| stats.broker.mesh_messages),
    metric!(counter "elections_total", "Leaderships won", |stats| stats.broker.shard.elections),
    metric!(counter "journal_frames_total", "Journal frames written", |stats| stats.broker.log.frames_written),
    metric!(counter "journal_bytes_total", "Journal bytes written", |stats| stats.broker.log.journal_bytes_written),
    metric!(counter "entry_bytes_total", "Bytes of entries that leaders and followers have stored", |stats| stats.broker.log.entry_bytes),
    metric!(counter "settled_bytes_total", "Segment bytes written", |stats| stats.broker.log.settled_bytes_written),
    metric!(counter "bulk_bytes_total", "Bytes written to segments around the journal", |stats| stats.broker.log.bulk_bytes_written),
    metric!(counter "disk_reads_total", "Reads that went to the disk", |stats| stats.broker.log.disk_reads),
    metric!(gauge "unsettled_bytes", "Records not yet in segments", |stats| stats.broker.log.unsettled_bytes),
    metric!(gauge "tail_cache_bytes", "Recent records kept in memory", |stats| stats.broker.log.tail_cache_bytes),
    metric!(gauge "block_cache_bytes", "Segment data kept in memory after a read or a write", |stats| stats.broker.log.block_cache_bytes),
    metric!(gauge "block_cache_limit_bytes", "The size to which the block cache may grow now", |stats| stats.broker.log.block_cache_bytes_max),
    metric!(counter "block_cache_hits_total", "Reads of segment data that needed no disk", |stats| stats.broker.log.block_cache_hits),
    metric!(counter "block_cache_misses_total", "Reads of segment data that came from the disk, also by read-ahead", |stats| stats.broker.log.block_cache_misses),
    metric!(gauge "journal_files", "Journal files", |stats| u64::from(stats.broker.log.journal_files)),
    metric!(gauge "log_fenced", "1 if the log failed and takes no appends", |stats| u64::from(stats.broker.log.fenced)),
    metric!(gauge "disk_saturated", "1 if writes have queued at the disk for seconds", |stats| u64::from(stats.broker.log.disk_limit.is_saturated)),
    metric!(gauge "writes_once", "1 if batches go around the journal because the disk's bytes are short", |stats| u64::from(stats.broker.log.disk_limit.writes_once)),
    metric!(gauge "disk_full", "1 if appends are refused for space", |stats| u64::from(stats.broker.log.disk_full)),
    metric!(gauge "connections", "Open connections", |stats| stats.kafka.connections_open),
    metric!(counter "connections_accepted_total", "Connections accepted", |stats| stats.kafka.connections_accepted),
    metric!(counter "connections_adopted_total", "Connections that moved here from the core that accepted them", |stats| stats.kafka.connections_adopted),
    metric!(counter "connections_refused_total", "Connections above the cap", |stats| stats.kafka.connections_refused),
    metric!(counter "connections_expired_total", "Connections closed as idle or too slow", |stats| stats.kafka.connections_expired),
    metric!(counter "requests_total", "Requests read", |stats| stats.kafka.requests),
    metric!(counter "received_bytes_total", "Bytes of requests", |stats| stats.kafka.received_bytes),
    metric!(counter "responses_total", "Responses sent", |stats| stats.kafka.responses),
    metric!(counter "sent_bytes_total", "Bytes of responses", |stats| stats.kafka.sent_bytes),
    metric!(gauge "frame_bytes_free", "Free bytes of the pool for requests", |stats| stats.frame_bytes_free),
    metric!(counter "batch_checks_lent_total", "Checks of compressed batches that were lent to other cores", |stats| stats.lending.checks_lent),
    metric!(gauge "batch_checks_lent_at_once_max", "The most checks that were on other cores at the same time", |stats| stats.lending.checks_lent_at_once_max),
    metric!(counter "batch_checks_borrowed_total", "Checks of compressed batches that were run for other cores", |stats| stats.lending.checks_borrowed),
];

const COMPACTION_METRICS: &[CoreMetric] = &[
    metric!(counter "compaction_passes_total", "Compaction runs that were completed", |stats| stats.broker.log.compaction.passes),
    metric!(counter "compaction_given_up_total", "Compaction runs that were aborted", |stats| stats.broker.log.compaction.given_up),
    metric!(counter "compaction_read_bytes_total", "Segment bytes that compaction read", |stats| stats.broker.log.compaction.read_bytes),
    metric!(counter "compaction_written_bytes_total", "Segment bytes that compaction wrote", |stats| stats.broker.log.compaction.written_bytes),
    metric!(counter "compaction_removed_records_total", "Records that compaction left out", |stats| stats.broker.log.compaction.removed_records),
    metric!(gauge "compaction_held_us_max", "The longest that compaction held the core at a time, in microseconds", |stats| stats.broker.log.compaction.held_us_max),
];

/// The metrics of the scrubber, which searches the disk for corruption.
const SCRUB_METRICS: &[CoreMetric] = &[
    metric!(counter "scrub_passes_total", "Scrubs of all data on disk that were completed", |stats| stats.broker.log.scrub.passes),
    metric!(counter "scrub_read_bytes_total", "Bytes read by the scrubber", |stats| stats.broker.log.scrub.read_bytes),
    metric!(counter "scrub_damaged_total", "Corrupt ranges that the scrubber found on disk", |stats| stats.broker.log.scrub.corrupt),
    metric!(counter "scrub_mended_total", "Corrupt ranges that were repaired", |stats| stats.broker.log.scrub.repaired),
];

/// The metrics of the native protocol's listener.
const NATIVE_METRICS: &[CoreMetric] = &[
    metric!(gauge "native_connections", "Open connections of the native protocol", |stats| stats.native.connections_open),
    metric!(counter "native_connections_accepted_total", "Native connections accepted", |stats| stats.native.connections_accepted),
    metric!(counter "native_connections_refused_total", "Native connections above the cap", |stats| stats.native.connections_refused),
    metric!(counter "native_connections_expired_total", "Native connections closed as idle or too slow", |stats| stats.native.connections_expired),
    metric!(counter "native_requests_total", "Native requests read", |stats| stats.native.requests),
    metric!(counter "native_received_bytes_total", "Bytes of native requests", |stats| stats.native.received_bytes),
    metric!(counter "native_responses_total", "Native responses and pushed frames sent", |stats| stats.native.responses),
    metric!(counter "native_sent_bytes_total", "Bytes of native responses", |stats| stats.native.sent_bytes),
];

/// Iterates over all tables of per-core metrics.
fn core_metrics() -> impl Iterator<Item = &'static CoreMetric> {
    [GENERAL_METRICS, COMPACTION_METRICS, SCRUB_METRICS, NATIVE_METRICS].into_iter().flatten()
}

/// The help text of `corelog_core_alive`.
const ALIVE_HELP: &str = "1 while the core makes progress";

/// Describes every metric that `/metrics` exports.
pub fn metric_descriptions() -> Vec<MetricDescription> {
    let describe = |name: &str, kind, help| MetricDescription {
        name: format!("corelog_{name}"),
        kind,
        labels: vec!["core"],
        help,
    };
    let kind_of = |metric: &CoreMetric| {
        if metric.is_counter { MetricKind::Counter } else { MetricKind::Gauge }
    };

    let mut descriptions = describe_metric_table();
    descriptions
        .extend(core_metrics().map(|metric| describe(metric.name, kind_of(metric), metric.help)));
    descriptions.push(describe("core_alive", MetricKind::Gauge, ALIVE_HELP));
    descriptions
}

/// Renders one line per core and metric. Both slices are indexed by core. A core that has not
/// reported yet has only `corelog_core_alive`.
pub(crate) fn render_core_metrics(stats: &[Option<CoreStats>], alive: &[bool]) -> String {
    let mut text = String::new();
    for metric in core_metrics() {
        let kind = if metric.is_counter { "counter" } else { "gauge" };
        let CoreMetric { name, help, .. } = metric;
        push_line(&mut text, format_args!("# HELP corelog_{name} {help}."));
        push_line(&mut text, format_args!("# TYPE corelog_{name} {kind}"));

        for (core, core_stats) in stats.iter().enumerate() {
            if let Some(core_stats) = core_stats {
                let value = (metric.value)(core_stats);
                push_line(&mut text, format_args!("corelog_{name}{{core=\"{core}\"}} {value}"));
            }
        }
    }

    push_line(&mut text, format_args!("# HELP corelog_core_alive {ALIVE_HELP}."));
    push_line(&mut text, format_args!("# TYPE corelog_core_alive gauge"));
    for (core, is_alive) in alive.iter().enumerate() {
        let alive = u64::from(*is_alive);
        push_line(&mut text, format_args!("corelog_core_alive{{core=\"{core}\"}} {alive}"));
    }

    text
}

/// Appends a formatted line to `text`.
fn push_line(text: &mut String, content: std::fmt::Arguments<'_>) {
    writeln!(text, "{content}").expect("writing to a String can't fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_a_unique_name() {
        let mut names: Vec<&str> = core_metrics().map(|m| m.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), core_metrics().count());

        for metric in core_metrics() {
            assert_eq!(metric.is_counter, metric.name.ends_with("_total"), "{}", metric.name);
        }

        let text = render_core_metrics(&[None], &[true]);
        assert!(text.ends_with("corelog_core_alive{core=\"0\"} 1\n"), "{text}");
    }
}
