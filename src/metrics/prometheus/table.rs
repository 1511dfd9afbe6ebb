//! The table of metrics: the name, description and source of each. The reference page is generated
//! from it.

use crate::process_wide::{self, ProcessMetric};
use crate::{
    DegradedPartitionCounts, Hint, IntervalMetrics, LatencyHistogram, MirrorMetrics,
    NAMED_ROWS_MAX, TieredTopicMetrics,
};

/// The Prometheus type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

/// A metric's entry in the reference page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetricDescription {
    pub name: String,
    pub kind: MetricKind,
    pub labels: Vec<&'static str>,
    pub help: &'static str,
}

/// Receives the values of one metric. Each series is identified by the values of its labels.
pub(super) trait SeriesSink {
    /// Adds `value` to a series. For a counter, `value` is the increase during the interval.
    fn add_value(&mut self, labels: &[&str], value: f64);
    /// Adds the durations of one interval to a histogram series.
    fn add_histogram(&mut self, labels: &[&str], latencies: &LatencyHistogram);
}

/// The origin of a metric's values, which also determines how long its series are exposed.
#[derive(Clone, Copy)]
pub(super) enum MetricSource {
    /// Read from each interval. A series stays exposed once it has appeared, which suits labels
    /// with few values.
    Permanent(fn(&IntervalMetrics, &mut dyn SeriesSink)),
    /// Read from each interval. Only the series of the latest interval are exposed.
    Current(fn(&IntervalMetrics, &mut dyn SeriesSink)),
    /// Read from a process-wide metric at each scrape.
    ProcessWide(&'static ProcessMetric),
    /// Written for each scraper by [`super::Scrape::filter`].
    Scraper,
}

/// The definition of one Prometheus metric.
pub(super) struct Metric {
    /// The name without the prefix `corelog_`.
    pub(super) name: &'static str,
    pub(super) kind: MetricKind,
    /// The label names other than `node`, which every metric has.
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
    pub(super) source: MetricSource,
}

impl MetricKind {
    /// Returns the type as a `# TYPE` line spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The name of the readiness gauge. It is not in the table, because it exists before the first
/// interval.
pub(super) const READY_METRIC: &str = "corelog_ready";
pub(super) const READY_HELP: &str =
    "1 if /ready reports that the node is ready. A node that is still starting has no other metric";

/// The table's name of the metric that has the hints.
pub(super) const HINT_METRIC: &str = "hint";

impl Metric {
    /// Returns whether the metric is computed anew for each scraper, and not only filtered.
    pub(super) fn is_per_scraper(&self) -> bool {
        matches!(self.name, HINT_METRIC | "topic_degraded_partitions")
            || self.name.starts_with("group_lag_")
            || matches!(self.source, MetricSource::Scraper)
    }
}

/// Returns the descriptions of `corelog_ready` and of all metrics of this table, in the order of
/// `/metrics`.
pub fn describe_metric_table() -> Vec<MetricDescription> {
    let ready = MetricDescription {
        name: READY_METRIC.to_owned(),
        kind: MetricKind::Gauge,
        labels: Vec::new(),
        help: READY_HELP,
    };
    let table = METRICS.iter().map(|metric| MetricDescription {
        name: format!("corelog_{}", metric.name),
        kind: metric.kind,
        labels: [&["node"], metric.labels].concat(),
        help: metric.help,
    });

    std::iter::once(ready).chain(table).collect()
}

/// Defines `METRICS` from rows of the form `Kind "name" [labels] "help" source;`.
macro_rules! metrics {
    ($($kind:ident $name:literal [$($label:ident),*] $help:literal $source:expr;)*) => {
        pub(super) static METRICS: &[Metric] = &[$(Metric {
            name: $name,
            kind: MetricKind::$kind,
            labels: &[$(stringify!($label)),*],
            help: $help,
            source: $source,
        },)*];
    };
}

/// Builds the source of a metric that has a single series.
macro_rules! single_series {
    (|$metrics:pat_param| $value:expr) => {
        MetricSource::Current(|$metrics, sink| sink.add_value(&[], ToF64::to_f64($value)))
    };
}

/// Builds the source of a metric that has one series per row of a list.
macro_rules! series_per_row {
    ($($list:ident).+, |$row:ident| [$($label:expr),*] $value:expr) => {
        MetricSource::Current(|metrics, sink| {
            for $row in &metrics.$($list).+ {
                sink.add_value(&[$(&$label.to_string()),*], ToF64::to_f64($value));
            }
        })
    };
}

/// Converts a value to `f64`, the only type of a Prometheus sample.
trait ToF64 {
    fn to_f64(self) -> f64;
}

macro_rules! impl_to_f64 {
    ($($type:ty: $convert:expr;)*) => {$(
        impl ToF64 for $type {
            fn to_f64(self) -> f64 {
                $convert(self)
            }
        }
    )*};
}

impl_to_f64! {
    f64: std::convert::identity;
    u64: |count| count as f64;
    u32: f64::from;
    i32: f64::from;
    bool: f64::from;
}

metrics! {
    Gauge "node_info" [version] "Always 1. Join with it to add the label node to the per-core metrics"
        MetricSource::Current(|_, sink| sink.add_value(&[env!("CARGO_PKG_VERSION")], 1.0));
    Gauge "cluster_info" [cluster_id] "Always 1. The label identifies the node's cluster"
        MetricSource::Current(|metrics, sink| metrics.cluster_id.iter().for_each(|id| sink.add_value(&[id], 1.0)));
    Gauge "hint" [kind, peer, core, topic, partition, group, client_id] "1 for each active hint of this node; the labels identify the cause. Alerts are based on it. Absent while no hint is active"
        MetricSource::Current(collect_hints);
    Gauge "scrape_missing_acl" [operation, resource_type] "1 if this scrape lacks series, because its user may not describe all topics or groups. Absent for a user with the ACLs of --monitor"
        MetricSource::Scraper;
    Gauge "nodes" [] "Nodes in the cluster" single_series!(|f| f.cluster.nodes);
    Gauge "unreachable_nodes" [] "Nodes that this node cannot reach"
        single_series!(|f| f.peers.iter().filter(|p| !p.is_reachable).count() as u64);
    Gauge "peer_reachable" [peer] "1 if this node can reach the peer"
        series_per_row!(peers, |p| [p.node] p.is_reachable);
    Gauge "controller_quorum_reachable" [] "1 if this node can reach a majority of the controller quorum"
        single_series!(|f| f.cluster.has_quorum);
    Gauge "controller_id" [] "The node id of the active controller, or -1 if this node cannot reach one"
        single_series!(|f| f.cluster.controller.unwrap_or(-1));
    Gauge "partitions" [] "Partitions in the cluster" single_series!(|f| f.cluster.partitions);
    Gauge "leader_partitions" [] "Partitions that this node leads" single_series!(|f| f.cluster.leader_partitions);
    Gauge "offline_partitions" [] "Partitions in the cluster whose leader or quorum this node cannot reach"
        single_series!(|f| f.cluster.degraded.offline);
    Gauge "under_replicated_partitions" [] "Partitions in the cluster with a replica that is out of sync or unreachable, excluding offline partitions"
        single_series!(|f| f.cluster.degraded.under_replicated);
    Gauge "under_min_isr_partitions" [] "Partitions in the cluster with fewer in-sync replicas than min.insync.replicas"
        single_series!(|f| f.cluster.degraded.below_min_isr);
    Gauge "peer_out_of_sync_replicas" [peer] "Replicas on the peer that are not in the ISR"
        series_per_row!(peers, |p| [p.node] p.out_of_sync);
    Gauge "peer_lag_bytes" [peer] "Bytes that the peer has yet to replicate from the partitions that this node leads, estimated from their mean batch size"
        series_per_row!(peers, |p| [p.node] p.lag_bytes);
    Gauge "peer_lag_seconds" [peer] "Replication lag of the peer: the longest time since it last had all committed records of a partition that this node leads"
        series_per_row!(peers, |p| [p.node] p.lag_seconds);
    Gauge "peer_repair_yielding" [peer] "1 while this node slows down a repair or reassignment to the peer, to protect the latency of producers"
        series_per_row!(peers, |p| [p.node] p.is_repair_yielding);
    Counter "leader_elections_total" [reason] "Leader elections that this node has won, by reason: start, transfer, leader_lost or timeout"
        series_per_row!(cluster.elections, |e| [e.name] e.count);
    Gauge "moving_partitions" [reason] "Partitions in the cluster that are being reassigned, by reason: requested, drain, replicas (some are missing) or balance"
        series_per_row!(cluster.moving, |m| [m.name] m.count);

    Counter "api_requests_total" [api] "Requests received over the Kafka protocol and the native protocol" MetricSource::Permanent(collect_request_counts);
    Counter "api_errors_total" [api, error] "Responses with an error, by the first error in each response" MetricSource::Permanent(collect_error_counts);
    Histogram "request_duration_seconds" [api, phase] "Request latency by phase. The phase total is the sum of queue, handle and send. For produce requests, handle includes hop, flush and replication"
        MetricSource::Permanent(collect_request_durations);
    Counter "core_busy_seconds_total" [core] "Time that the core has spent working, excluding waiting and spinning"
        MetricSource::Permanent(collect_core_busy_seconds);

    Histogram "flush_duration_seconds" [] "Duration of journal flushes, including the write"
        MetricSource::Permanent(|f, sink| sink.add_histogram(&[], &f.flushes));
    Gauge "flush_running_seconds" [] "Age of the oldest flush that is still in progress" single_series!(|f| f.flush_running_seconds);
    Gauge "background_backlog_bytes" [kind] "Bytes that background disk work has yet to process, by kind: settling, journal_growth, compaction, scrubbing, repair, deletion, cold_read or upload"
        series_per_row!(background, |w| [w.kind] w.backlog_bytes);
    Counter "background_bytes_total" [kind] "Bytes that background disk work has read, written or deleted"
        series_per_row!(background, |w| [w.kind] w.done_bytes);
    Histogram "background_step_seconds" [kind] "Time for which one step of background disk work held a core before other tasks could run"
        MetricSource::Permanent(|f, sink| f.background.iter().for_each(|w| sink.add_histogram(&[w.kind], &w.steps)));
    Gauge "disk_size_bytes" [] "Size of the data directory's file system" single_series!(|f| f.disk.total_bytes);
    Gauge "disk_free_bytes" [] "Free space in the data directory's file system" single_series!(|f| f.disk.free_bytes);
    Gauge "disk_reserve_bytes" [] "Free space below which appends are refused" single_series!(|f| f.disk.reserve_bytes);
    Gauge "disk_full_in_seconds" [] "Estimated time until free space falls to the reserve at the current rate, or +Inf if the disk is not filling up"
        single_series!(|f| f.disk.full_in_seconds.map_or(f64::INFINITY, ToF64::to_f64));

    Counter "topic_in_bytes_total" [topic] "Bytes of record batches that producers have written to this node"
        series_per_row!(topics, |t| [t.name] t.traffic.in_bytes);
    Counter "topic_in_records_total" [topic] "Records that producers have written to this node" series_per_row!(topics, |t| [t.name] t.traffic.in_records);
    Counter "topic_in_batches_total" [topic] "Record batches that producers have written to this node" series_per_row!(topics, |t| [t.name] t.traffic.in_batches);
    Counter "topic_out_bytes_total" [topic] "Bytes of record batches that consumers have read from this node"
        series_per_row!(topics, |t| [t.name] t.traffic.out_bytes);
    Counter "topic_written_bytes_total" [topic] "Bytes that this node's replicas have committed, as leaders or followers"
        series_per_row!(topics, |t| [t.name] t.written_bytes);
    Gauge "topic_size_bytes" [topic] "Size of the topic's replicas on this node" series_per_row!(topics, |t| [t.name] t.size_bytes);
    Gauge "topic_partitions" [topic] "Partitions of the topic in the whole cluster" series_per_row!(topics, |t| [t.name] t.partitions);
    Gauge "topic_degraded_partitions" [topic, state] "Partitions of the topic by state: offline, under_replicated or under_min_isr. Absent while the count is 0"
        MetricSource::Current(collect_degraded_partitions);
    Counter "hot_partition_in_bytes_total" [topic, partition] "Bytes produced to a partition while it was one of the 20 busiest that this node leads"
        series_per_row!(hot_partitions, |p| [p.topic, p.partition] p.traffic.in_bytes);
    Counter "hot_partition_busy_seconds_total" [topic, partition] "Core time spent on a partition while it was one of the 20 busiest that this node leads, estimated from its share of the core's batches and bytes"
        MetricSource::Current(collect_partition_busy_seconds);

    Gauge "group_lag_records" [group] "Records that the group has yet to consume and commit, excluding deleted records"
        series_per_row!(groups, |g| [g.id] g.lag_records);
    Gauge "group_lag_seconds" [group] "Age of the oldest record that the group has not committed"
        series_per_row!(groups, |g| [g.id] g.lag_seconds);
    Gauge "group_members" [group] "Members of the group. Absent for share groups" MetricSource::Current(collect_group_members);
    Gauge "group_lag_info" [group, topic] "Always 1. The label topic identifies the topic in which the group lags most" MetricSource::Current(collect_group_lag_topics);

    Gauge "mirror_state" [topic, role, state] "Always 1. The label state is the worst state among the topic's mirrored partitions that this node leads: idle, running, waiting, silent, stopped or stranded"
        MetricSource::Current(collect_mirror_states);
    Gauge "mirror_lag_records" [topic] "Offsets that have yet to be mirrored, in either direction, in the partitions that this node leads. Absent unless all these partitions are in the state running"
        MetricSource::Current(|f, sink| collect_mirror_values(f, sink, |m| m.lag_records));
    Gauge "mirror_lag_seconds" [topic] "Time since the mirror process first saw the oldest offset that has yet to be mirrored"
        MetricSource::Current(|f, sink| collect_mirror_values(f, sink, |m| m.lag_seconds));
    Gauge "mirror_skipped_offsets" [topic] "Offsets that the source deleted before they were mirrored"
        MetricSource::Current(|f, sink| collect_mirror_values(f, sink, |m| Some(m.skipped_offsets)));

    Gauge "tier_state" [topic, state] "Always 1. The label state is the worst state among the topic's tiered partitions that this node leads: ok, copy_disabled, read_only, behind, open_transaction, bucket_error, corrupt_records or object_lost"
        MetricSource::Current(collect_tier_states);
    Gauge "tier_pending_bytes" [topic] "Estimated bytes that wait for their upload, in the partitions that this node leads"
        MetricSource::Current(|f, sink| collect_tier_values(f, sink, |t| t.pending_bytes));
    Gauge "tier_pending_seconds" [topic] "Time for which the oldest record has waited for its upload. Up to an hour is normal"
        MetricSource::Current(|f, sink| collect_tier_values(f, sink, |t| t.pending_seconds));
    Gauge "tier_remote_bytes" [topic] "Size in the bucket of the partitions that this node leads"
        MetricSource::Current(|f, sink| collect_tier_values(f, sink, |t| t.remote_bytes));
    Counter "tier_requests_total" [operation] "Requests to the bucket, by operation: put, get, list or delete"
        series_per_row!(tier.requests, |r| [r.operation] r.requests);
    Counter "tier_request_errors_total" [operation] "Requests to the bucket that have failed"
        series_per_row!(tier.requests, |r| [r.operation] r.errors);
    Counter "tier_transferred_bytes_total" [operation] "Bytes of objects that were uploaded (put) or downloaded (get)"
        series_per_row!(tier.requests, |r| [r.operation] r.bytes);

    Counter "client_requests_total" [principal, client_id] "Requests received from the client"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.requests);
    Counter "client_received_bytes_total" [principal, client_id] "Bytes of requests received from the client"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.received_bytes);
    Counter "client_sent_bytes_total" [principal, client_id] "Bytes of responses sent to the client"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.sent_bytes);
    Counter "client_produce_requests_total" [principal, client_id] "Produce requests received from the client"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.produce_requests);
    Counter "client_produce_bytes_total" [principal, client_id] "Bytes of produce requests received from the client"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.produce_bytes);
    Counter "client_busy_seconds_total" [principal, client_id] "Time spent on the client's requests by the cores that serve its connections"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.busy_seconds);
    Gauge "client_connections" [principal, client_id] "Open connections from the client to this node"
        series_per_row!(clients, |c| [c.principal, c.client_id] c.connections);
    Gauge "client_throttled" [principal, client_id, quota] "1 if the quota has delayed the client on this node in the last second. Absent otherwise"
        MetricSource::Current(collect_throttled_clients);

    Gauge "certificate_expiry_timestamp_seconds" [certificate] "Expiry time of the certificate, in seconds since 1970"
        MetricSource::ProcessWide(&process_wide::CERTIFICATE_EXPIRY);
    Gauge "certificate_lifetime_seconds" [certificate] "Total validity period of the node's or a listener's certificate"
        MetricSource::ProcessWide(&process_wide::CERTIFICATE_LIFETIME);
    Counter "tls_handshakes_failed_total" [listener] "TLS handshakes that failed" MetricSource::ProcessWide(&process_wide::HANDSHAKES_FAILED);
    Counter "logins_failed_total" [mechanism] "Logins that were refused" MetricSource::ProcessWide(&process_wide::LOGINS_FAILED);
    Counter "requests_denied_total" [operation] "Operations that were denied because the ACLs do not allow them" MetricSource::ProcessWide(&process_wide::REQUESTS_DENIED);
    Counter "produce_errors_total" [topic] "Produced batches that were refused or have timed out, except for those that a producer sends again to a new leader. Unknown topics, and those after the first 100, share one series"
        MetricSource::ProcessWide(&process_wide::PRODUCE_ERRORS);
    Counter "audit_lines_dropped_total" [] "Lines of the audit log that were not written"
        MetricSource::ProcessWide(&process_wide::AUDIT_LINES_DROPPED);
    Counter "connections_limited_total" [limit] "Connections that were closed because a limit was reached, by the name of the setting or quota"
        MetricSource::ProcessWide(&process_wide::CONNECTIONS_LIMITED);
    Counter "throttled_seconds_total" [quota] "Time for which clients were throttled by quotas"
        MetricSource::ProcessWide(&process_wide::THROTTLED_SECONDS);
    Counter "registry_requests_total" [status] "Responses of the schema registry, by HTTP status. 500 means that the client must retry"
        MetricSource::ProcessWide(&process_wide::REGISTRY_REQUESTS);
    Counter "registry_request_seconds_total" [] "Time that the schema registry has taken for its responses"
        MetricSource::ProcessWide(&process_wide::REGISTRY_REQUEST_SECONDS);
}

