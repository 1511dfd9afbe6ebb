//! One core's cache of the leader of each Raft group in the cluster.
//!
//! For a replica on this core, consensus reports the leader. For other groups, the leader's node
//! announces it. Announcements may arrive late or out of order, so an older epoch never replaces a
//! newer one. The exception is a partition with a single replica.

use std::sync::Arc;

use corelog_base::{GroupId, IdMap, LeaderEpoch, Monotonic, NodeId};
use corelog_cluster::MetadataImage;

use crate::api::Leadership;
use crate::status::route_changes::RouteChanges;
use crate::status::witness::MergedWitnessReports;

/// A node's announcement that it leads a Raft group, or that it knows no leader of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaderAnnouncement {
    pub(crate) group: GroupId,
    pub(crate) leadership: Leadership,
}

/// One core's cache of the leader and epoch of each Raft group in the cluster.
#[derive(Default)]
pub(crate) struct LeaderCache {
    by_group: IdMap<GroupId, Leadership>,
    /// The highest epoch that another node has reported for each group without a leader. Only a
    /// recovery uses it, because a stale one would hide the leader from clients.
    reported_epochs: IdMap<GroupId, LeaderEpoch>,
    /// For each group whose leader clients wait for: the leader when the wait started, and that
    /// time. The epoch is omitted, so that a series of failed elections counts as one change.
    client_waits: IdMap<GroupId, (Option<NodeId>, Monotonic)>,
    /// The reports of other nodes about unreachable leaders. They are used only to route clients:
    /// see `view/routing.rs`.
    witnessed: Arc<MergedWitnessReports>,
    route_changes: RouteChanges,
}

impl LeaderCache {
    /// Returns a group's cached leadership, or [`Leadership::UNKNOWN`].
    pub(crate) fn get(&self, group: GroupId) -> Leadership {
        self.by_group.get(&group).copied().unwrap_or(Leadership::UNKNOWN)
    }

    /// Returns a group's highest epoch that this core has cached, or another node has reported.
    pub(crate) fn highest_epoch(&self, group: GroupId) -> LeaderEpoch {
        let cached = self.get(group).epoch;
        self.reported_epochs.get(&group).map_or(cached, |reported| cached.max(*reported))
    }

    /// Returns the groups whose leader is one of `nodes`.
    pub(crate) fn groups_led_by(
        &self,
        nodes: &[NodeId],
    ) -> impl Iterator<Item = (GroupId, Leadership)> {
        // A witness request without nodes is only a liveness probe, and must not scan all groups.
        let scan_count = if nodes.is_empty() { 0 } else { self.by_group.len() };

        self.by_group
            .iter()
            .take(scan_count)
            .map(|(group, cached)| (*group, *cached))
            .filter(|(_, cached)| cached.leader.is_some_and(|leader| nodes.contains(&leader)))
    }

    /// Returns the notifier of events that may change the routes for clients.
    pub(crate) fn route_changes(&self) -> &RouteChanges {
        &self.route_changes
    }

    /// Returns the latest reports of other nodes about the nodes that this one can't reach.
    pub(crate) fn witnessed(&self) -> &MergedWitnessReports {
        &self.witnessed
    }

    /// Replaces the witnesses' reports with those of a new round, and signals a route change.
    pub(crate) fn set_witness_reports(&mut self, witnessed: Arc<MergedWitnessReports>) {
        self.witnessed = witnessed;
        self.route_changes.notify();
    }

    /// Stores a group's leadership without comparing epochs, as is right for a replica on this
    /// core. Signals a route change if it differs.
    ///
    /// A group without a leader keeps the epoch of its last one. A candidate may be removed from
    /// the group, which then may never reach its term. This cache and Kafka's clients would reject
    /// all later leaders as stale.
    pub(crate) fn set(&mut self, group: GroupId, mut leadership: Leadership) {
        let cached = self.get(group);
        if leadership.leader.is_none() {
            leadership.epoch = cached.epoch;
        } else if leadership != cached {
            self.client_waits.remove(&group);
        }

        let previous = self.by_group.insert(group, leadership);
        if previous != Some(leadership) {
            self.route_changes.notify();
        }
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.client_waits.remove(&group);
        self.by_group.remove(&group);
        self.reported_epochs.remove(&group);
        self.route_changes.notify();
    }

    /// Returns when a client first waited for this group since its leader last changed. The first
    /// such call records `now`.
    pub(crate) fn awaited_since(&mut self, group: GroupId, now: Monotonic) -> Monotonic {
        let leader = self.get(group).leader;
        let (awaited_leader, since) = self.client_waits.entry(group).or_insert((leader, now));
        if *awaited_leader != leader {
            *awaited_leader = leader;
            *since = now;
        }

        *since
    }

