//! Restores a Kafka Streams group from its records.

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
use super::records::{STANDBYS, STATE_UNRELEASED, STATE_UNREVOKED};
use super::{Task, Tasks, Topology};
use crate::Replayed;
use crate::groups::Client;
use crate::groups::standing::Phase;

/// Returns the group id in a key, if the key is that of a Kafka Streams group's record.
pub(in super::super) fn group_of/*>streams_group_id*/<'k>(key: &OffsetsKey<'k>) -> Option<&'k str> {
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

/// Decodes the tasks of one role in a target assignment.
fn tasks/*>decode_tasks*/(subtopologies: &Array<'_, StreamsTaskIds<'_>>) -> BTreeSet<Task> {
    let mut decoded = BTreeSet::new();
    for subtopology in subtopologies.iter() {
        let partitions = subtopology.partitions.iter();
        decoded.extend(partitions.map(|partition| (subtopology.subtopology_id.to_owned(), partition)));
    }
    decoded
}

/// Decodes a member's tasks of one role, and adds the recorded epochs of their assignment to
/// `since`.
fn held/*>decode_tasks_with_epochs*/(
    subtopologies: &Array<'_, HeldStreamsTaskIds<'_>>,
    since: &mut BTreeMap<Task, i32>,
) -> BTreeSet<Task> {
    let mut decoded = BTreeSet::new();
    for subtopology in subtopologies.iter() {
        let epochs = subtopology.assignment_epochs.iter();
        let mut epochs = epochs.flat_map(|epochs| epochs.iter());
        for partition in subtopology.partitions.iter() {
            let task = (subtopology.subtopology_id.to_owned(), partition);
            if let Some(epoch) = epochs.next() {
                since.insert(task.clone(), epoch);
            }
            decoded.insert(task);
        }
    }
    decoded
}

/// Decodes a member's current assignment. Active tasks without a recorded epoch get the member's
/// epoch.
fn standing/*>decode_current_assignment*/(value: &StreamsGroupCurrentMemberAssignmentValue<'_>) -> Standing {
    let mut since = BTreeMap::new();
    let mut decode = |subtopologies| held(subtopologies, &mut since);
    let assigned = Tasks {
        active: decode(&value.active_tasks),
        standby: decode(&value.standby_tasks),
        warmup: decode(&value.warmup_tasks),
    };
    let revoking = Tasks {
        active: decode(&value.active_tasks_pending_revocation),
        standby: decode(&value.standby_tasks_pending_revocation),
        warmup: decode(&value.warmup_tasks_pending_revocation),
    };
    Standing {
        epoch: value.member_epoch,
        previous: value.previous_member_epoch,
        phase: match value.state {
            STATE_UNREVOKED => Phase::Unrevoked,
            STATE_UNRELEASED => Phase::Unreleased,
            _ => Phase::Stable,
        },
        assigned,
        revoking,
        since,
    }
    .dated(value.member_epoch.max(0))
}

impl Streams {
    /// Applies one of this group's records while loading.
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
                let subtopologies = value.subtopologies.iter();
                self.topology = Some(Topology {
                    epoch: value.epoch,
                    parts: subtopologies.map(|subtopology| (&subtopology).into()).collect(),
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

    /// Applies a member's metadata record, and its current assignment if that was replayed first.
    fn replay_wishes/*>replay_member_metadata*/(&mut self, id: &str, value: &[u8]) -> Result<(), corelog_wire::Error> {
        let value = StreamsGroupMemberMetadataValue::decode(value)?;
        let endpoint = value.user_endpoint.as_ref();
        let tags = value.client_tags.iter();
        let metadata = Wishes {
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
        self.note(id, metadata);
        if let Some(current) = self.nameless.remove(id)
            && let Some(member) = self.members.get_mut(id)
        {
            member.standing = current;
        }
        Ok(())
    }

    /// Applies a member's current assignment record, or keeps it until the member's metadata is
    /// replayed.
    fn replay_standing/*>replay_current_assignment*/(
        &mut self,
        id: &str,
        value: Option<&[u8]>,
    ) -> Result<(), corelog_wire::Error> {
        self.nameless.remove(id);
        let value = value.map(StreamsGroupCurrentMemberAssignmentValue::decode);
        let current = value.transpose()?.as_ref().map(standing);
        match (self.members.get_mut(id), current) {
            (Some(member), current) => member.standing = current.unwrap_or_default(),
            // Compaction keeps the last record of each key, so the member's metadata may follow.
            (None, Some(current)) => drop(self.nameless.insert(id.to_owned(), current)),
            (None, None) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
impl Streams {
    /// Formats all state that the group's replies depend on, except for timers.
    pub(in super::super) fn portrait/*>dump_state*/(&self) -> String {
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