fn collect_request_counts(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for request in &metrics.requests {
        sink.add_value(&[&request.api], request.count.to_f64());
    }
}

/// Emits the number of error responses by API and error.
fn collect_error_counts(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for request in &metrics.requests {
        for error in &request.errors {
            sink.add_value(&[&request.api, &error.name], error.count.to_f64());
        }
    }
}

/// Emits a latency histogram for each API and phase.
fn collect_request_durations(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for request in &metrics.requests {
        for (phase, latencies) in &request.phases {
            sink.add_histogram(&[&request.api, phase.name()], latencies);
        }
    }
}

fn collect_core_busy_seconds(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for core in &metrics.cores {
        sink.add_value(&[&core.core.to_string()], core.busy_fraction * metrics.seconds);
    }
}

/// Emits each topic's number of partitions in each degraded state, unless it is 0.
fn collect_degraded_partitions(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for topic in &metrics.topics {
        let DegradedPartitionCounts { offline, under_replicated, below_min_isr } = topic.degraded;
        let states = [
            ("offline", offline),
            ("under_replicated", under_replicated),
            ("under_min_isr", below_min_isr),
        ];

        for (state, count) in states.into_iter().filter(|(_, count)| *count > 0) {
            sink.add_value(&[&topic.name, state], count.to_f64());
        }
    }
}

