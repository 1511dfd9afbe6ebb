//! The parts of a shard that its core feeds or reads directly, outside of a step.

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

    /// See [`Leaders::hear_node`].
    pub(crate) fn hear_leaders_of_node(
        &mut self,
        news: &[LeaderNews],
    ) -> Vec<(GroupId, Leadership)> {
        self.leaders.hear_node(&self.image, news)
    }

    /// See [`Leaders::hear_core`].
    pub(crate) fn hear_leaders_of_core(&mut self, news: Vec<(GroupId, Leadership)>) {
        self.leaders.hear_core(&self.image, news);
    }

    /// Takes what a leader says of its ISR, and gives what was news. A leader that was cut off may say it late. The
    /// leader that has replaced it knows better, and doesn't repeat itself.
    pub(crate) fn hear_isr(&mut self, from: NodeId, mut news: IsrNews) -> IsrNews {
        news.retain(|(group, behind)| {
            let leader = self.leaders.of(*group).leader;
            leader.is_none_or(|leader| leader == from) && self.status.hear(*group, behind)
        });
        news
    }

    /// The metadata's core says whether a node can be reached. It knows first, because it always talks to the voters.
    pub(crate) fn hear_reach(&mut self, node: NodeId, reached: Reached) {
        let is_new = self.image.admitted().any(|admitted| admitted.node == node);
        // A node that has left the cluster stops after that.
        if self.boot.is_complete() && self.image.node(node).is_none() && !is_new {
            self.status.forget(&[node], &[])
        } else {
            self.status.reach(node, reached)
        }
        self.leaders.changes().note();
        if let Some(controller) = &mut self.controller {
            controller
                .observer_mut()
                .hear_reach(node, self.status.lost_since(node).is_none());
        }
        if !reached.is_reachable {
            self.leaders.lose_node(node, |group, known| {
                let replica = self.replicas.get(&group);
                replica.is_some_and(|replica| elected(replica) == known)
                    || group == GroupId::METADATA && self.controller.is_some()
            });
        }
    }

    /// A node says how full its disk is.
    pub(crate) fn hear_disk(&mut self, node: NodeId, report: &DiskReport) {
        if let Some(controller) = &mut self.controller {
            controller
                .observer_mut()
                .hear_disk(node, DiskUsage::new(report.free_bytes, &report.replicas));
        }
    }

    /// The data directory, and how much of its disk records must leave free.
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

    pub(crate) fn deleted(&self) -> &Deleted {
        &self.deleted
    }

    /// When the flush loop must run, if nothing happens before.
    pub(crate) fn flush_due(&self) -> Option<Monotonic> {
        self.raft.due()
    }

    /// The wall clock without its jumps ahead.
    pub(crate) fn clock(&self) -> TimestampMs {
        self.site.steady()
    }

    pub(crate) fn told_time(&self) -> Told {
        Told {
            steady: self.clock(),
            wall: self.site.rt.wall(),
        }
    }

    pub(crate) fn site(&self) -> &Site {
        &self.site
    }

    pub(crate) fn lease_mut(&mut self) -> &mut Lease {
        &mut self.lease
    }

    /// The last entry of the metadata that the controller on this core has applied; 0 on other cores.
    pub(crate) fn metadata_applied(&self) -> LogIndex {
        self.controller
            .as_ref()
            .map_or(LogIndex(0), Controller::applied)
    }

    /// All findings of this core.
    pub(crate) fn report(&self) -> Vec<Reported> {
        let log = self.site.log.core_stats();
        let view = self.view();
        let mut found = self.findings.clone();
        if let Some(controller) = self.controller.as_ref().filter(|_| view.leads_metadata()) {
            health::drains::find(view.image, controller.observed(), &mut found);
        }
        health::report(&view, &log, &self.repairs, &found)
    }

    /// How this core is, without its links.
    pub(crate) fn own_report(&self) -> Report {
        let is_full = self.site.log.core_stats().disk_full;
        Report {
            findings: merge(self.report().into_iter().map(Summary::from)),
            led: health::own::led(&self.view()),
            unfit: self.conditions.all().map(|(group, _)| group).collect(),
            is_unfit: is_full || self.site.log.is_stuck() || !self.boot.is_complete(),
            broken: Vec::new(),
        }
    }

    /// A fetch does not wait here any more.
    pub(crate) fn disarm(&mut self, wait: u64) {
        self.waiting.fetches.disarm(wait, &mut self.replicas);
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
