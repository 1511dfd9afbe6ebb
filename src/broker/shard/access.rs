//! The parts of a shard that its core updates or reads directly, outside of a step.

use std::path::PathBuf;
use std::sync::Arc;

use corelog_base::{GroupId, LogIndex, Monotonic, NodeId, TimestampMs};
use corelog_cluster::{DiskUsage, Image};

use super::shard::Shard;
use crate::api::Leadership;
use crate::api::{Counters, Told};
use crate::coordinators::Coordinators;
use crate::health;
use crate::metadata::{Boot, Controller, Deleted, Lease};
#[cfg(test)]
use crate::replica::condition::Conditions;
use crate::replica::elected;
use crate::replica::site::Site;
use crate::status::cluster::{ClusterStatus, IsrNews, Reached};
use crate::status::findings::{Findings, Reported, Summary, merge};
use crate::status::leaders::LeaderNews;
use crate::status::leaders::Leaders;
use crate::status::report::{DiskReport, Report};

impl Shard {
    pub(crate) fn leaders_mut(&mut self) -> &mut Leaders {
        &mut self.leaders
    }

    /// Records which partitions another node announces that it leads. Returns the changes to pass
    /// on to the other cores. See [`Leaders::hear_node`].
    pub(crate) fn hear_leaders_of_node/*>update_leaders_from_node*/(
        &mut self,
        updates: &[LeaderNews],
    ) -> Vec<(GroupId, Leadership)> {
        self.leaders.hear_node(&self.image, updates)
    }

    /// Records the leaders that another core of this node reports. See [`Leaders::hear_core`].
    pub(crate) fn hear_leaders_of_core/*>update_leaders_from_core*/(&mut self, updates: Vec<(GroupId, Leadership)>) {
        self.leaders.hear_core(&self.image, updates);
    }

    /// Records the ISR updates that the node `from` has announced, and returns those that changed
    /// something.
    ///
    /// An update is ignored if another node is known to lead. It may come late from a leader that
    /// was cut off, and the new leader doesn't repeat its own announcement.
    pub(crate) fn hear_isr/*>update_isr*/(&mut self, from: NodeId, mut updates: IsrNews) -> IsrNews {
        updates.retain(|(group, out_of_sync)| {
            let leader = self.leaders.of(*group).leader;
            leader.is_none_or(|leader| leader == from) && self.status.hear(*group, out_of_sync)
        });
        updates
    }

    /// Records whether a node is reachable. The metadata core reports this: it notices first,
    /// because it is always in contact with the voters.
    pub(crate) fn hear_reach/*>update_reachability*/(&mut self, node: NodeId, reachability: Reached) {
        let is_joining = self.image.admitted().any(|admitted| admitted.node == node);
        // A removed node is expected to stop, so don't track it as unreachable.
        if self.boot.is_complete() && self.image.node(node).is_none() && !is_joining {
            self.status.forget(&[node], &[])
        } else {
            self.status.reach(node, reachability)
        }
        self.leaders.changes().note();
        if let Some(controller) = &mut self.controller {
            controller
                .observer_mut()
                .hear_reach(node, self.status.lost_since(node).is_none());
        }
        if !reachability.is_reachable {
            // Forget the node's leaderships, except those whose end consensus on this core will
            // report.
            self.leaders.lose_node(node, |group, leadership| {
                let replica = self.replicas.get(&group);
                replica.is_some_and(|replica| elected(replica) == leadership)
                    || group == GroupId::METADATA && self.controller.is_some()
            });
        }
    }

    /// Passes a node's disk report to the controller, if this core has it.
    pub(crate) fn hear_disk/*>update_disk_usage*/(&mut self, node: NodeId, report: &DiskReport) {
        if let Some(controller) = &mut self.controller {
            controller
                .observer_mut()
                .hear_disk(node, DiskUsage::new(report.free_bytes, &report.replicas));
        }
    }

    /// Returns the data directory, and the number of bytes that records must leave free on its
    /// disk.
    pub(crate) fn data_dir(&self) -> (PathBuf, u64) {
        (self.site.dir.clone(), self.site.disk_reserve_bytes)
    }

    pub(crate) fn status_mut(&mut self) -> &mut ClusterStatus {
        &mut self.status
    }

    pub(crate) fn findings_mut(&mut self) -> &mut Findings {
        &mut self.findings
    }

    pub(crate) fn coordinators_mut(&mut self) -> &mut Coordinators {
        &mut self.coordinators
    }

    pub(crate) fn counters_mut(&mut self) -> &mut Counters {
        &mut self.counters
    }

    pub(crate) fn boot_mut(&mut self) -> &mut Boot {
        &mut self.boot
    }

    pub(crate) fn image(&self) -> &Arc<Image> {
        &self.image
    }

    pub(crate) fn deleted/*>deleted_topics*/(&self) -> &Deleted {
        &self.deleted
    }

    /// Returns the time at which the flush loop must next poll consensus, unless an input arrives
    /// earlier.
    pub(crate) fn flush_due(&self) -> Option<Monotonic> {
        self.raft.due()
    }

    /// Returns the wall-clock time without its forward jumps.
    pub(crate) fn clock/*>steady_time*/(&self) -> TimestampMs {
        self.site.steady()
    }

    /// Returns the steady time and the wall-clock time, which this node reports in a quorum read.
    pub(crate) fn told_time/*>time_to_report*/(&self) -> Told {
        Told {
            steady: self.clock(),
            wall: self.site.rt.wall(),
        }
    }

    /// Returns this core's runtime, log, clock and node settings.
    pub(crate) fn site(&self) -> &Site {
        &self.site
    }

    pub(crate) fn lease_mut/*>name_lease_mut*/(&mut self) -> &mut Lease {
        &mut self.lease
    }

    /// Returns the index of the last metadata entry that the controller on this core has applied,
    /// or 0 on other cores.
    pub(crate) fn metadata_applied/*>metadata_applied_index*/(&self) -> LogIndex {
        self.controller
            .as_ref()
            .map_or(LogIndex(0), Controller::applied)
    }

    /// Returns all health findings of this core: the recorded ones, and those derived from its
    /// current state.
    pub(crate) fn report/*>collect_findings*/(&self) -> Vec<Reported> {
        let log_stats = self.site.log.core_stats();
        let view = self.view();
        let mut findings = self.findings.clone();
        if let Some(controller) = self.controller.as_ref().filter(|_| view.leads_metadata()) {
            health::drains::find(view.image, controller.observed(), &mut findings);
        }
        health::report(&view, &log_stats, &self.repairs, &findings)
    }

    /// Returns this core's health report. The list of broken links is left empty.
    pub(crate) fn own_report/*>health_report*/(&self) -> Report {
        let is_full = self.site.log.core_stats().disk_full;
        Report {
            findings: merge(self.report().into_iter().map(Summary::from)),
            led: health::own::led(&self.view()),
            unfit: self.conditions.all().map(|(group, _)| group).collect(),
            is_unfit: is_full || self.site.log.is_stuck() || !self.boot.is_complete(),
            broken: Vec::new(),
        }
    }

    /// Cancels a fetch's wait for more bytes on this core.
    pub(crate) fn disarm/*>disarm_fetch*/(&mut self, wait_id: u64) {
        self.waiting.fetches.disarm(wait_id, &mut self.replicas);
    }

    #[cfg(test)]
    pub(crate) fn image_mut(&mut self) -> &mut Image {
        Arc::make_mut(&mut self.image)
    }

    #[cfg(test)]
    pub(crate) fn conditions_mut(&mut self) -> &mut Conditions {
        &mut self.conditions
    }
}