/// Emits the estimated core time of each hot partition.
fn collect_partition_busy_seconds(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for hot in &metrics.hot_partitions {
        let core = metrics.cores.iter().find(|core| core.core == hot.core);
        let seconds =
            core.map_or(0.0, |core| core.busy_fraction * metrics.seconds * hot.core_share);
        sink.add_value(&[&hot.topic, &hot.partition.to_string()], seconds);
    }
}

/// Emits the member count of each group, except for share groups.
fn collect_group_members(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for group in &metrics.groups {
        if let Some(members) = group.members {
            sink.add_value(&[&group.id], members.to_f64());
        }
    }
}

/// Emits a series per group that names the topic in which it lags most.
fn collect_group_lag_topics(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for group in &metrics.groups {
        if let Some(topic) = &group.topic {
            sink.add_value(&[&group.id, topic], 1.0);
        }
    }
}

/// Emits a series for each client and each quota that throttles it.
fn collect_throttled_clients(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for client in &metrics.limited_clients {
        for quota in &client.throttled_by {
            sink.add_value(&[&client.principal, &client.id, quota], 1.0);
        }
    }
}

fn collect_mirror_states(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for mirror in metrics.mirrors.iter().take(NAMED_ROWS_MAX) {
        sink.add_value(&[&mirror.topic, &mirror.role, mirror.state.name()], 1.0);
    }
}

