//! The table of the coordinators that this core hosts.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{GroupId, Monotonic, TopicId};
use corelog_cluster::{Change, Image};
use corelog_coordinator::{Coordinator, Error as Refusal};

use super::hosted::Hosted;
use crate::api::PartitionKey;
use crate::step::effects::Effects;
use crate::step::message::Reply;

/// The coordinators that one core hosts, keyed by the Raft group of their partition.
#[derive(Default)]
pub(crate) struct Coordinators {
    hosted: BTreeMap<GroupId, Hosted>,
    /// The coordinator that was ticked last, for round-robin scheduling.
    served/*>last_ticked*/: Option<GroupId>,
    /// The number of coordinator instances created so far.
    instances/*>instance_count*/: u64,
    pub(crate) rescues: Rescues,
}

/// Tracks the rescues of corrupt coordinator partitions. A rescue copies the intact records to a
/// file, and from there into a new log.
#[derive(Default)]
pub(crate) struct Rescues/*>RescueTracker*/ {
    /// The partitions whose old log is still being read or removed.
    under_way/*>in_progress*/: BTreeSet<GroupId>,
    /// The partitions that may have a rescue file with records that are not in the log yet.
    unrestored: BTreeSet<GroupId>,
}

impl Rescues {
    /// Marks a partition's rescue as started. Returns false if one is already in progress.
    pub(crate) fn begin(&mut self, group: GroupId) -> bool {
        self.under_way.insert(group)
    }

    /// Returns whether a rescue is still reading or removing the partition's old log.
    pub(crate) fn is_under_way/*>is_in_progress*/(&self, group: GroupId) -> bool {
        self.under_way.contains(&group)
    }

    /// Records that the partition may have a rescue file to restore. This applies once a rescue has
    /// replaced the log, and at startup, because a rescue may have been interrupted.
    pub(crate) fn expect_file(&mut self, group: GroupId) {
        self.under_way.remove(&group);
        self.unrestored.insert(group);
    }

    /// Returns whether the partition may have a rescue file that is not restored yet.
    pub(crate) fn may_have_file(&self, group: GroupId) -> bool {
        self.unrestored.contains(&group)
    }

    /// Records that the partition's log contains all rescued records.
    pub(crate) fn restored/*>mark_restored*/(&mut self, group: GroupId) {
        self.unrestored.remove(&group);
    }
}

impl Coordinators {
    /// Starts hosting a coordinator that has yet to load its state, and returns its instance
    /// number.
    pub(crate) fn host(
        &mut self,
        group: GroupId,
        partition: String,
        machine: Box<dyn Coordinator>,
        deleted_topics: Vec<TopicId>,
    ) -> u64 {
        self.instances += 1;
        let hosted = Hosted::new(self.instances, partition, machine, deleted_topics);
        self.hosted.insert(group, hosted);
        self.instances
    }

    /// Drops the partition's coordinator, if any, after a loss of leadership or a failed append.
    /// Its pending requests fail with `NotCoordinator`.
    pub(crate) fn unhost(&mut self, group: GroupId, effects: &mut Effects) {
        if let Some(hosted) = self.hosted.remove(&group) {
            for reply_to in hosted.into_asked() {
                effects.reply(reply_to, Reply::Coordinated(Err(Refusal::NotCoordinator)));
            }
        }
    }

    /// Returns the Raft groups of all partitions that host a coordinator on this core.
    pub(crate) fn hosts/*>hosting_groups*/(&self) -> Vec<GroupId> {
        self.hosted.keys().copied().collect()
    }

    pub(crate) fn get_mut(&mut self, group: GroupId) -> Option<&mut Hosted> {
        self.hosted.get_mut(&group)
    }

    /// Returns the partition's coordinator, or `None` if `instance` has been dropped or replaced.
    pub(crate) fn current/*>get_instance_mut*/(&mut self, group: GroupId, instance: u64) -> Option<&mut Hosted> {
        let hosted = self.hosted.get_mut(&group);
        hosted.filter(|hosted| hosted.instance() == instance)
    }

    /// Returns whether the partition has a coordinator that has loaded its state, and so can handle
    /// requests and transaction markers.
    pub(crate) fn serves/*>is_loaded*/(&self, group: GroupId) -> bool {
        self.hosted
            .get(&group)
            .is_some_and(|hosted| !hosted.is_loading())
    }

    /// Records a metadata change for every coordinator, to be delivered at its next tick.
    pub(crate) fn note/*>note_metadata_change*/(&mut self, change: &Change) {
        for hosted in self.hosted.values_mut() {
            hosted.note(change);
        }
    }

    /// Records an ACL change for every coordinator, to be delivered at its next tick.
    pub(crate) fn note_acls/*>note_acl_change*/(&mut self) {
        self.hosted.values_mut().for_each(Hosted::note_acls);
    }

    /// Returns the coordinators that need a tick, in round-robin order after the one ticked last.
    /// If the log `is_stalled`, this includes all that have pending requests.
    pub(crate) fn busy/*>due_for_tick*/(&self, now: Monotonic, is_stalled: bool) -> Vec<GroupId> {
        let busy = self.hosted.iter();
        let busy = busy.filter(|(_, hosted)| hosted.is_busy(now, is_stalled));
        let (mut order, after_last): (Vec<GroupId>, Vec<GroupId>) = busy
            .map(|(group, _)| *group)
            .partition(|group| Some(*group) <= self.served);
        order.splice(0..0, after_last);
        order
    }

    /// Records that a coordinator was ticked, so that the next round starts after it.
    pub(crate) fn served/*>mark_ticked*/(&mut self, group: GroupId) {
        self.served = Some(group);
    }
}

/// Formats a partition's name as `topic-index`, for log lines and messages.
pub(crate) fn label/*>partition_label*/(image: &Image, key: PartitionKey) -> String {
    let name = image.topic(key.topic).map(|topic| topic.name.as_str());
    format!("{}-{}", name.unwrap_or("deleted"), key.partition)
}
