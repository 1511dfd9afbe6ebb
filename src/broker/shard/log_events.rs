//! Handles the log's events: entries are persisted, appends are accepted again, or records are
//! corrupt.

use std::ops::Range;

use corelog_base::{GroupId, Offset};
use corelog_cluster::is_internal;
use corelog_consensus::ConsensusInput;
use corelog_log::LogEvent;

use super::shard::Shard;
use crate::repair::{blocks, failing_reads};
use crate::step::effects::Effects;
use crate::step::job::Job;

impl Shard {
    /// Passes the log's events to consensus, to blocked replicas or to repair, and then processes
    /// the outputs of consensus.
    pub(crate) fn handle_log_events(
        &mut self,
        events: impl IntoIterator<Item = LogEvent>,
        effects: &mut Effects,
    ) {
        for event in events {
            match event {
                LogEvent::Persisted { group, index, term } => {
                    self.meter.record_flush(group, index, || self.env.rt.now());
                    effects.consensus_inputs.push(ConsensusInput::Persisted { group, index, term });
                }
                LogEvent::HardStatePersisted { group, hard_state } => {
                    effects
                        .consensus_inputs
                        .push(ConsensusInput::HardStatePersisted { group, hard_state });
                }
                // The core's log accepts no more appends, so all its groups fail.
                LogEvent::Fenced { reason } => {
                    let mut groups: Vec<GroupId> = self.replicas.keys().copied().collect();
                    groups.push(GroupId::METADATA);
                    for group in groups {
                        self.fail_replica(group, &reason, effects);
                    }

                    // Give up all leaderships, because other nodes may have working disks.
                    effects.consensus_inputs.push(ConsensusInput::ResignAll);
                }
                LogEvent::Settled { .. } => {}
                // The followers' entries may be committed already, and could then be settled.
                LogEvent::Pressure(true) => {
                    effects.consensus_inputs.push(ConsensusInput::RequestAllCommits)
                }
                LogEvent::Pressure(false) => self.release_blocked(effects),
                LogEvent::Corrupt { group, range } | LogEvent::Unreadable { group, range }
                    if blocks::has_remote_voters(&self.view(), group) =>
                {
                    self.run_repair_step(effects, |cx| blocks::start_repair(cx, group, range));
                }
                LogEvent::Corrupt { group, range } if self.is_internal_partition(group) => {
                    self.rescue_or_report(group, &range, effects);
                }
                // Act while the coordinator has its state in memory: the next one could not load
                // it.
                LogEvent::Unreadable { group, range } if self.coordinators.is_loaded(group) => {
                    self.rescue_or_report(group, &range, effects);
                }
                LogEvent::Corrupt { group, range } => self.report_corruption(group, &range),
                LogEvent::Unreadable { group, range } => {
                    self.report_unreadable(group, &range, effects)
                }
                LogEvent::ReadFailed { group, range } => {
                    self.run_repair_step(effects, |cx| {
                        failing_reads::start_watch(cx, group, range)
                    });
                }
            }
        }

        // Commit the newly durable entries in this turn, instead of the next one.
        self.flush_consensus(effects);
    }

    /// Reports unreadable records like corrupt ones, and has each new range read again later.
    fn report_unreadable(&mut self, group: GroupId, range: &Range<Offset>, effects: &mut Effects) {
        let is_recorded = |shard: &Self| {
            let replica = shard.replicas.get(&group);
            replica.is_some_and(|replica| {
                replica.maintenance.corrupt_range_from(range.start).is_some()
            })
        };

        let was_recorded = is_recorded(self);
        self.report_corruption(group, range);
        if !was_recorded && is_recorded(self) {
            effects.jobs.push(Job::RecheckUnreadable(group, range.start));
        }
    }

    /// Reports corrupt records that no other replica can supply. Rolls the active segment if they
    /// are in it.
    fn report_corruption(&mut self, group: GroupId, range: &Range<Offset>) {
        self.env.log.roll_corrupt_segment(group, range);

        let partition = self.view().label(group);
        let start = self.env.log.group_stats(group).map(|stats| stats.start);
        if let Some(replica) = self.replicas.get_mut(&group) {
            replica.maintenance.report_corruption(&partition, range);
        } else if let Some(controller) = &mut self.controller
            && group == GroupId::METADATA
            // Entries below the log start are never read again.
            && start.is_some_and(|start| start < range.end)
        {
            controller.report_corruption(range);
        }
    }

    /// Whether this core has a replica of the group, and its topic is internal or no longer in the
    /// image.
    fn is_internal_partition(&self, group: GroupId) -> bool {
        let Some(replica) = self.replicas.get(&group) else {
            return false;
        };

        let topic = self.image.topic(replica.assignment.key.topic);
        topic.is_none_or(|topic| is_internal(&topic.name))
    }

    /// Retries the appends that wait for space in the log, in queue order. A replica that is
    /// blocked again stays at the front, so that each gets its turn.
    pub(super) fn release_blocked(&mut self, effects: &mut Effects) {
        let mut waiting = std::mem::take(&mut self.waiting.blocked);
        while let Some(group) = waiting.pop_front() {
            self.with_replica(group, effects, |replica, cx| replica.retry_held_batches(cx));
            // The replica has queued itself again, so the log is still full.
            if !self.waiting.blocked.is_empty() {
                break;
            }
        }

        self.waiting.blocked.append(&mut waiting);
    }

    /// Replaces the corrupt log of an internal partition that has no other voter. Only reports the
    /// corruption if its coordinator is serving and the log has no space.
    fn rescue_or_report(&mut self, group: GroupId, corrupt: &Range<Offset>, effects: &mut Effects) {
        if self.coordinators.rescues.is_in_progress(group) {
            return;
        }

        // A new log could accept no records now. Meanwhile the coordinator serves from memory, and
        // the next scrub finds the corruption again.
        if self.coordinators.is_loaded(group) && self.check_capacity(group, effects).is_err() {
            return self.report_corruption(group, corrupt);
        }

        self.replace_corrupt_log(group, corrupt, effects);
    }
}