/// Emits the result of `value` for each mirrored topic, unless it is `None`.
fn collect_mirror_values(
    metrics: &IntervalMetrics,
    sink: &mut dyn SeriesSink,
    value: fn(&MirrorMetrics) -> Option<u64>,
) {
    for mirror in metrics.mirrors.iter().take(NAMED_ROWS_MAX) {
        if let Some(value) = value(mirror) {
            sink.add_value(&[&mirror.topic], value.to_f64());
        }
    }
}

fn collect_tier_states(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    for tiered in metrics.tier.topics.iter().take(NAMED_ROWS_MAX) {
        sink.add_value(&[&tiered.topic, tiered.state.name()], 1.0);
    }
}

/// Emits the result of `value` for each tiered topic.
fn collect_tier_values(
    metrics: &IntervalMetrics,
    sink: &mut dyn SeriesSink,
    value: fn(&TieredTopicMetrics) -> u64,
) {
    for tiered in metrics.tier.topics.iter().take(NAMED_ROWS_MAX) {
        sink.add_value(&[&tiered.topic], value(tiered).to_f64());
    }
}

/// Emits a series of `corelog_hint` for each active hint.
fn collect_hints(metrics: &IntervalMetrics, sink: &mut dyn SeriesSink) {
    // Outages have no rule, so they are not in the list of hints.
    if !metrics.cluster.has_quorum {
        sink.add_value(&[Hint::QUORUM_LOST], 1.0);
    }
    for peer in metrics.peers.iter().filter(|peer| !peer.is_reachable) {
        sink.add_value(&[Hint::NODE_DOWN, &peer.node.to_string()], 1.0);
    }

    for hint in &metrics.hints {
        let core = hint.core.map(|core| core.to_string());
        let partition = hint.partition.map(|index| index.to_string());
        let cause_labels = [&core, &hint.topic, &partition, &hint.group, &hint.client];
        // Prometheus treats an empty label as absent. The second label is `peer`.
        let mut labels = vec![hint.kind.as_str(), ""];
        labels.extend(cause_labels.map(|label| label.as_deref().unwrap_or_default()));
        sink.add_value(&labels, 1.0);
    }
}
