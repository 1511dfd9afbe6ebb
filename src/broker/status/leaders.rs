//! The leader of each group in the cluster, as far as one core has heard.
//!
//! A replica on this core learns its leader from consensus. All others are announced by their leaders' nodes. News may
//! arrive late or out of order, so an older epoch replaces no newer one, except that of an only replica.

use std::sync::Arc;

use corelog_base::{GroupId, IdMap, Monotonic, NodeId};
use corelog_cluster::Image;

use crate::api::Leadership;
use crate::status::route_changes::RouteChanges;
use crate::status::witness::Witnessed;

/// A node's announcement that it leads a Raft group, or that it knows no leader of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaderNews {
    pub(crate) group: GroupId,
    pub(crate) leadership: Leadership,
}

#[derive(Default)]
pub(crate) struct Leaders {
    known: IdMap<GroupId, Leadership>,
    /// Since when clients have waited for a group's leader, and who led at that time. A group without a leader may
    /// go through epochs that nobody wins, so these count as one change.
    awaited: IdMap<GroupId, (Option<NodeId>, Monotonic)>,
    /// Only for answers to clients: see `view/routing.rs`.
    witnessed: Arc<Witnessed>,
    changes: RouteChanges,
}

impl Leaders {
    pub(crate) fn of(&self, group: GroupId) -> Leadership {
        self.known
            .get(&group)
            .copied()
            .unwrap_or(Leadership::UNKNOWN)
    }

    /// The groups that one of these nodes leads.
    pub(crate) fn led_by(&self, nodes: &[NodeId]) -> impl Iterator<Item = (GroupId, Leadership)> {
        // A roll call names no node, and must not cost a pass over all groups.
        let all = (!nodes.is_empty()).then_some(&self.known).into_iter();
        let all = all.flatten().map(|(group, known)| (*group, *known));
        all.filter(|(_, known)| known.leader.is_some_and(|leader| nodes.contains(&leader)))
    }

    pub(crate) fn changes(&self) -> &RouteChanges {
        &self.changes
    }

    pub(crate) fn witnessed(&self) -> &Witnessed {
        &self.witnessed
    }

    pub(crate) fn hear_witnesses(&mut self, witnessed: Arc<Witnessed>) {
        self.witnessed = witnessed;
        self.changes.note();
    }

    /// For a group with a replica on this core.
    pub(crate) fn set(&mut self, group: GroupId, leadership: Leadership) {
        if leadership.leader.is_some() && leadership != self.of(group) {
            self.awaited.remove(&group);
        }
        if self.known.insert(group, leadership) != Some(leadership) {
            self.changes.note();
        }
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.awaited.remove(&group);
        self.known.remove(&group);
        self.changes.note();
    }

    /// When a client first waited for this group since its leader last changed.
    pub(crate) fn awaited_since(&mut self, group: GroupId, now: Monotonic) -> Monotonic {
        let leader = self.of(group).leader;
        let awaited = self.awaited.entry(group).or_insert((leader, now));
        if awaited.0 != leader {
            *awaited = (leader, now);
        }
        awaited.1
    }

    /// Another node says which partitions it leads. Gives what the other cores may not know.
    pub(crate) fn hear_node(
        &mut self,
        image: &Image,
        news: &[LeaderNews],
    ) -> Vec<(GroupId, Leadership)> {
        self.forget_lost_epochs(image, news.iter().map(|news| (news.group, news.leadership)));
        let mut heard = Vec::new();
        for LeaderNews { group, leadership } in news {
            if leadership.leader.is_some() && leadership.epoch >= self.of(*group).epoch {
                self.set(*group, *leadership);
                heard.push((*group, *leadership));
            }
        }
        heard
    }

    /// Another core of this node may have heard less than this one. Within an epoch, "no leader" replaces no leader's
    /// name: it may come from a follower that is cut off.
    pub(crate) fn hear_core(&mut self, image: &Image, news: Vec<(GroupId, Leadership)>) {
        self.forget_lost_epochs(image, news.iter().copied());
        for (group, leadership) in news {
            let known = self.of(group);
            let is_named = leadership.epoch == known.epoch && leadership.leader.is_some();
            if leadership.epoch > known.epoch || is_named {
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
        image: &Image,
        news: impl Iterator<Item = (GroupId, Leadership)>,
    ) {
        let mut lowered: IdMap<GroupId, NodeId> = IdMap::default();
        for (group, announced) in news {
            let known = self.of(group);
            if known.leader.is_none() && announced.epoch < known.epoch {
                lowered.extend(announced.leader.map(|leader| (group, leader)));
            }
        }
        if lowered.is_empty() {
            return;
        }
        for partition in image.topics().flat_map(|topic| topic.partitions()) {
            if let ([only], None) = (&partition.replicas[..], &partition.moving)
                && lowered.get(&partition.group) == Some(&only.node)
            {
                self.remove(partition.group);
            }
        }
    }

    /// Only the leader itself can say that a group has none, because other nodes may be cut off.
    pub(crate) fn hear_resigned(&mut self, from: NodeId, groups: &[GroupId]) {
        for group in groups {
            let known = self.known.get_mut(group);
            if let Some(known) = known.filter(|known| known.leader == Some(from)) {
                known.leader = None;
                self.changes.note();
            }
        }
    }

    /// A node cannot be reached, and may come back as a follower. Its groups have no leader until one is announced,
    /// unless consensus on this core follows that leadership, and so will report its end.
    ///
    /// A replica on this core is not enough. It may have heard of the leader only by an announcement. If that leader
    /// then restarts and nobody is elected, consensus has no change to report.
    pub(crate) fn lose_node(
        &mut self,
        node: NodeId,
        is_followed: impl Fn(GroupId, Leadership) -> bool,
    ) {
        for (group, known) in &mut self.known {
            if known.leader == Some(node) && !is_followed(*group, *known) {
                known.leader = None;
                self.changes.note();
            }
        }
    }
}
