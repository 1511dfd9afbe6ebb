//! Records back into a group of Kafka Streams.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::CollectTree;
use corelog_wire::kafka::internal::{
    HeldStreamsTaskIds, OffsetsKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyValue,
};
use corelog_wire::kafka::{Array, StreamsTaskIds};

use super::group::Streams;
use super::member::{Standing, Wishes};
use super::records::STANDBYS;
use super::{Task, Tasks, Topology};
use crate::Replayed;
use crate::groups::Client;
use crate::groups::standing::Phase;

/// The group of Kafka Streams that a key is about.
pub(in super::super) fn group_of<'k>(key: &OffsetsKey<'k>) -> Option<&'k str> {
    match key {
        OffsetsKey::StreamsGroupMetadata(key) => Some(key.group_id),
        OffsetsKey::StreamsGroupMemberMetadata(key) => Some(key.group_id),
        OffsetsKey::StreamsGroupTargetAssignmentMetadata(key) => Some(key.group_id),
        OffsetsKey::StreamsGroupTargetAssignmentMember(key) => Some(key.group_id),
        OffsetsKey::StreamsGroupCurrentMemberAssignment(key) => Some(key.group_id),
        OffsetsKey::StreamsGroupTopology(key) => Some(key.group_id),
        _ => None,
    }
}

fn tasks(parts: &Array<'_, StreamsTaskIds<'_>>) -> BTreeSet<Task> {
    let mut all = BTreeSet::new();
    for part in parts.iter() {
        let partitions = part.partitions.iter();
        all.extend(partitions.map(|partition| (part.subtopology_id.to_owned(), partition)));
    }
    all
}

/// Tasks that a member has, and those of which it is known since when.
fn held(
    parts: &Array<'_, HeldStreamsTaskIds<'_>>,
    since: &mut BTreeMap<Task, i32>,
) -> BTreeSet<Task> {
    let mut all = BTreeSet::new();
    for part in parts.iter() {
        let epochs = part.assignment_epochs.iter();
        let mut epochs = epochs.flat_map(|epochs| epochs.iter());
        for partition in part.partitions.iter() {
            let task = (part.subtopology_id.to_owned(), partition);
            if let Some(epoch) = epochs.next() {
                since.insert(task.clone(), epoch);
            }
            all.insert(task);
        }
    }
    all
}

fn standing(value: &StreamsGroupCurrentMemberAssignmentValue<'_>) -> Standing {
    let mut since = BTreeMap::new();
    let mut held = |parts| held(parts, &mut since);
    let assigned = Tasks {
        active: held(&value.active_tasks),
        standby: held(&value.standby_tasks),
        warmup: held(&value.warmup_tasks),
    };
    let revoking = Tasks {
        active: held(&value.active_tasks_pending_revocation),
        standby: held(&value.standby_tasks_pending_revocation),
        warmup: held(&value.warmup_tasks_pending_revocation),
    };
    Standing {
        epoch: value.member_epoch,
        previous: value.previous_member_epoch,
        phase: match value.state {
            2 => Phase::Unrevoked,
            3 => Phase::Unreleased,
            _ => Phase::Stable,
        },
        assigned,
        revoking,
        since,
    }
    .dated(value.member_epoch.max(0))
}

