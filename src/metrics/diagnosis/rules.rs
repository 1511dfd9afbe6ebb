//! The rules by which a node derives hints from its metrics, and the message of each hint.
//!
//! Each hint needs a test that provokes it, and one in which it stays silent.

use super::backlogs::{BacklogTracker, GROWTH_MINUTES};
use super::disk::{DiskForecast, slow_flush_us};
use super::groups::LagHistories;
use super::hint::Hint;
use super::sampled::SampledFinding;
use crate::humanize::{
    format_bytes, format_count, format_micros, format_name, format_quantity, format_seconds,
    format_trend,
};
use crate::recent::{ClientRates, ConsumerGroupMetrics, CoreUtilization, RecentMetrics};
use crate::throttling::LimitedClient;

/// The utilization from which a core is hot.
const HOT_CORE_PERCENT: u8 = 80;
/// The share of its topic's writes from which a partition is hot, unless its load is negligible.
const SKEWED_WRITES_PERCENT: u8 = 80;
/// The write rate below which a partition's skew causes no hint.
const SKEWED_BYTES_PER_SECOND_MIN: u64 = 500_000;
/// The core utilization below which a partition's skew causes no hint.
const SKEWED_CORE_PERCENT_MIN: u8 = 10;
/// The share of a core's work from which a topic or partition is named as the cause.
const CAUSE_SHARE_PERCENT_MIN: u8 = 40;
/// The disk usage that causes a hint even if it doesn't grow.
const NEARLY_FULL_PERCENT: u64 = 90;
/// The rate of produce requests below which tiny batches cost too little to cause a hint.
const TINY_REQUESTS_PER_SECOND_MIN: u64 = 500;
/// The mean size below which a client's produce requests count as tiny.
const TINY_REQUEST_BYTES: u64 = 1_024;
/// The highest rate of small produce requests that one connection sends with `linger.ms=5`.
const LINGER_REQUESTS_PER_SECOND: u64 = 200;
/// The quotas that slow down a consumer.
const CONSUMER_QUOTAS: [&str; 2] = ["consumer_byte_rate", "request_percentage"];

/// The metrics and history against which the hint rules are evaluated each second.
#[derive(Clone, Copy)]
pub(crate) struct RuleInput<'a> {
    pub(crate) node: i32,
    /// The number of nodes in the cluster.
    pub(crate) node_count: usize,
    pub(crate) metrics: &'a RecentMetrics,
    pub(crate) forecast: &'a DiskForecast,
    pub(crate) lags: &'a LagHistories,
    pub(crate) backlogs: &'a BacklogTracker,
    pub(crate) findings: &'a [SampledFinding],
}

/// Returns a hint if the node's flushes are slow. The hint states whether producers are affected.
pub(super) fn detect_slow_disk(input: RuleInput<'_>) -> Option<Hint> {
    let node = input.node;
    let metrics = input.metrics;
    let produce = input.metrics.produce;
    let flush_us = slow_flush_us(metrics)?;

    let usual = metrics.usual_flush_us;
    let usual = usual.map_or_else(String::new, |us| format!(" (usually {})", format_micros(us)));

    // Producers count as delayed if the median produce takes at least three quarters of a flush.
    let producers_wait = produce.count > 0 && produce.p50_us >= flush_us / 4 * 3;
    let impact = match (producers_wait, input.node_count) {
        // From three nodes on, a quorum can commit without this node.
        (false, 3..) => "other replicas hide the delay from producers, so don't stop another node",
        _ => "this delays producers",
    };

    let latency = format_micros(flush_us);
    let message =
        format!("node {node}: the disk is slow, a flush takes {latency}{usual}; {impact}");
    Some(Hint { node: Some(node), ..Hint::new(Hint::SLOW_DISK, message) })
}

/// Returns a hint if the disk limits the rate at which the node stores records.
pub(super) fn detect_saturated_disk(input: RuleInput<'_>) -> Option<Hint> {
    let rate = format_bytes(input.metrics.disk_limit_bytes_per_second?);
    let bytes_per_byte = input.metrics.written_percent? as f64 / 100.0;
    let message = format!(
        "node {}: the disk is the limit; the node stores {rate}/s of records, and writes {bytes_per_byte:.1} bytes per byte",
        input.node
    );
    Some(Hint { node: Some(input.node), ..Hint::new(Hint::DISK_SATURATED, message) })
}

/// Returns a hint about the largest backlog of background work that keeps growing.
pub(super) fn detect_growing_backlog(input: RuleInput<'_>) -> Option<Hint> {
    let backlog = input.backlogs.largest_growing()?;
    let message = format!(
        "node {}: background work ({}) is falling behind; its backlog has grown for {GROWTH_MINUTES} minutes to {}",
        input.node,
        backlog.kind,
        format_bytes(backlog.bytes)
    );
    Some(Hint { node: Some(input.node), ..Hint::new(Hint::GROWING_BACKLOG, message) })
}

