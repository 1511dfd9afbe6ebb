//! Encodes the records of a consumer group (KIP-848) for `__consumer_offsets`.

use bytes::Bytes;
use corelog_wire::kafka::Array;
use corelog_wire::kafka::internal::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue,
    HeldTopicPartitions, MemberTopicPartitions,
};

use super::Assignment;
use super::member::{Standing, Wishes};
use crate::Stored;
use crate::groups::records::made;

fn stored/*>record*/(key: Bytes, value: Option<Bytes>) -> Stored {
    Stored { key, value }
}

/// Converts an assignment to its form in a record.
fn partitions/*>encode_partitions*/(assignment: &Assignment) -> Array<'static, MemberTopicPartitions<'static>> {
    let topics = assignment.topics();
    topics
        .map(|(topic_id, partitions)| MemberTopicPartitions {
            topic_id,
            partitions: partitions.iter().copied().collect(),
        })
        .collect()
}

/// Converts an assignment to its form in a record, with the epoch in which the member got each
/// partition.
fn held/*>encode_partitions_with_epochs*/(
    assignment: &Assignment,
    current: &Standing,
) -> Array<'static, HeldTopicPartitions<'static>> {
    let topics = assignment.topics();
    topics
        .map(|(topic_id, partitions)| {
            let since = |partition: &i32| current.since.get(&(topic_id, *partition));
            let epochs = partitions.iter().map(|p| since(p).copied().unwrap_or(0));
            HeldTopicPartitions {
                topic_id,
                partitions: partitions.iter().copied().collect(),
                assignment_epochs: Some(epochs.collect()),
            }
        })
        .collect()
}

fn group_key(group_id: &str) -> Bytes {
    made(ConsumerGroupMetadataKey { group_id }.encode())
}

/// Returns the record with a group's epoch and the hash of its topics.
pub(super) fn epoch/*>group_epoch*/(group: &str, epoch: i32, metadata_hash: i64) -> Stored {
    let value = ConsumerGroupMetadataValue {
        epoch,
        metadata_hash,
    };
    stored(group_key(group), Some(made(value.encode(0))))
}

pub(super) fn no_epoch/*>group_epoch_tombstone*/(group: &str) -> Stored {
    stored(group_key(group), None)
}

/// Returns the key of a member's metadata record.
fn member_key(group_id: &str, member_id: &str) -> Bytes {
    let key = ConsumerGroupMemberMetadataKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

/// Returns the record with a member's subscription and settings.
pub(super) fn wishes/*>member_metadata*/(group: &str, member: &str, metadata: &Wishes) -> Stored {
    let classic = metadata
        .classic
        .as_ref()
        .map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_ms,
            supported_protocols: classic
                .protocols
                .iter()
                .map(|(name, subscription)| ClassicProtocol { name, metadata: subscription })
                .collect(),
        });
    let value = ConsumerGroupMemberMetadataValue {
        instance_id: metadata.instance.as_deref(),
        rack_id: metadata.rack.as_deref(),
        client_id: &metadata.client.id,
        client_host: &metadata.client.host,
        subscribed_topic_names: metadata.topics.iter().map(String::as_str).collect(),
        subscribed_topic_regex: metadata.pattern.as_deref(),
        rebalance_timeout_ms: metadata.rebalance_ms,
        server_assignor: metadata.assignor.as_deref(),
        classic_member_metadata: classic,
    };
    stored(member_key(group, member), Some(made(value.encode(0))))
}

pub(super) fn no_wishes/*>member_metadata_tombstone*/(group: &str, member: &str) -> Stored {
    stored(member_key(group, member), None)
}

fn target_epoch_key(group_id: &str) -> Bytes {
    made(ConsumerGroupTargetAssignmentMetadataKey { group_id }.encode())
}

/// Returns the record with the epoch of a group's target assignment.
pub(super) fn target_epoch(group: &str, assignment_epoch: i32) -> Stored {
    let value = ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch };
    stored(target_epoch_key(group), Some(made(value.encode(0))))
}

pub(super) fn no_target_epoch/*>target_epoch_tombstone*/(group: &str) -> Stored {
    stored(target_epoch_key(group), None)
}

/// Returns the key of a member's target assignment record.
fn target_key(group_id: &str, member_id: &str) -> Bytes {
    let key = ConsumerGroupTargetAssignmentMemberKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

/// Returns the record with a member's target assignment.
pub(super) fn target/*>target_assignment*/(group: &str, member: &str, assignment: &Assignment) -> Stored {
    let value = ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: partitions(assignment),
    };
    stored(target_key(group, member), Some(made(value.encode(0))))
}

pub(super) fn no_target/*>target_assignment_tombstone*/(group: &str, member: &str) -> Stored {
    stored(target_key(group, member), None)
}

/// Returns the key of a member's current assignment record.
fn standing_key/*>current_assignment_key*/(group_id: &str, member_id: &str) -> Bytes {
    let key = ConsumerGroupCurrentMemberAssignmentKey {
        group_id,
        member_id,
    };
    made(key.encode())
}

/// Returns the record with a member's epoch, its assigned partitions, and those that it must
/// revoke.
pub(super) fn standing/*>current_assignment*/(group: &str, member: &str, current: &Standing) -> Stored {
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous,
        state: current.phase.number(),
        assigned_partitions: held(&current.assigned, current),
        partitions_pending_revocation: held(&current.revoking, current),
    };
    stored(standing_key(group, member), Some(made(value.encode(0))))
}

pub(super) fn no_standing/*>current_assignment_tombstone*/(group: &str, member: &str) -> Stored {
    stored(standing_key(group, member), None)
}

/// Returns the key of a resolved pattern's record.
fn pattern_key(group_id: &str, regular_expression: &str) -> Bytes {
    let key = ConsumerGroupRegularExpressionKey {
        group_id,
        regular_expression,
    };
    made(key.encode())
}

/// Returns the record with the topics that a subscription pattern matches.
pub(super) fn pattern/*>resolved_pattern*/<'t>(
    group: &str,
    pattern: &str,
    topics: impl Iterator<Item = &'t String>,
    timestamp: i64,
) -> Stored {
    let value = ConsumerGroupRegularExpressionValue {
        topics: topics.map(String::as_str).collect(),
        version: 0,
        timestamp,
    };
    stored(pattern_key(group, pattern), Some(made(value.encode(0))))
}

pub(super) fn no_pattern/*>resolved_pattern_tombstone*/(group: &str, pattern: &str) -> Stored {
    stored(pattern_key(group, pattern), None)
}
