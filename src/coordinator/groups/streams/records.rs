//! What a group of Kafka Streams leaves in `__consumer_offsets`, as Kafka 4.4 writes it.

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

/// The setting that a target is made with, by Kafka's name.
pub(super) const STANDBYS: &str = "num.standby.replicas";

fn stored(key: Bytes, value: Option<Bytes>) -> Stored {
    Stored { key, value }
}

/// The key of a group's record, and the record that says that it is gone.
macro_rules! of_group {
    ($key:ident, $gone:ident, $type:ident) => {
        fn $key(group_id: &str) -> Bytes {
            made($type { group_id }.encode())
        }

        pub(super) fn $gone(group: &str) -> Stored {
            stored($key(group), None)
        }
    };
}

/// The key of a member's record, and the record that says that it is gone.
macro_rules! of_member {
    ($key:ident, $gone:ident, $type:ident) => {
        fn $key(group_id: &str, member_id: &str) -> Bytes {
            let key = $type {
                group_id,
                member_id,
            };
            made(key.encode())
        }

        pub(super) fn $gone(group: &str, member: &str) -> Stored {
            stored($key(group, member), None)
        }
    };
}

of_group!(epoch_key, no_epoch, StreamsGroupMetadataKey);
of_group!(
    target_epoch_key,
    no_target_epoch,
    StreamsGroupTargetAssignmentMetadataKey
);
of_group!(topology_key, no_topology, StreamsGroupTopologyKey);
of_member!(wishes_key, no_wishes, StreamsGroupMemberMetadataKey);
of_member!(target_key, no_target, StreamsGroupTargetAssignmentMemberKey);
of_member!(
    standing_key,
    no_standing,
    StreamsGroupCurrentMemberAssignmentKey
);

pub(super) fn epoch(group: &Streams) -> Stored {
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

pub(super) fn target_epoch(group: &str, assignment_epoch: i32) -> Stored {
    let value = StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        ..Default::default()
    };
    stored(target_epoch_key(group), Some(made(value.encode(0))))
}

pub(super) fn topology(group: &str, topology: &Topology) -> Stored {
    let value = StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: topology.parts.iter().map(part).collect(),
    };
    stored(topology_key(group), Some(made(value.encode(0))))
}

fn part(part: &Subtopology) -> StreamsSubtopology<'_> {
    let groups = part.copartitioned.iter();
    StreamsSubtopology {
        subtopology_id: &part.id,
        source_topics: part.sources.iter().map(String::as_str).collect(),
        source_topic_regex: Array::default(),
        state_changelog_topics: part.changelogs.iter().map(Into::into).collect(),
        repartition_sink_topics: part.sinks.iter().map(String::as_str).collect(),
        repartition_source_topics: part.repartitions.iter().map(Into::into).collect(),
        copartition_groups: groups
            .map(|group| StreamsCopartitionGroup {
                source_topics: group.sources.iter().copied().collect(),
                source_topic_regex: Array::default(),
                repartition_source_topics: group.repartitions.iter().copied().collect(),
            })
            .collect(),
    }
}

pub(super) fn wishes(group: &str, member: &str, wishes: &Wishes) -> Stored {
    let tags = wishes.tags.iter();
    let endpoint = wishes.endpoint.as_ref();
    let value = StreamsGroupMemberMetadataValue {
        instance_id: wishes.instance.as_deref(),
        rack_id: wishes.rack.as_deref(),
        client_id: &wishes.client.id,
        client_host: &wishes.client.host,
        rebalance_timeout_ms: wishes.rebalance_ms,
        topology_epoch: wishes.topology_epoch,
        process_id: &wishes.process,
        user_endpoint: endpoint.map(|(host, port)| StreamsEndpoint { host, port: *port }),
        client_tags: tags.map(|(key, value)| KeyValue { key, value }).collect(),
    };
    stored(wishes_key(group, member), Some(made(value.encode(0))))
}

pub(super) fn target(group: &str, member: &str, tasks: &Tasks) -> Stored {
    let value = StreamsGroupTargetAssignmentMemberValue {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: task_ids(&tasks.warmup),
    };
    stored(target_key(group, member), Some(made(value.encode(0))))
}

/// Tasks that a member has, with the epochs that are known.
fn held<'a>(
    tasks: &'a BTreeSet<Task>,
    since: Option<&BTreeMap<Task, i32>>,
) -> Array<'a, HeldStreamsTaskIds<'a>> {
    let parts = by_part(tasks).into_iter();
    parts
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

pub(super) fn standing(group: &str, member: &str, standing: &Standing) -> Stored {
    let assigned = &standing.assigned;
    let revoking = &standing.revoking;
    let since = Some(&standing.since);
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: standing.epoch,
        previous_member_epoch: standing.previous,
        state: match standing.phase {
            Phase::Stable => 1,
            Phase::Unrevoked => 2,
            Phase::Unreleased => 3,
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