/// Returns a hint if the disk keeps a lagging consumer from catching up.
pub(super) fn detect_slow_catch_up(input: RuleInput<'_>) -> Option<Hint> {
    if !input.backlogs.has_starved_reader() {
        return None;
    }

    let message = format!(
        "node {}: a consumer of old records waits for the disk and is not catching up; retention may delete records before it reads them",
        input.node
    );
    Some(Hint { node: Some(input.node), ..Hint::new(Hint::SLOW_CATCH_UP, message) })
}

/// Returns a hint if the disk is full, nearly full, or forecast to be full soon. The hint names the
/// topic that is the likely cause.
pub(super) fn detect_disk_filling(input: RuleInput<'_>) -> Option<Hint> {
    let node = input.node;
    let metrics = input.metrics;
    let forecast = input.forecast;
    let used_percent = metrics.disk.used_percent();
    let free_bytes = metrics.disk.usable_bytes();

    let seconds_left = forecast.full_in_seconds.filter(|_| forecast.is_full_soon);
    let state = match seconds_left {
        _ if used_percent >= 100 => "the disk is full".to_owned(),
        Some(seconds_left) => format!(
            "the disk will be full in {}, {used_percent} % is used",
            format_seconds(seconds_left)
        ),
        None if used_percent >= NEARLY_FULL_PERCENT => {
            format!("the disk is nearly full, {} is left", format_bytes(free_bytes))
        }
        None => return None,
    };
    let state = format!("node {node}: {state}");

    let topic_bytes: u64 = metrics.topics.iter().map(|topic| topic.size_bytes).sum();
    let largest = metrics.topics.iter().max_by_key(|topic| topic.size_bytes);
    let is_filling = forecast.is_full_soon;
    // Topics can be blamed for their size only if together they use a quarter of the disk.
    let are_topics_large = topic_bytes * 4 >= metrics.disk.total_bytes;
    // If other files have filled the disk, don't blame a topic that grows a little.
    let fastest = forecast.fastest_topic.as_ref().filter(|_| is_filling || are_topics_large);

    let (topic, cause) = match (fastest, largest.filter(|_| are_topics_large && !is_filling)) {
        (Some((topic, rate)), _) => {
            let cause = format!("topic {topic} grows fastest, by {}/s", format_bytes(*rate));
            (Some(topic), cause)
        }
        (None, Some(topic)) => {
            let size = format_bytes(topic.size_bytes);
            let cause = format!("topic {} is the largest, with {size}", topic.name);
            (Some(&topic.name), cause)
        }
        (None, None) => {
            let cause = format!(
                "no topic is the cause: all topics together use {}",
                format_bytes(topic_bytes)
            );
            (None, cause)
        }
    };

    Some(Hint {
        node: Some(node),
        topic: topic.cloned(),
        seconds_left: if used_percent >= 100 { Some(0) } else { seconds_left },
        without_topic: Some(state.clone()),
        ..Hint::new(Hint::DISK_FILLING, format!("{state}; {cause}"))
    })
}

/// Returns a hint for each core that is overloaded or has a hot partition.
pub(super) fn detect_hot_cores(input: RuleInput<'_>) -> Vec<Hint> {
    let cores = (0..).zip(&input.metrics.cores);
    Vec::from_iter(cores.filter_map(|(index, core)| detect_hot_core(input.node, index, core)))
}

/// Returns a hint if the core is overloaded, with the topic or partition that causes the load.
/// Otherwise checks for a hot partition.
fn detect_hot_core(node: i32, index: u16, core: &CoreUtilization) -> Option<Hint> {
    if core.busy_percent < HOT_CORE_PERCENT {
        return detect_hot_partition(node, index, core);
    }

    let state = format!("node {node}: core {index} is at {} % load", core.busy_percent);
    let culprit = core.busiest.as_ref();
    let culprit = culprit.filter(|busiest| busiest.percent >= CAUSE_SHARE_PERCENT_MIN);
    let cause = match culprit.map(|c| (c.percent, &c.topic, c.partition)) {
        Some((percent, topic, Some(partition))) => format!(
            ", {percent} % of it from partition {partition} of topic {topic}; a partition uses one core, so spread its \
             records over more partitions"
        ),
        Some((percent, topic, None)) => format!(", {percent} % of it from topic {topic}"),
        None => "; no single topic is the cause".to_owned(),
    };

    Some(Hint {
        node: Some(node),
        core: Some(index),
        topic: culprit.map(|culprit| culprit.topic.clone()),
        partition: culprit.and_then(|culprit| culprit.partition),
        without_topic: Some(state.clone()),
        ..Hint::new(Hint::HOT_CORE, format!("{state}{cause}"))
    })
}

