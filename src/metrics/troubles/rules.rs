//! The rules by which a node finds its own troubles, each with its sentence.

use super::disk::{Forecast, is_slow};
use super::hint::Hint;
use crate::recent::{Client, Core, Group, RecentFigures};
use crate::words::{bytes, count, counted, micros, name, seconds, trend};

const HOT_PERCENT: u8 = 80;
/// A partition is hot if it takes so much of its topic's writes, unless that costs next to nothing.
const SKEWED_PERCENT: u8 = 80;
const SKEWED_BYTES_PER_SECOND_MIN: u64 = 500_000;
const WARM_PERCENT: u8 = 10;
/// A topic or a partition with less of a core is not the cause.
const CULPRIT_PERCENT: u8 = 40;
const NEARLY_FULL_PERCENT: u64 = 90;
/// A forecast from the last seconds is only told if the disk is full within this time.
const SUDDEN_SECONDS_MAX: u64 = 6 * 3_600;
const STEADY_SECONDS_MAX: u64 = 24 * 3_600;
/// Fewer produce requests per second cost a node nothing worth telling.
const TINY_PER_SECOND_MIN: u64 = 500;
const TINY_BYTES: u64 = 1_024;
/// What a connection sends per second at most with `linger.ms=5`.
const LINGERING_PER_SECOND: u64 = 200;

/// `nodes` is the size of the cluster.
pub(crate) fn slow_disk(node: i32, nodes: usize, figures: &RecentFigures) -> Option<Hint> {
    let RecentFigures { flush, produce, .. } = figures;
    if !is_slow(*flush, figures.usual_flush_us) {
        return None;
    }
    let usual = figures.usual_flush_us;
    let usual = usual.map_or_else(String::new, |us| format!(", {} is usual", micros(us)));
    let producers_wait = produce.count > 0 && produce.p50_us >= flush.p50_us / 4 * 3;
    let effect = match (producers_wait, nodes) {
        (false, 3..) => "the quorum hides it, so don't stop another node",
        _ => "producers wait for it",
    };
    let takes = micros(flush.p50_us);
    let message = format!("node {node}: the disk is slow, a flush takes {takes}{usual}; {effect}");
    Some(Hint {
        node: Some(node),
        ..Hint::new(Hint::SLOW_DISK, message)
    })
}

pub(crate) fn disk_filling(
    node: i32,
    figures: &RecentFigures,
    forecast: &Forecast,
) -> Option<Hint> {
    let sudden = forecast.sudden.filter(|left| *left <= SUDDEN_SECONDS_MAX);
    let steady = forecast.steady.filter(|left| *left <= STEADY_SECONDS_MAX);
    let (used, free) = (figures.disk.used_percent(), figures.disk.usable_bytes());
    let left = sudden.into_iter().chain(steady).min();
    let state = match left {
        _ if used >= 100 => "the disk is full".to_owned(),
        Some(left) => format!("the disk is full in {}, {used} % is used", seconds(left)),
        None if used >= NEARLY_FULL_PERCENT => {
            format!("the disk is nearly full, {} is left", bytes(free))
        }
        None => return None,
    };
    let state = format!("node {node}: {state}");
    let held: u64 = figures.topics.iter().map(|topic| topic.size_bytes).sum();
    let largest = figures.topics.iter().max_by_key(|topic| topic.size_bytes);
    let (is_filling, is_ours) = (
        sudden.or(steady).is_some(),
        held * 4 >= figures.disk.total_bytes,
    );
    // A topic that grows a little is not why other files have filled the disk.
    let fastest = forecast.fastest.as_ref().filter(|_| is_filling || is_ours);
    let (topic, cause) = match (fastest, largest.filter(|_| is_ours && !is_filling)) {
        (Some((topic, rate)), _) => {
            let cause = format!("topic {topic} grows fastest, by {}/s", bytes(*rate));
            (Some(topic), cause)
        }
        (None, Some(topic)) => {
            let size = bytes(topic.size_bytes);
            let cause = format!("topic {} is the largest, with {size}", topic.name);
            (Some(&topic.name), cause)
        }
        (None, None) => {
            let cause = format!("no topic causes it, all of them take {}", bytes(held));
            (None, cause)
        }
    };
    Some(Hint {
        node: Some(node),
        topic: topic.cloned(),
        seconds_left: if used >= 100 { Some(0) } else { left },
        without_topic: Some(state.clone()),
        ..Hint::new(Hint::DISK_FILLING, format!("{state}; {cause}"))
    })
}

