//! Records back into a group of KIP-848.

use std::collections::BTreeMap;

use bytes::Bytes;
use corelog_base::{CollectTree, TopicId};
use corelog_wire::kafka::Array;
use corelog_wire::kafka::internal::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataValue, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataValue,
    HeldTopicPartitions, MemberTopicPartitions, OffsetsKey,
};

use super::Assignment;
use super::group::Consumer;
use super::member::{ClassicWishes, Phase, Standing, Wishes};
use crate::Replayed;
use crate::groups::Client;

/// The group that a key of KIP-848 is about.
pub(in super::super) fn group_of<'k>(key: &OffsetsKey<'k>) -> Option<&'k str> {
    match key {
        OffsetsKey::ConsumerGroupMetadata(key) => Some(key.group_id),
        OffsetsKey::ConsumerGroupMemberMetadata(key) => Some(key.group_id),
        OffsetsKey::ConsumerGroupTargetAssignmentMetadata(key) => Some(key.group_id),
        OffsetsKey::ConsumerGroupTargetAssignmentMember(key) => Some(key.group_id),
        OffsetsKey::ConsumerGroupCurrentMemberAssignment(key) => Some(key.group_id),
        OffsetsKey::ConsumerGroupRegularExpression(key) => Some(key.group_id),
        _ => None,
    }
}

/// Partitions that a member has, and since when. Records of older versions don't say since when: as
/// far as they know, it is the member's epoch.
fn held(
    topics: &Array<'_, HeldTopicPartitions<'_>>,
    epoch: i32,
    since: &mut BTreeMap<(TopicId, i32), i32>,
) -> Assignment {
    for topic in topics.iter() {
        let epochs = topic.assignment_epochs.iter();
        let mut epochs = epochs.flat_map(|epochs| epochs.iter());
        for partition in topic.partitions.iter() {
            let known = epochs.next().unwrap_or(epoch.max(0));
            since.insert((topic.topic_id, partition), known);
        }
    }
    let all = topics.iter().flat_map(|topic| {
        let partitions: Vec<i32> = topic.partitions.iter().collect();
        partitions.into_iter().map(move |p| (topic.topic_id, p))
    });
    all.collect()
}

fn assignment(topics: &Array<'_, MemberTopicPartitions<'_>>) -> Assignment {
    let mut all = Assignment::default();
    for topic in topics.iter() {
        for partition in topic.partitions.iter() {
            all.insert(topic.topic_id, partition);
        }
    }
    all
}

impl Consumer {
    /// Takes a record that is about this group.
    pub(in super::super) fn replay(
        &mut self,
        key: &OffsetsKey<'_>,
        record: &Replayed<'_>,
    ) -> Result<(), corelog_wire::Error> {
        let value = record.value;
        match key {
            OffsetsKey::ConsumerGroupMetadata(_) => {
                if let Some(value) = value {
                    let value = ConsumerGroupMetadataValue::decode(value)?;
                    self.epoch = value.epoch;
                    self.hash = value.metadata_hash;
                    self.since = record.timestamp;
                }
            }
            OffsetsKey::ConsumerGroupMemberMetadata(key) => {
                self.replay_wishes(key.member_id, value)?;
            }
            OffsetsKey::ConsumerGroupTargetAssignmentMetadata(_) => {
                if let Some(value) = value {
                    let value = ConsumerGroupTargetAssignmentMetadataValue::decode(value)?;
                    self.target_epoch = value.assignment_epoch;
                }
            }
            OffsetsKey::ConsumerGroupTargetAssignmentMember(key) => match value {
                Some(value) => {
                    let value = ConsumerGroupTargetAssignmentMemberValue::decode(value)?;
                    let target = assignment(&value.topic_partitions);
                    self.target.insert(key.member_id.to_owned(), target);
                }
                None => drop(self.target.remove(key.member_id)),
            },
            OffsetsKey::ConsumerGroupCurrentMemberAssignment(key) => {
                self.replay_standing(key.member_id, value)?;
            }
            OffsetsKey::ConsumerGroupRegularExpression(key) => match value {
                Some(value) => {
                    let value = ConsumerGroupRegularExpressionValue::decode(value)?;
                    let topics = value.topics.iter().map(str::to_owned).collect_tree();
                    let pattern = key.regular_expression.to_owned();
                    self.patterns.insert(pattern, topics);
                }
                None => drop(self.patterns.remove(key.regular_expression)),
            },
            _ => {}
        }
        Ok(())
    }

    fn replay_wishes(&mut self, id: &str, value: Option<&[u8]>) -> Result<(), corelog_wire::Error> {
        let Some(value) = value else {
            self.forget(id);
            return Ok(());
        };
        let value = ConsumerGroupMemberMetadataValue::decode(value)?;
        let classic = value.classic_member_metadata.as_ref();
        let wishes = Wishes {
            instance: value.instance_id.map(str::to_owned),
            rack: value.rack_id.map(str::to_owned),
            client: Client {
                id: value.client_id.to_owned(),
                host: value.client_host.to_owned(),
            },
            topics: value
                .subscribed_topic_names
                .iter()
                .map(str::to_owned)
                .collect_tree(),
            pattern: value.subscribed_topic_regex.map(str::to_owned),
            rebalance_ms: value.rebalance_timeout_ms,
            assignor: value.server_assignor.map(str::to_owned),
            classic: classic.map(|classic| ClassicWishes {
                session_ms: classic.session_timeout_ms,
                protocols: classic
                    .supported_protocols
                    .iter()
                    .map(|p| (p.name.to_owned(), Bytes::copy_from_slice(p.metadata)))
                    .collect(),
            }),
        };
        self.note(id, wishes);
        if let Some(standing) = self.nameless.remove(id) {
            self.place(id, standing);
        }
        Ok(())
    }

    fn replay_standing(
        &mut self,
        id: &str,
        value: Option<&[u8]>,
    ) -> Result<(), corelog_wire::Error> {
        self.nameless.remove(id);
        let standing = match value {
            Some(value) => {
                let value = ConsumerGroupCurrentMemberAssignmentValue::decode(value)?;
                let epoch = value.member_epoch;
                let mut since = BTreeMap::new();
                Standing {
                    epoch,
                    previous: value.previous_member_epoch,
                    phase: Phase::of(value.state),
                    assigned: held(&value.assigned_partitions, epoch, &mut since),
                    revoking: held(&value.partitions_pending_revocation, epoch, &mut since),
                    since,
                }
            }
            None => Standing::default(),
        };
        match self.members.contains_key(id) {
            true => self.place(id, standing),
            // Compaction leaves the last record of each key: a member's wishes may have changed since.
            false if value.is_some() => drop(self.nameless.insert(id.to_owned(), standing)),
            false => {}
        }
        Ok(())
    }
}

#[cfg(test)]
impl Consumer {
    /// All that its answers depend on, but for time.
    pub(in super::super) fn portrait(&self) -> String {
        let members = self.members.iter();
        let members: Vec<_> = members
            .map(|(id, member)| (id, &member.wishes, &member.standing))
            .collect();
        format!(
            "{members:#?} {:#?} {:#?}",
            (self.epoch, self.target_epoch, self.hash, &self.target),
            (&self.statics, &self.patterns, self.empty_since()),
        )
    }
}
