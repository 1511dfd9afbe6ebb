//! Takes what the log reports: entries are persisted, there is room again, records are corrupt.

use std::ops::Range;

use corelog_base::{GroupId, Offset};
use corelog_cluster::is_internal;
use corelog_consensus::In;
use corelog_log::Event;

use super::outputs::flush;
use super::repairs::repair;
use super::rescue;
use super::shard::Shard;
use crate::repair::blocks;
use crate::step::effects::Effects;

pub(crate) fn log_events(shard: &mut Shard, events: Vec<Event>, fx: &mut Effects) {
    for event in events {
        match event {
            Event::Persisted { group, index, term } => {
                shard.meter.persisted(group, index, || shard.site.rt.now());
                fx.inputs.push(In::Persisted { group, index, term });
            }
            Event::HardStatePersisted { group, hard_state } => {
                fx.inputs.push(In::HardStatePersisted { group, hard_state });
            }
            // The core's log takes no more appends: every group of it is told.
            Event::Fenced { why } => {
                let all = shard.replicas.keys().copied();
                for group in all.chain([GroupId::METADATA]).collect::<Vec<_>>() {
                    shard.fail(group, &why, fx);
                }
                // Others may have disks that work.
                fx.inputs.push(In::GiveUpAll);
            }
            Event::Pressure(true) | Event::Settled { .. } => {}
            Event::Pressure(false) => release_blocked(shard, fx),
            Event::Corrupt { group, range } | Event::Unreadable { group, range }
                if blocks::has_others(&shard.view(), group) =>
            {
                repair(shard, fx, |cx| blocks::start(cx, group, range));
            }
            Event::Corrupt { group, range } if is_internal_partition(shard, group) => {
                rescue_or_report(shard, group, &range, fx);
            }
            // The next coordinator could not load.
            Event::Unreadable { group, range } if shard.coordinators.serves(group) => {
                rescue_or_report(shard, group, &range, fx);
            }
            Event::Corrupt { group, range } | Event::Unreadable { group, range } => {
                report_corruption(shard, group, &range);
            }
        }
    }
    // The commit of what became durable is this turn's work, not the next one's.
    flush(shard, fx);
}

/// No other replica has the corrupt records.
fn report_corruption(shard: &mut Shard, group: GroupId, range: &Range<Offset>) {
    shard.site.log.roll_corrupt(group, range);
    let partition = shard.view().label(group);
    let start = shard.site.log.stats(group).map(|log| log.start);
    if let Some(replica) = shard.replicas.get_mut(&group) {
        replica.upkeep.report_corruption(&partition, range);
    } else if let Some(controller) = &mut shard.controller
        && group == GroupId::METADATA
        // What lies below the start is never read again.
        && start.is_some_and(|start| start < range.end)
    {
        controller.report_corruption(range);
    }
}

/// A partition of an internal topic.
fn is_internal_partition(shard: &Shard, id: GroupId) -> bool {
    shard.replicas.get(&id).is_some_and(|replica| {
        let topic = shard.image.topic(replica.assigned.key.topic);
        topic.is_none_or(|topic| is_internal(&topic.name))
    })
}

/// The log may have room again. A replica that finds none keeps its place in the queue, so that each has its turn.
pub(super) fn release_blocked(shard: &mut Shard, fx: &mut Effects) {
    let mut waiting = std::mem::take(&mut shard.waiting.blocked);
    while let Some(id) = waiting.pop_front() {
        shard.with(id, fx, |replica, cx| replica.release(cx));
        if !shard.waiting.blocked.is_empty() {
            break;
        }
    }
    shard.waiting.blocked.append(&mut waiting);
}

fn rescue_or_report(shard: &mut Shard, id: GroupId, lost: &Range<Offset>, fx: &mut Effects) {
    if shard.coordinators.rescues.is_under_way(id) {
        return;
    }
    // A new log could take nothing. Meanwhile the coordinator serves what it knows, and the next scrub finds the
    // corruption again.
    if shard.coordinators.serves(id) && shard.check_room(id, fx).is_err() {
        return report_corruption(shard, id, lost);
    }
    rescue::replace(shard, id, lost, fx);
}
