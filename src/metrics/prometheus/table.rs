//! The table of metrics: names, meanings, and where each is found in the figures. The reference is made from it.

use crate::tallies::{self, Tally};
use crate::{Degraded, Figures, Hint, Latencies, Mirror, NAMED_MAX};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// A metric as the reference lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Description {
    pub name: String,
    pub kind: Kind,
    pub labels: Vec<&'static str>,
    pub help: &'static str,
}

/// Takes the series of one metric, by the values of their labels. A counter's value is what it has grown by.
pub(super) trait Rows {
    fn put(&mut self, labels: &[&str], value: f64);
    fn spread(&mut self, labels: &[&str], latencies: &Latencies);
}

#[derive(Clone, Copy)]
pub(super) enum Source {
    /// Its series stay once they were there, because their labels have few values.
    Lasting(fn(&Figures, &mut dyn Rows)),
    /// Only the series are shown that the last figures have.
    Current(fn(&Figures, &mut dyn Rows)),
    Tally(&'static Tally),
}

pub(super) struct Metric {
    /// Without `corelog_`.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// Beside `node`, which all have.
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
    pub(super) source: Source,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

pub(super) const READY: &str = "corelog_ready";
pub(super) const READY_HELP: &str =
    "1 while /ready says yes. The only metric of a node that still starts";

/// All of this table, in the order of `/metrics`.
pub fn described() -> Vec<Description> {
    let ready = Description {
        name: READY.to_owned(),
        kind: Kind::Gauge,
        labels: Vec::new(),
        help: READY_HELP,
    };
    let all = METRICS.iter().map(|metric| Description {
        name: format!("corelog_{}", metric.name),
        kind: metric.kind,
        labels: [&["node"], metric.labels].concat(),
        help: metric.help,
    });
    std::iter::once(ready).chain(all).collect()
}

macro_rules! metrics {
    ($($kind:ident $name:literal [$($label:ident),*] $help:literal $source:expr;)*) => {
        pub(super) static METRICS: &[Metric] = &[$(Metric {
            name: $name,
            kind: Kind::$kind,
            labels: &[$(stringify!($label)),*],
            help: $help,
            source: $source,
        },)*];
    };
}

/// One series.
macro_rules! one {
    (|$figures:pat_param| $value:expr) => {
        Source::Current(|$figures, rows| rows.put(&[], Number::float($value)))
    };
}

/// A series for each row of a list.
macro_rules! each {
    ($($list:ident).+, |$row:ident| [$($label:expr),*] $value:expr) => {
        Source::Current(|figures, rows| {
            for $row in &figures.$($list).+ {
                rows.put(&[$(&$label.to_string()),*], Number::float($value));
            }
        })
    };
}

trait Number {
    fn float(self) -> f64;
}

macro_rules! numbers {
    ($($type:ty: $convert:expr;)*) => {$(
        impl Number for $type {
            fn float(self) -> f64 {
                $convert(self)
            }
        }
    )*};
}

numbers! {
    f64: std::convert::identity;
    u64: |count| count as f64;
    u32: f64::from;
    i32: f64::from;
    bool: f64::from;
}

metrics! {
    Gauge "node_info" [version] "Always 1. Gives the metrics of cores their node"
        Source::Current(|_, rows| rows.put(&[env!("CARGO_PKG_VERSION")], 1.0));
    Gauge "hint" [kind, peer, core, topic, partition, group, client_id] "1 while this node has a hint, with its culprit. Alerts fire on it. No series while there is none"
        Source::Current(hints);
    Gauge "nodes" [] "Nodes of the cluster" one!(|f| f.cluster.nodes);
    Gauge "unreachable_nodes" [] "Nodes that this node does not reach"
        one!(|f| f.peers.iter().filter(|p| !p.is_reachable).count() as u64);
    Gauge "peer_reachable" [peer] "1 while this node reaches another one"
        each!(peers, |p| [p.node] p.is_reachable);
    Gauge "controller_quorum_reachable" [] "1 while this node reaches a majority of the controller quorum"
        one!(|f| f.cluster.has_quorum);
    Gauge "controller_id" [] "The node id of the active controller, or -1 if this node reaches none"
        one!(|f| f.cluster.controller.unwrap_or(-1));
    Gauge "partitions" [] "Partitions of the cluster" one!(|f| f.cluster.partitions);
    Gauge "leader_partitions" [] "Partitions that this node leads" one!(|f| f.cluster.led);
    Gauge "offline_partitions" [] "Partitions of the cluster whose leader or quorum this node does not reach"
        one!(|f| f.cluster.degraded.offline);
    Gauge "under_replicated_partitions" [] "Partitions of the cluster with a replica that is out of sync or unreachable"
        one!(|f| f.cluster.degraded.under_replicated);
    Gauge "under_min_isr_partitions" [] "Partitions of the cluster below min.insync.replicas"
        one!(|f| f.cluster.degraded.below_min_isr);
    Gauge "peer_out_of_sync_replicas" [peer] "Replicas on another node that are not in the ISR"
        each!(peers, |p| [p.node] p.out_of_sync);
    Gauge "peer_lag_bytes" [peer] "What another node lacks of the partitions that this node leads, estimated from their mean batch size"
        each!(peers, |p| [p.node] p.lag_bytes);
    Gauge "peer_lag_seconds" [peer] "The longest time since another node had all committed records of a partition that this node leads"
        each!(peers, |p| [p.node] p.lag_seconds);
    Gauge "peer_repair_yielding" [peer] "1 while this node slows down a repair or move to another node, so that producers don't feel it"
        each!(peers, |p| [p.node] p.is_repair_yielding);
    Counter "leader_elections_total" [reason] "Leaderships that this node has won: at a start, by a transfer, after leader_lost or a timeout"
        each!(cluster.elections, |e| [e.name] e.count);
    Gauge "moving_partitions" [reason] "Partitions of the cluster whose replicas are changing: requested, for a drain, for missing replicas or for balance"
        each!(cluster.moving, |m| [m.name] m.count);

    Counter "api_requests_total" [api] "Requests of both protocols" Source::Lasting(requests);
    Counter "api_errors_total" [api, error] "Responses with an error, by their first one" Source::Lasting(errors);
    Histogram "request_duration_seconds" [api, phase] "Time of requests: total, which is queue, handle and send; hop, flush and replication are parts of a produce's handle"
        Source::Lasting(durations);
    Counter "core_busy_seconds_total" [core] "Time in which a core has worked, and not waited or spun"
        Source::Lasting(busy);

    Histogram "flush_duration_seconds" [] "Time of the journals' flushes, each with its write"
        Source::Lasting(|f, rows| rows.spread(&[], &f.flushes));
    Gauge "flush_running_seconds" [] "Age of the oldest flush that has not ended" one!(|f| f.flush_running_seconds);
    Gauge "background_backlog_bytes" [kind] "Bytes that the disk's background work has left to do: settling, journal_growth, compaction, scrubbing, repair, deletion or cold_read"
        each!(background, |w| [w.kind] w.backlog_bytes);
    Counter "background_bytes_total" [kind] "Bytes that this work has read, written or deleted"
        each!(background, |w| [w.kind] w.done_bytes);
    Histogram "background_step_seconds" [kind] "Time for which this work held a core before other tasks could run"
        Source::Lasting(|f, rows| f.background.iter().for_each(|w| rows.spread(&[w.kind], &w.steps)));
    Gauge "disk_size_bytes" [] "Size of the data directory's file system" one!(|f| f.disk.total_bytes);
    Gauge "disk_free_bytes" [] "Free space of that file system" one!(|f| f.disk.free_bytes);
    Gauge "disk_reserve_bytes" [] "Free space below which appends are refused" one!(|f| f.disk.reserve_bytes);
    Gauge "disk_full_in_seconds" [] "Time until the reserve is reached at the present pace, or +Inf"
        one!(|f| f.disk.full_in_seconds.map_or(f64::INFINITY, Number::float));

    Counter "topic_in_bytes_total" [topic] "Bytes of batches that producers have written to this node"
        each!(topics, |t| [t.name] t.traffic.in_bytes);
    Counter "topic_in_records_total" [topic] "Records in those batches" each!(topics, |t| [t.name] t.traffic.in_records);
    Counter "topic_in_batches_total" [topic] "Those batches" each!(topics, |t| [t.name] t.traffic.in_batches);
    Counter "topic_out_bytes_total" [topic] "Bytes of batches that consumers have read from this node"
        each!(topics, |t| [t.name] t.traffic.out_bytes);
    Counter "topic_written_bytes_total" [topic] "Bytes that this node's replicas have committed, as leaders or followers"
        each!(topics, |t| [t.name] t.written_bytes);
    Gauge "topic_size_bytes" [topic] "Size of this node's replicas" each!(topics, |t| [t.name] t.size_bytes);
    Gauge "topic_partitions" [topic] "Partitions of a topic in the cluster" each!(topics, |t| [t.name] t.partitions);
    Gauge "topic_degraded_partitions" [topic, state] "Partitions that are offline, under_replicated or under_min_isr. No series while there is none"
        Source::Current(degraded);
    Counter "hot_partition_in_bytes_total" [topic, partition] "Bytes produced to a partition while it was one of the 20 busiest that this node leads"
        each!(hot_partitions, |p| [p.topic, p.partition] p.traffic.in_bytes);
    Counter "hot_partition_busy_seconds_total" [topic, partition] "Its core's time meanwhile, estimated from its share of the core's batches and bytes"
        Source::Current(partition_time);

    Gauge "group_lag_records" [group] "Records that a group has yet to read and commit, of those that exist"
        each!(groups, |g| [g.id] g.lag_records);
    Gauge "group_lag_seconds" [group] "Time for which the oldest record has waited that a group has not committed"
        each!(groups, |g| [g.id] g.lag_seconds);
    Gauge "group_members" [group] "Members of a group that is no share group" Source::Current(members);
    Gauge "group_lag_info" [group, topic] "Always 1. Names the topic in which a group lags most" Source::Current(worst);

    Gauge "mirror_state" [topic, role, state] "Always 1. The worst state of the mirrored partitions that this node leads: idle, running, waiting, silent, stopped or stranded"
        Source::Current(mirror_states);
    Gauge "mirror_lag_records" [topic] "Offsets of those partitions that have yet to be mirrored, in either direction. No series unless all are running"
        Source::Current(|f, rows| mirrors(f, rows, |m| m.lag_records));
    Gauge "mirror_lag_seconds" [topic] "Time since the mirror process first saw the oldest of these offsets"
        Source::Current(|f, rows| mirrors(f, rows, |m| m.lag_seconds));
    Gauge "mirror_skipped_offsets" [topic] "Offsets that the source has deleted before the present mirror process could read them"
        Source::Current(|f, rows| mirrors(f, rows, |m| Some(m.skipped_offsets)));

    Counter "client_requests_total" [principal, client_id] "Requests of a client"
        each!(clients, |c| [c.principal, c.client_id] c.requests);
    Counter "client_received_bytes_total" [principal, client_id] "Bytes of its requests"
        each!(clients, |c| [c.principal, c.client_id] c.received_bytes);
    Counter "client_sent_bytes_total" [principal, client_id] "Bytes of its responses"
        each!(clients, |c| [c.principal, c.client_id] c.sent_bytes);
    Counter "client_produce_requests_total" [principal, client_id] "Its produce requests"
        each!(clients, |c| [c.principal, c.client_id] c.produce_requests);
    Counter "client_produce_bytes_total" [principal, client_id] "Bytes of its produce requests"
        each!(clients, |c| [c.principal, c.client_id] c.produce_bytes);
    Counter "client_busy_seconds_total" [principal, client_id] "Time in which the cores of its connections have worked on its requests"
        each!(clients, |c| [c.principal, c.client_id] c.busy_seconds);
    Gauge "client_connections" [principal, client_id] "Its open connections"
        each!(clients, |c| [c.principal, c.client_id] c.connections);

    Gauge "certificate_expiry_timestamp_seconds" [certificate] "When a certificate expires, in seconds since 1970"
        Source::Tally(&tallies::CERTIFICATE_EXPIRY);
    Gauge "certificate_lifetime_seconds" [certificate] "Time for which the certificate of the node or of a listener was issued"
        Source::Tally(&tallies::CERTIFICATE_LIFETIME);
    Counter "tls_handshakes_failed_total" [listener] "TLS handshakes that failed" Source::Tally(&tallies::HANDSHAKES_FAILED);
    Counter "logins_failed_total" [mechanism] "Logins that were refused" Source::Tally(&tallies::LOGINS_FAILED);
    Counter "requests_denied_total" [operation] "Operations that no ACL has allowed" Source::Tally(&tallies::REQUESTS_DENIED);
    Counter "audit_lines_dropped_total" [] "Lines of the audit log that were not written"
        Source::Tally(&tallies::AUDIT_LINES_DROPPED);
    Counter "connections_limited_total" [limit] "Connections that were closed at a limit, by its setting or quota"
        Source::Tally(&tallies::CONNECTIONS_LIMITED);
    Counter "throttled_seconds_total" [quota] "Time for which quotas have held clients back"
        Source::Tally(&tallies::THROTTLED_SECONDS);
}

fn requests(figures: &Figures, rows: &mut dyn Rows) {
    for request in &figures.requests {
        rows.put(&[&request.api], request.count.float());
    }
}

fn errors(figures: &Figures, rows: &mut dyn Rows) {
    for request in &figures.requests {
        for error in &request.errors {
            rows.put(&[&request.api, &error.name], error.count.float());
        }
    }
}

fn durations(figures: &Figures, rows: &mut dyn Rows) {
    for request in &figures.requests {
        for (phase, latencies) in &request.phases {
            rows.spread(&[&request.api, phase.name()], latencies);
        }
    }
}

fn busy(figures: &Figures, rows: &mut dyn Rows) {
    for core in &figures.cores {
        rows.put(&[&core.core.to_string()], core.busy * figures.seconds);
    }
}

fn degraded(figures: &Figures, rows: &mut dyn Rows) {
    for topic in &figures.topics {
        let Degraded {
            offline,
            under_replicated,
            below_min_isr,
        } = topic.degraded;
        let states = [
            ("offline", offline),
            ("under_replicated", under_replicated),
            ("under_min_isr", below_min_isr),
        ];
        for (state, count) in states.into_iter().filter(|(_, count)| *count > 0) {
            rows.put(&[&topic.name, state], count.float());
        }
    }
}

fn partition_time(figures: &Figures, rows: &mut dyn Rows) {
    for hot in &figures.hot_partitions {
        let core = figures.cores.iter().find(|core| core.core == hot.core);
        let seconds = core.map_or(0.0, |core| core.busy * figures.seconds * hot.core_share);
        rows.put(&[&hot.topic, &hot.partition.to_string()], seconds);
    }
}

fn members(figures: &Figures, rows: &mut dyn Rows) {
    for group in &figures.groups {
        if let Some(members) = group.members {
            rows.put(&[&group.id], members.float());
        }
    }
}

fn worst(figures: &Figures, rows: &mut dyn Rows) {
    for group in &figures.groups {
        if let Some(topic) = &group.topic {
            rows.put(&[&group.id, topic], 1.0);
        }
    }
}

fn mirror_states(figures: &Figures, rows: &mut dyn Rows) {
    for mirror in figures.mirrors.iter().take(NAMED_MAX) {
        rows.put(&[&mirror.topic, &mirror.role, mirror.state.name()], 1.0);
    }
}

fn mirrors(figures: &Figures, rows: &mut dyn Rows, value: fn(&Mirror) -> Option<u64>) {
    for mirror in figures.mirrors.iter().take(NAMED_MAX) {
        if let Some(value) = value(mirror) {
            rows.put(&[&mirror.topic], value.float());
        }
    }
}

fn hints(figures: &Figures, rows: &mut dyn Rows) {
    if !figures.cluster.has_quorum {
        rows.put(&[Hint::QUORUM_LOST], 1.0);
    }
    for peer in figures.peers.iter().filter(|peer| !peer.is_reachable) {
        rows.put(&[Hint::NODE_DOWN, &peer.node.to_string()], 1.0);
    }
    for hint in &figures.hints {
        let core = hint.core.map(|core| core.to_string());
        let partition = hint.partition.map(|index| index.to_string());
        let culprit = [&core, &hint.topic, &partition, &hint.group, &hint.client];
        // Prometheus takes an empty label as none.
        let mut labels = vec![hint.kind.as_str(), ""];
        labels.extend(culprit.map(|label| label.as_deref().unwrap_or_default()));
        rows.put(&labels, 1.0);
    }
}