    /// Stores the leaders that another node has announced, unless their epochs are stale. Returns
    /// the accepted ones, to be forwarded to the other cores.
    pub(crate) fn apply_node_announcements(
        &mut self,
        image: &MetadataImage,
        announcements: &[LeaderAnnouncement],
    ) -> Vec<(GroupId, Leadership)> {
        self.forget_lost_epochs(
            image,
            announcements.iter().map(|entry| (entry.group, entry.leadership)),
        );

        let mut accepted = Vec::new();
        for LeaderAnnouncement { group, leadership } in announcements {
            if leadership.leader.is_some() && leadership.epoch >= self.get(*group).epoch {
                self.set(*group, *leadership);
                accepted.push((*group, *leadership));
            }
        }
        accepted
    }

    /// Stores the leaders that another core of this node has forwarded, unless they are stale.
    ///
    /// Within one epoch, "no leader" never replaces a leader, because it may come from a follower
    /// that is cut off.
    pub(crate) fn apply_core_updates(
        &mut self,
        image: &MetadataImage,
        updates: Vec<(GroupId, Leadership)>,
    ) {
        self.forget_lost_epochs(image, updates.iter().copied());

        for (group, leadership) in updates {
            let cached = self.get(group);
            let names_leader = leadership.epoch == cached.epoch && leadership.leader.is_some();
            if leadership.epoch > cached.epoch || names_leader {
                self.set(group, leadership);
            }
        }
    }

    /// Forgets the epoch of each leaderless partition whose only replica announces a lower one.
    ///
    /// That replica has restarted with another journal than the one that had the higher epoch. No
    /// other node can lead, so the partition would otherwise never have a leader here again.
    fn forget_lost_epochs(
        &mut self,
        image: &MetadataImage,
        announcements: impl Iterator<Item = (GroupId, Leadership)>,
    ) {
        let mut lowered: IdMap<GroupId, NodeId> = IdMap::default();
        for (group, announced) in announcements {
            let cached = self.get(group);
            if cached.leader.is_none()
                && announced.epoch < cached.epoch
                && let Some(leader) = announced.leader
            {
                lowered.insert(group, leader);
            }
        }
        if lowered.is_empty() {
            return;
        }

        for partition in image.topics().flat_map(|topic| topic.partitions()) {
            if let [only] = &partition.replicas[..]
                && partition.moving.is_none()
                && lowered.get(&partition.group) == Some(&only.node)
            {
                self.remove(partition.group);
            }
        }
    }

    /// Clears the leader of those `groups` that the node `from` led. Only the leader itself is
    /// trusted with this, because other nodes may merely be cut off. Each group comes with the last
    /// epoch that the node knows.
    pub(crate) fn apply_resignations(&mut self, from: NodeId, groups: &[(GroupId, LeaderEpoch)]) {
        for (group, epoch) in groups {
            if *epoch > self.highest_epoch(*group) {
                self.reported_epochs.insert(*group, *epoch);
            }

            if let Some(cached) = self.by_group.get_mut(group)
                && cached.leader == Some(from)
            {
                cached.leader = None;
                self.route_changes.notify();
            }
        }
    }

    /// Clears the leader of the groups that an unreachable node led, since it may return as a
    /// follower. Groups for which `is_followed` is true are skipped: consensus on this core follows
    /// that leader, and will report the end of its leadership.
    ///
    /// Having a replica on this core is not enough to skip a group. The leader may be cached from
    /// an announcement only. If that leader then restarts and no other is elected, consensus has no
    /// change to report.
    pub(crate) fn clear_unreachable_leader(
        &mut self,
        node: NodeId,
        is_followed: impl Fn(GroupId, Leadership) -> bool,
    ) {
        for (group, cached) in &mut self.by_group {
            if cached.leader == Some(node) && !is_followed(*group, *cached) {
                cached.leader = None;
                self.route_changes.notify();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn the_term_of_a_candidate_hides_no_later_leader() {
        let group = GroupId(1);
        let leadership = |node: Option<i32>, epoch| Leadership {
            leader: node.map(NodeId),
            epoch: LeaderEpoch(epoch),
        };
        let image = MetadataImage::default();
        let mut cache = LeaderCache::default();

        for (update, expected) in [
            (leadership(None, 300), Leadership::UNKNOWN),
            (leadership(Some(1), 198), leadership(Some(1), 198)),
            (leadership(None, 497), leadership(None, 198)),
            (leadership(Some(0), 3), leadership(None, 198)),
            (leadership(Some(2), 200), leadership(Some(2), 200)),
        ] {
            cache.apply_core_updates(&image, vec![(group, update)]);
            assert_eq!(cache.get(group), expected, "after {update:?}");
        }
    }
}