pub(crate) fn hot_core(node: i32, index: u16, core: &Core) -> Option<Hint> {
    if core.busy_percent < HOT_PERCENT {
        return hot_partition(node, index, core);
    }
    let state = format!("node {node}: core {index} is at {} %", core.busy_percent);
    let culprit = core.busiest.as_ref();
    let culprit = culprit.filter(|busiest| busiest.percent >= CULPRIT_PERCENT);
    let cause = match culprit.map(|c| (c.percent, &c.topic, c.partition)) {
        Some((percent, topic, Some(partition))) => format!(
            ", {percent} % of it for partition {partition} of topic {topic}; a partition uses one core, so spread its \
             records over more partitions"
        ),
        Some((percent, topic, None)) => format!(", {percent} % of it for topic {topic}"),
        None => "; no single topic causes it".to_owned(),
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

/// A partition is hot long before its core is, and a core that shares its CPU with other programs never looks hot. It is
/// the same hint as that of the core, which takes over if the load grows.
fn hot_partition(node: i32, index: u16, core: &Core) -> Option<Hint> {
    let busiest = core.busiest.as_ref()?;
    let (partition, skew) = (busiest.partition?, busiest.skew?);
    let is_felt = core.busy_percent >= WARM_PERCENT && busiest.percent >= CULPRIT_PERCENT;
    if !is_felt
        || skew.percent < SKEWED_PERCENT
        || skew.in_bytes_per_second < SKEWED_BYTES_PER_SECOND_MIN
    {
        return None;
    }
    let message = format!(
        "node {node}: partition {partition} of topic {} is hot, it takes {} % of the topic's writes, {}/s, and core \
         {index} is at {} %; most records have the same key or are sent to this partition",
        busiest.topic,
        skew.percent,
        bytes(skew.in_bytes_per_second),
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

/// Silent where lingering would not help, because the requests come from many connections.
pub(crate) fn tiny_batches(client: &Client) -> Option<Hint> {
    let size = client.produce_bytes().filter(|size| *size < TINY_BYTES)?;
    let lingering = client.connections.max(1) * LINGERING_PER_SECOND;
    if client.produces_per_second < TINY_PER_SECOND_MIN.max(2 * lingering) {
        return None;
    }
    let message = format!(
        "client {} sends {} requests/s of {size} bytes; linger.ms=5 would make them {}",
        name(&client.id),
        count(client.produces_per_second),
        count(lingering),
    );
    Some(Hint {
        client: Some(client.id.clone()),
        ..Hint::new(Hint::TINY_BATCHES, message)
    })
}

/// The sentence for a group that lags.
pub(crate) fn lagging_group(group: &Group) -> Hint {
    let heading = match group.trend_records_per_minute {
        Some(rate @ 1..) => format!("the lag {}", trend(rate)),
        _ => "it doesn't catch up".to_owned(),
    };
    let cause = match group.members {
        None => "its members are too slow, stuck or gone".to_owned(),
        Some(0) => "it has no members, so nobody reads".to_owned(),
        Some(1) => "its only member is too slow or stuck".to_owned(),
        Some(members) => format!("its {members} members are too slow or stuck"),
    };
    let sentence = |place: &str| {
        let (id, age) = (name(&group.id), seconds(group.lag_seconds));
        let records = counted(group.lag_records, "record");
        format!("group {id} lags by {age} and {records}{place}, and {heading}; {cause}")
    };
    let place = group.topic.as_ref();
    let place = place.map_or_else(String::new, |topic| format!(" in topic {topic}"));
    Hint {
        group: Some(group.id.clone()),
        topic: group.topic.clone(),
        without_topic: Some(sentence("")),
        ..Hint::new(Hint::LAGGING_GROUP, sentence(&place))
    }
}