impl Streams {
    /// Takes a record that is about this group.
    pub(in super::super) fn replay(
        &mut self,
        key: &OffsetsKey<'_>,
        record: &Replayed<'_>,
    ) -> Result<(), corelog_wire::Error> {
        match (key, record.value) {
            (OffsetsKey::StreamsGroupMetadata(_), Some(value)) => {
                let value = StreamsGroupMetadataValue::decode(value)?;
                self.epoch = value.epoch;
                self.hash = value.metadata_hash;
                self.validated = value.validated_topology_epoch >= 0;
                self.since = record.timestamp;
                let settings = value.last_assignment_configs.iter();
                let mut settings = settings.flat_map(|settings| settings.iter());
                let standbys = settings.find(|setting| setting.key == STANDBYS);
                self.standbys = standbys.and_then(|s| s.value.parse().ok()).unwrap_or(0);
            }
            (OffsetsKey::StreamsGroupTopology(_), Some(value)) => {
                let value = StreamsGroupTopologyValue::decode(value)?;
                let parts = value.subtopologies.iter();
                self.topology = Some(Topology {
                    epoch: value.epoch,
                    parts: parts.map(|part| (&part).into()).collect(),
                });
            }
            (OffsetsKey::StreamsGroupTopology(_), None) => self.topology = None,
            (OffsetsKey::StreamsGroupTargetAssignmentMetadata(_), Some(value)) => {
                let value = StreamsGroupTargetAssignmentMetadataValue::decode(value)?;
                self.target_epoch = value.assignment_epoch;
            }
            (OffsetsKey::StreamsGroupTargetAssignmentMember(key), Some(value)) => {
                let value = StreamsGroupTargetAssignmentMemberValue::decode(value)?;
                let target = Tasks {
                    active: tasks(&value.active_tasks),
                    standby: tasks(&value.standby_tasks),
                    warmup: tasks(&value.warmup_tasks),
                };
                self.target.insert(key.member_id.to_owned(), target);
            }
            (OffsetsKey::StreamsGroupTargetAssignmentMember(key), None) => {
                self.target.remove(key.member_id);
            }
            (OffsetsKey::StreamsGroupMemberMetadata(key), Some(value)) => {
                self.replay_wishes(key.member_id, value)?;
            }
            (OffsetsKey::StreamsGroupMemberMetadata(key), None) => {
                self.forget(key.member_id);
            }
            (OffsetsKey::StreamsGroupCurrentMemberAssignment(key), value) => {
                self.replay_standing(key.member_id, value)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn replay_wishes(&mut self, id: &str, value: &[u8]) -> Result<(), corelog_wire::Error> {
        let value = StreamsGroupMemberMetadataValue::decode(value)?;
        let endpoint = value.user_endpoint.as_ref();
        let tags = value.client_tags.iter();
        let wishes = Wishes {
            instance: value.instance_id.map(str::to_owned),
            rack: value.rack_id.map(str::to_owned),
            client: Client {
                id: value.client_id.to_owned(),
                host: value.client_host.to_owned(),
            },
            rebalance_ms: value.rebalance_timeout_ms,
            topology_epoch: value.topology_epoch,
            process: value.process_id.to_owned(),
            endpoint: endpoint.map(|endpoint| (endpoint.host.to_owned(), endpoint.port)),
            tags: tags
                .map(|tag| (tag.key.to_owned(), tag.value.to_owned()))
                .collect_tree(),
        };
        self.note(id, wishes);
        if let Some(standing) = self.nameless.remove(id)
            && let Some(member) = self.members.get_mut(id)
        {
            member.standing = standing;
        }
        Ok(())
    }

    fn replay_standing(
        &mut self,
        id: &str,
        value: Option<&[u8]>,
    ) -> Result<(), corelog_wire::Error> {
        self.nameless.remove(id);
        let value = value.map(StreamsGroupCurrentMemberAssignmentValue::decode);
        let standing = value.transpose()?.as_ref().map(standing);
        match (self.members.get_mut(id), standing) {
            (Some(member), standing) => member.standing = standing.unwrap_or_default(),
            // Compaction leaves the last record of each key: what a member says of itself may have
            // changed since.
            (None, Some(standing)) => drop(self.nameless.insert(id.to_owned(), standing)),
            (None, None) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
impl Streams {
    /// All that its answers depend on, but for time.
    pub(in super::super) fn portrait(&self) -> String {
        let members = self.members.iter();
        let members: Vec<_> = members
            .map(|(id, member)| (id, &member.wishes, &member.standing))
            .collect();
        format!(
            "{members:#?} {:#?} {:#?}",
            (
                self.epoch,
                self.target_epoch,
                self.hash,
                self.validated,
                self.standbys
            ),
            (
                &self.target,
                &self.statics,
                &self.topology,
                self.empty_since()
            ),
        )
    }
}
