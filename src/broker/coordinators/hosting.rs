//! The coordinators that live on this core, by the groups of their partitions.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{GroupId, Monotonic, TopicId};
use corelog_cluster::{Change, Image};
use corelog_coordinator::{Coordinator, Error as Refusal};

use super::hosted::Hosted;
use crate::api::PartitionKey;
use crate::step::effects::Effects;
use crate::step::message::Reply;

#[derive(Default)]
pub(crate) struct Coordinators {
    hosted: BTreeMap<GroupId, Hosted>,
    /// The last one that had its turn at a tick.
    served: Option<GroupId>,
    /// How many instances there have been.
    instances: u64,
    pub(crate) rescues: Rescues,
}

/// Corrupt partitions of coordinators whose sound records go into new logs, by way of a file.
#[derive(Default)]
pub(crate) struct Rescues {
    /// Their old logs are still read, or are being removed.
    under_way: BTreeSet<GroupId>,
    /// There may be a file of records that the log does not have yet.
    unrestored: BTreeSet<GroupId>,
}

impl Rescues {
    /// False if that has begun before.
    pub(crate) fn begin(&mut self, id: GroupId) -> bool {
        self.under_way.insert(id)
    }

    pub(crate) fn is_under_way(&self, id: GroupId) -> bool {
        self.under_way.contains(&id)
    }

    /// The log is new. Or it was there at a start, after a rescue that may not have come to its end.
    pub(crate) fn expect_file(&mut self, id: GroupId) {
        self.under_way.remove(&id);
        self.unrestored.insert(id);
    }

    pub(crate) fn may_have_file(&self, id: GroupId) -> bool {
        self.unrestored.contains(&id)
    }

    /// The log has all of it.
    pub(crate) fn restored(&mut self, id: GroupId) {
        self.unrestored.remove(&id);
    }
}

impl Coordinators {
    /// A coordinator without any state lives here from now on. Gives the number of this instance.
    pub(crate) fn host(
        &mut self,
        id: GroupId,
        partition: String,
        machine: Box<dyn Coordinator>,
        gone: Vec<TopicId>,
    ) -> u64 {
        self.instances += 1;
        let hosted = Hosted::new(self.instances, partition, machine, gone);
        self.hosted.insert(id, hosted);
        self.instances
    }

    /// Leadership or an append is lost: waiting clients are sent to ask for the coordinator again. Fine
    /// where there is none.
    pub(crate) fn unhost(&mut self, id: GroupId, fx: &mut Effects) {
        if let Some(hosted) = self.hosted.remove(&id) {
            for to in hosted.into_asked() {
                fx.reply(to, Reply::Coordinated(Err(Refusal::NotCoordinator)));
            }
        }
    }

    /// The partitions in which coordinators live.
    pub(crate) fn hosts(&self) -> Vec<GroupId> {
        self.hosted.keys().copied().collect()
    }

    pub(crate) fn get_mut(&mut self, id: GroupId) -> Option<&mut Hosted> {
        self.hosted.get_mut(&id)
    }

    /// This instance; None if another one, or none, is in its place.
    pub(crate) fn current(&mut self, id: GroupId, instance: u64) -> Option<&mut Hosted> {
        let hosted = self.hosted.get_mut(&id);
        hosted.filter(|hosted| hosted.instance() == instance)
    }

    /// Whether requests of clients, and the ends of transactions, find a coordinator that knows its
    /// state.
    pub(crate) fn serves(&self, id: GroupId) -> bool {
        self.hosted
            .get(&id)
            .is_some_and(|hosted| !hosted.is_loading())
    }

    pub(crate) fn note(&mut self, change: &Change) {
        for hosted in self.hosted.values_mut() {
            hosted.note(change);
        }
    }

    pub(crate) fn note_acls(&mut self) {
        self.hosted.values_mut().for_each(Hosted::note_acls);
    }

    /// Those that have something to do, or clients to whom nothing can be stored. They take turns: first come those
    /// after the last one that was served.
    pub(crate) fn busy(&self, now: Monotonic, is_stalled: bool) -> Vec<GroupId> {
        let busy = self.hosted.iter();
        let busy = busy.filter(|(_, hosted)| hosted.is_busy(now, is_stalled));
        let (mut late, next): (Vec<GroupId>, Vec<GroupId>) = busy
            .map(|(id, _)| *id)
            .partition(|id| Some(*id) <= self.served);
        late.splice(0..0, next);
        late
    }

    pub(crate) fn served(&mut self, id: GroupId) {
        self.served = Some(id);
    }
}

/// A partition as people know it.
pub(crate) fn label(image: &Image, key: PartitionKey) -> String {
    let name = image.topic(key.topic).map(|topic| topic.name.as_str());
    format!("{}-{}", name.unwrap_or("deleted"), key.partition)
}
