//! Handles the log's events: entries are persisted, appends are accepted again, or records are
//! corrupt.

use std::ops::Range;

use corelog_base::{GroupId, Offset};
use corelog_cluster::is_internal;
use corelog_consensus::ConsensusInput;
use corelog_log::LogEvent;

use super::outputs::flush_consensus;
use super::repairs::run_repair_step;
use super::rescue;
use super::shard::Shard;
use crate::repair::blocks;
use crate::step::effects::Effects;

/// Passes the log's events to consensus, to blocked replicas or to repair, and then processes the
/// outputs of consensus.
pub(crate) fn handle_log_events(shard: &mut Shard, events: Vec<LogEvent>, effects: &mut Effects) {
    for event in events {
        match event {
            LogEvent::Persisted { group, index, term } => {
                shard
                    .meter
                    .record_flush(group, index, || shard.site.rt.now());
                effects
                    .consensus_inputs
                    .push(ConsensusInput::Persisted { group, index, term });
            }
            LogEvent::HardStatePersisted { group, hard_state } => {
                effects
                    .consensus_inputs
                    .push(ConsensusInput::HardStatePersisted { group, hard_state });
            }
            // The core's log accepts no more appends, so all its groups fail.
            LogEvent::Fenced { reason } => {
                let partitions = shard.replicas.keys().copied();
                for group in partitions.chain([GroupId::METADATA]).collect::<Vec<_>>() {
                    shard.fail_replica(group, &reason, effects);
                }
                // Give up all leaderships, because other nodes may have working disks.
                effects.consensus_inputs.push(ConsensusInput::ResignAll);
            }
            LogEvent::Pressure(true) | LogEvent::Settled { .. } => {}
            LogEvent::Pressure(false) => release_blocked(shard, effects),
            LogEvent::Corrupt { group, range } | LogEvent::Unreadable { group, range }
                if blocks::has_remote_voters(&shard.view(), group) =>
            {
                run_repair_step(shard, effects, |cx| blocks::start_repair(cx, group, range));
            }
            LogEvent::Corrupt { group, range } if is_internal_partition(shard, group) => {
                rescue_or_report(shard, group, &range, effects);
            }
            // Act while the coordinator has its state in memory: the next one could not load it.
            LogEvent::Unreadable { group, range } if shard.coordinators.is_loaded(group) => {
                rescue_or_report(shard, group, &range, effects);
            }
            LogEvent::Corrupt { group, range } | LogEvent::Unreadable { group, range } => {
                report_corruption(shard, group, &range);
            }
        }
    }
    // Commit the newly durable entries in this turn, instead of the next one.
    flush_consensus(shard, effects);
}

/// Reports corrupt records that no other replica can supply. Rolls the active segment if they are
/// in it.
fn report_corruption(shard: &mut Shard, group: GroupId, range: &Range<Offset>) {
    shard.site.log.roll_corrupt_segment(group, range);
    let partition = shard.view().label(group);
    let start = shard.site.log.group_stats(group).map(|stats| stats.start);
    if let Some(replica) = shard.replicas.get_mut(&group) {
        replica.maintenance.report_corruption(&partition, range);
    } else if let Some(controller) = &mut shard.controller
        && group == GroupId::METADATA
        // Entries below the log start are never read again.
        && start.is_some_and(|start| start < range.end)
    {
        controller.report_corruption(range);
    }
}

/// Whether this core has a replica of the group, and its topic is internal or no longer in the
/// image.
fn is_internal_partition(shard: &Shard, group: GroupId) -> bool {
    shard.replicas.get(&group).is_some_and(|replica| {
        let topic = shard.image.topic(replica.assignment.key.topic);
        topic.is_none_or(|topic| is_internal(&topic.name))
    })
}

/// Retries the appends that wait for space in the log, in queue order. A replica that is blocked
/// again stays at the front, so that each gets its turn.
pub(super) fn release_blocked(shard: &mut Shard, effects: &mut Effects) {
    let mut waiting = std::mem::take(&mut shard.waiting.blocked);
    while let Some(group) = waiting.pop_front() {
        shard.with_replica(group, effects, |replica, cx| replica.retry_held_batches(cx));
        // The replica has queued itself again, so the log is still full.
        if !shard.waiting.blocked.is_empty() {
            break;
        }
    }
    shard.waiting.blocked.append(&mut waiting);
}

/// Replaces the corrupt log of an internal partition that has no other voter. Only reports the
/// corruption if its coordinator is serving and the log has no space.
fn rescue_or_report(
    shard: &mut Shard,
    group: GroupId,
    corrupt: &Range<Offset>,
    effects: &mut Effects,
) {
    if shard.coordinators.rescues.is_in_progress(group) {
        return;
    }
    // A new log could accept no records now. Meanwhile the coordinator serves from memory, and the
    // next scrub finds the corruption again.
    if shard.coordinators.is_loaded(group) && shard.check_capacity(group, effects).is_err() {
        return report_corruption(shard, group, corrupt);
    }
    rescue::replace_corrupt_log(shard, group, corrupt, effects);
}