/// Returns a hint if one partition on the core receives most of its topic's writes.
///
/// A partition is hot long before its core is, and a core that shares its CPU with other programs
/// never looks hot. The hint has the same kind as that about a hot core, which replaces it if the
/// load grows.
///
/// A partition is compared with its topic only if the node has at least three of the topic's
/// partitions.
fn detect_hot_partition(node: i32, index: u16, core: &CoreUtilization) -> Option<Hint> {
    let busiest = core.busiest.as_ref()?;
    let partition = busiest.partition?;
    let skew = busiest.skew?;

    let is_significant =
        core.busy_percent >= SKEWED_CORE_PERCENT_MIN && busiest.percent >= CAUSE_SHARE_PERCENT_MIN;
    if !is_significant
        || skew.percent < SKEWED_WRITES_PERCENT
        || skew.in_bytes_per_second < SKEWED_BYTES_PER_SECOND_MIN
    {
        return None;
    }

    let message = format!(
        "node {node}: partition {partition} of topic {} is hot: it receives {} % of the topic's writes ({}/s), and core \
         {index} is at {} % load; most records have the same key or are sent to this partition",
        busiest.topic,
        skew.percent,
        format_bytes(skew.in_bytes_per_second),
        core.busy_percent
    );
    Some(Hint {
        node: Some(node),
        core: Some(index),
        topic: Some(busiest.topic.clone()),
        partition: Some(partition),
        ..Hint::new(Hint::HOT_CORE, message)
    })
}

/// Returns a hint if the client sends many small produce requests. There is no hint if
/// `linger.ms=5` would not halve their rate, because they come from many connections.
pub(crate) fn detect_tiny_batches(client: &ClientRates) -> Option<Hint> {
    let size = client.mean_produce_bytes().filter(|size| *size < TINY_REQUEST_BYTES)?;
    let rate_with_linger = client.connections.max(1) * LINGER_REQUESTS_PER_SECOND;
    if client.produces_per_second < TINY_REQUESTS_PER_SECOND_MIN.max(2 * rate_with_linger) {
        return None;
    }

    let message = format!(
        "client {} sends {} produce requests/s of only {size} bytes each; set linger.ms=5 to batch them into {} requests/s",
        format_name(&client.id),
        format_count(client.produces_per_second),
        format_count(rate_with_linger),
    );
    Some(Hint {
        client: Some(client.id.clone()),
        principal: Some(client.principal.clone()),
        ..Hint::new(Hint::TINY_BATCHES, message)
    })
}

/// Returns a hint for each consumer group that lags and is not catching up.
pub(super) fn detect_lagging_groups(input: RuleInput<'_>) -> Vec<Hint> {
    let lagging = input.metrics.groups.iter().filter(|group| input.lags.is_lagging(group));
    let hints = lagging.map(|group| {
        let mut hint = lagging_group_hint(group, input.lags);
        add_quota_cause(&mut hint, &input.metrics.limited_clients);
        hint
    });
    hints.collect()
}

/// Builds the hint about a lagging group. The message states only what is known: members that don't
/// commit may still be reading.
fn lagging_group_hint(group: &ConsumerGroupMetrics, lags: &LagHistories) -> Hint {
    let trend_clause = match group.trend_records_per_minute {
        Some(rate @ 1..) => format!("the lag {}", format_trend(rate)),
        _ => "it is not catching up".to_owned(),
    };

    let cause = match group.members {
        None => String::new(),
        Some(0) => "; it has no members".to_owned(),
        Some(_) if lags.is_commit_overdue(group) => {
            let pause = format_seconds(group.uncommitted_seconds);
            format!("; a member has not committed for {pause}")
        }
        Some(members) => format!("; it has {}", format_quantity(members.into(), "member")),
    };

    let sentence = |topic_clause: &str| {
        let id = format_name(&group.id);
        let age = format_seconds(group.lag_seconds);
        let records = format_quantity(group.lag_records, "record");
        format!("group {id} lags by {age} and {records}{topic_clause}, and {trend_clause}{cause}")
    };

    let topic = group.topic.as_ref();
    let topic_clause = topic.map_or_else(String::new, |topic| format!(" in topic {topic}"));
    Hint {
        group: Some(group.id.clone()),
        topic: group.topic.clone(),
        without_topic: Some(sentence("")),
        ..Hint::new(Hint::LAGGING_GROUP, sentence(&topic_clause))
    }
}

/// Adds to a hint about a group the quota that throttles one of the group's consumers. Does nothing
/// if there is none, or if the hint already names a quota.
pub(crate) fn add_quota_cause(hint: &mut Hint, clients: &[LimitedClient]) {
    let (Some(group), None) = (&hint.group, &hint.quota) else {
        return;
    };

    let mut consumers = clients.iter().filter(|client| client.groups.contains(group));
    let cause = consumers.find_map(|client| {
        let mut quotas = client.throttled_by.iter();
        Some((client, quotas.find(|quota| CONSUMER_QUOTAS.contains(&quota.as_str()))?))
    });
    let Some((client, quota)) = cause else {
        return;
    };

    let clause = format!(
        "; the quota {quota} throttles its client {} of {}: see 'corelog quota list'",
        format_name(&client.id),
        format_name(&client.principal)
    );
    for message in hint.without_topic.iter_mut().chain([&mut hint.message]) {
        message.push_str(&clause);
    }
    hint.quota = Some(quota.clone());
}
