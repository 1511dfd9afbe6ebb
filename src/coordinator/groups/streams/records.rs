//! Encodes the records of a Kafka Streams group for `__consumer_offsets`, as Kafka 4.4 writes them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_wire::kafka::internal::{
    HeldStreamsTaskIds, StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey, StreamsGroupTopologyValue,
};
use corelog_wire::kafka::{
    Array, KeyValue, StreamsCopartitionGroup, StreamsEndpoint, StreamsSubtopology,
};

use super::group::Streams;
use super::member::{Standing, Wishes};
use super::{Subtopology, Task, Tasks, Topology, by_part, task_ids};
use crate::Stored;
use crate::groups::records::made;
use crate::groups::standing::Phase;

/// Kafka's name of the setting under which a group's record stores its number of standbys.
pub(super) const STANDBYS/*>STANDBY_REPLICAS_KEY*/: &str = "num.standby.replicas";

/// The stored state of a member that has its target tasks.
pub(super) const STATE_STABLE: i8 = 1;
/// The stored state of a member that must revoke tasks.
pub(super) const STATE_UNREVOKED: i8 = 2;
/// The stored state of a member that waits for others to release tasks.
pub(super) const STATE_UNRELEASED: i8 = 3;

fn stored/*>record*/(key: Bytes, value: Option<Bytes>) -> Stored {
    Stored { key, value }
}

fn epoch_key(group_id: &str) -> Bytes {
    made(StreamsGroupMetadataKey { group_id }.encode())
}

pub(super) fn no_epoch/*>group_epoch_tombstone*/(group: &str) -> Stored {
    stored(epoch_key(group), None)
}

fn target_epoch_key(group_id: &str) -> Bytes {
    made(StreamsGroupTargetAssignmentMetadataKey { group_id }.encode())
}

pub(super) fn no_target_epoch/*>target_epoch_tombstone*/(group: &str) -> Stored {
    stored(target_epoch_key(group), None)
}

fn topology_key(group_id: &str) -> Bytes {
    made(StreamsGroupTopologyKey { group_id }.encode())
}

pub(super) fn no_topology/*>topology_tombstone*/(group: &str) -> Stored {
    stored(topology_key(group), None)
}

/// Returns the key of a member's metadata record.
fn wishes_key/*>member_key*/(group_id: &str, member_id: &str) -> Bytes {
    let key = StreamsGroupMemberMetadataKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

pub(super) fn no_wishes/*>member_metadata_tombstone*/(group: &str, member: &str) -> Stored {
    stored(wishes_key(group, member), None)
}

/// Returns the key of a member's target assignment record.
fn target_key(group_id: &str, member_id: &str) -> Bytes {
    let key = StreamsGroupTargetAssignmentMemberKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

pub(super) fn no_target/*>target_assignment_tombstone*/(group: &str, member: &str) -> Stored {
    stored(target_key(group, member), None)
}

/// Returns the key of a member's current assignment record.
fn standing_key/*>current_assignment_key*/(group_id: &str, member_id: &str) -> Bytes {
    let key = StreamsGroupCurrentMemberAssignmentKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

pub(super) fn no_standing/*>current_assignment_tombstone*/(group: &str, member: &str) -> Stored {
    stored(standing_key(group, member), None)
}

/// Returns the record with a group's epoch, the hash of its topics, and its assignment settings.
pub(super) fn epoch/*>group_epoch*/(group: &Streams) -> Stored {
    let standbys = group.standbys.to_string();
    let settings = vec![KeyValue {
        key: STANDBYS,
        value: &standbys,
    }];
    let topology = group.topology.as_ref().filter(|_| group.validated);
    let value = StreamsGroupMetadataValue {
        epoch: group.epoch,
        metadata_hash: group.hash,
        validated_topology_epoch: topology.map_or(-1, |topology| topology.epoch),
        last_assignment_configs: Some(settings.into()),
        ..Default::default()
    };
    stored(epoch_key(&group.id), Some(made(value.encode(0))))
}

/// Returns the record with the epoch of a group's target assignment.
pub(super) fn target_epoch(group: &str, assignment_epoch: i32) -> Stored {
    let value = StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        ..Default::default()
    };
    stored(target_epoch_key(group), Some(made(value.encode(0))))
}

/// Returns the record with a group's topology.
pub(super) fn topology(group: &str, topology: &Topology) -> Stored {
    let value = StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: topology.parts.iter().map(part).collect(),
    };
    stored(topology_key(group), Some(made(value.encode(0))))
}

/// Converts a subtopology to its form in a record.
fn part/*>encode_subtopology*/(subtopology: &Subtopology) -> StreamsSubtopology<'_> {
    let groups = subtopology.copartitioned.iter();
    StreamsSubtopology {
        subtopology_id: &subtopology.id,
        source_topics: subtopology.sources.iter().map(String::as_str).collect(),
        source_topic_regex: Array::default(),
        state_changelog_topics: subtopology.changelogs.iter().map(Into::into).collect(),
        repartition_sink_topics: subtopology.sinks.iter().map(String::as_str).collect(),
        repartition_source_topics: subtopology.repartitions.iter().map(Into::into).collect(),
        copartition_groups: groups
            .map(|group| StreamsCopartitionGroup {
                source_topics: group.sources.iter().copied().collect(),
                source_topic_regex: Array::default(),
                repartition_source_topics: group.repartitions.iter().copied().collect(),
            })
            .collect(),
    }
}

