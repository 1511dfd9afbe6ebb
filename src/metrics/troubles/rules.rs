//! The rules by which a node finds its own troubles, each with its sentence.

use super::backlogs::{Backlogs, GROWTH_MINUTES};
use super::disk::{Forecast, slow_flush_us};
use super::groups::Lags;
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
/// Fewer produce requests per second cost a node nothing worth telling.
const TINY_PER_SECOND_MIN: u64 = 500;
const TINY_BYTES: u64 = 1_024;
/// What a connection sends per second at most with `linger.ms=5`.
const LINGERING_PER_SECOND: u64 = 200;

/// What a node knows in one second.
#[derive(Clone, Copy)]
pub(crate) struct Evidence<'a> {
    pub(crate) node: i32,
    /// The size of the cluster.
    pub(crate) nodes: usize,
    pub(crate) figures: &'a RecentFigures,
    pub(crate) forecast: &'a Forecast,
    pub(crate) lags: &'a Lags,
    pub(crate) backlogs: &'a Backlogs,
}

pub(super) fn slow_disk(seen: Evidence<'_>) -> Option<Hint> {
    let node = seen.node;
    let figures = seen.figures;
    let produce = seen.figures.produce;
    let flush_us = slow_flush_us(figures)?;
    let usual = figures.usual_flush_us;
    let usual = usual.map_or_else(String::new, |us| format!(", {} is usual", micros(us)));
    let producers_wait = produce.count > 0 && produce.p50_us >= flush_us / 4 * 3;
    let effect = match (producers_wait, seen.nodes) {
        (false, 3..) => "the quorum hides it, so don't stop another node",
        _ => "producers wait for it",
    };
    let takes = micros(flush_us);
    let message = format!("node {node}: the disk is slow, a flush takes {takes}{usual}; {effect}");
    Some(Hint {
        node: Some(node),
        ..Hint::new(Hint::SLOW_DISK, message)
    })
}

pub(super) fn growing_backlog(seen: Evidence<'_>) -> Option<Hint> {
    let backlog = seen.backlogs.growing()?;
    let message = format!(
        "node {}: {} falls behind, its backlog has grown for {GROWTH_MINUTES} minutes to {}",
        seen.node,
        backlog.kind,
        bytes(backlog.bytes)
    );
    Some(Hint {
        node: Some(seen.node),
        ..Hint::new(Hint::GROWING_BACKLOG, message)
    })
}

pub(super) fn disk_filling(seen: Evidence<'_>) -> Option<Hint> {
    let node = seen.node;
    let figures = seen.figures;
    let forecast = seen.forecast;
    let used = figures.disk.used_percent();
    let free = figures.disk.usable_bytes();
    let left = forecast.full_in_seconds.filter(|_| forecast.is_soon);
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
    let is_filling = forecast.is_soon;
    let is_ours = held * 4 >= figures.disk.total_bytes;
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

/// The hints name no node, so those of a topic's leaders become one.
pub(super) fn mirrors(seen: Evidence<'_>, kind: &str) -> Vec<Hint> {
    let all = seen.figures.mirrors.iter();
    let troubled = all.filter(|mirror| Hint::kind_of_mirror(mirror.state) == Some(kind));
    let hints = troubled.map(|mirror| Hint {
        topic: Some(mirror.topic.clone()),
        ..Hint::new(kind, format!("topic {}: {}", mirror.topic, mirror.message))
    });
    hints.collect()
}

pub(super) fn hot_cores(seen: Evidence<'_>) -> Vec<Hint> {
    let cores = (0..).zip(&seen.figures.cores);
    Vec::from_iter(cores.filter_map(|(index, core)| hot_core(seen.node, index, core)))
}

fn hot_core(node: i32, index: u16, core: &Core) -> Option<Hint> {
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
    let partition = busiest.partition?;
    let skew = busiest.skew?;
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

pub(super) fn lagging_groups(seen: Evidence<'_>) -> Vec<Hint> {
    let groups = seen.figures.groups.iter();
    let lagging = groups.filter(|group| seen.lags.is_lagging(group));
    lagging.map(|g| lagging_group(g, seen.lags)).collect()
}

/// It says only what is known: members that don't commit may still read.
fn lagging_group(group: &Group, lags: &Lags) -> Hint {
    let heading = match group.trend_records_per_minute {
        Some(rate @ 1..) => format!("the lag {}", trend(rate)),
        _ => "it doesn't catch up".to_owned(),
    };
    let cause = match group.members {
        None => String::new(),
        Some(0) => "; it has no members".to_owned(),
        Some(_) if lags.is_overdue(group) => {
            let pause = seconds(group.uncommitted_seconds);
            format!("; a member has not committed for {pause}")
        }
        Some(members) => format!("; it has {}", counted(members.into(), "member")),
    };
    let sentence = |place: &str| {
        let id = name(&group.id);
        let age = seconds(group.lag_seconds);
        let records = counted(group.lag_records, "record");
        format!("group {id} lags by {age} and {records}{place}, and {heading}{cause}")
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