/// Returns the record with a member's identity and settings.
pub(super) fn wishes/*>member_metadata*/(group: &str, member: &str, metadata: &Wishes) -> Stored {
    let tags = metadata.tags.iter();
    let endpoint = metadata.endpoint.as_ref();
    let value = StreamsGroupMemberMetadataValue {
        instance_id: metadata.instance.as_deref(),
        rack_id: metadata.rack.as_deref(),
        client_id: &metadata.client.id,
        client_host: &metadata.client.host,
        rebalance_timeout_ms: metadata.rebalance_ms,
        topology_epoch: metadata.topology_epoch,
        process_id: &metadata.process,
        user_endpoint: endpoint.map(|(host, port)| StreamsEndpoint { host, port: *port }),
        client_tags: tags.map(|(key, value)| KeyValue { key, value }).collect(),
    };
    stored(wishes_key(group, member), Some(made(value.encode(0))))
}

/// Returns the record with a member's target tasks.
pub(super) fn target/*>target_assignment*/(group: &str, member: &str, tasks: &Tasks) -> Stored {
    let value = StreamsGroupTargetAssignmentMemberValue {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: task_ids(&tasks.warmup),
    };
    stored(target_key(group, member), Some(made(value.encode(0))))
}

/// Converts tasks to their form in a record, with the epochs of their assignment if `since` is
/// given.
fn held/*>encode_tasks_with_epochs*/<'a>(
    tasks: &'a BTreeSet<Task>,
    since: Option<&BTreeMap<Task, i32>>,
) -> Array<'a, HeldStreamsTaskIds<'a>> {
    let subtopologies = by_part(tasks).into_iter();
    subtopologies
        .map(|(subtopology_id, partitions)| {
            let epoch = |since: &BTreeMap<Task, i32>, partition: i32| {
                let task = (subtopology_id.to_owned(), partition);
                since.get(&task).copied().unwrap_or(0)
            };
            let epochs = since
                .iter()
                .flat_map(|since| partitions.iter().map(|p| epoch(since, *p)));
            HeldStreamsTaskIds {
                subtopology_id,
                assignment_epochs: Some(epochs.collect()),
                partitions: partitions.into(),
            }
        })
        .collect()
}

/// Returns the record with a member's epoch, its assigned tasks, and those that it must revoke.
pub(super) fn standing/*>current_assignment*/(group: &str, member: &str, current: &Standing) -> Stored {
    let assigned = &current.assigned;
    let revoking = &current.revoking;
    let since = Some(&current.since);
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous,
        state: match current.phase {
            Phase::Stable => STATE_STABLE,
            Phase::Unrevoked => STATE_UNREVOKED,
            Phase::Unreleased => STATE_UNRELEASED,
        },
        active_tasks: held(&assigned.active, since),
        standby_tasks: held(&assigned.standby, None),
        warmup_tasks: held(&assigned.warmup, None),
        active_tasks_pending_revocation: held(&revoking.active, since),
        standby_tasks_pending_revocation: held(&revoking.standby, None),
        warmup_tasks_pending_revocation: held(&revoking.warmup, None),
    };
    stored(standing_key(group, member), Some(made(value.encode(0))))
}
