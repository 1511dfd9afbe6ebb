//! The records in `__consumer_offsets` for consumer groups of KIP-848.

use super::stored::{key, value};
use crate::kafka::Array;
use crate::kafka::table::nullable_structure;
use corelog_base::TopicId;

key! {
    3;

    ConsumerGroupMetadataKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// A consumer group's epoch.
    ConsumerGroupMetadataValue {
        epoch: i32 [0..],
        @tagged {
            /// The hash of the subscribed topics' metadata, or 0 before it is first computed.
            0: metadata_hash: i64 [0..],
        }
    }
}

key! {
    4;

    ConsumerGroupPartitionMetadataKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The metadata of a group's subscribed topics, as Kafka stored it before 4.1. Later versions
    /// store only a hash.
    ConsumerGroupPartitionMetadataValue<'a> {
        topics: Array<'a, ConsumerGroupTopicMetadata<'a>> [0..],
    }

    ConsumerGroupTopicMetadata<'a> {
        topic_id: TopicId [0..],
        topic_name: &'a str [0..],
        num_partitions: i32 [0..],
        partition_metadata: Array<'a, ConsumerGroupPartitionRacks<'a>> [0..],
    }

    ConsumerGroupPartitionRacks<'a> {
        partition: i32 [0..],
        racks: Array<'a, &'a str> [0..],
    }
}

key! {
    5;

    ConsumerGroupMemberMetadataKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// A member's identity and subscription.
    ConsumerGroupMemberMetadataValue<'a> {
        instance_id: Option<&'a str> [0..] nullable [0..],
        rack_id: Option<&'a str> [0..] nullable [0..],
        client_id: &'a str [0..],
        client_host: &'a str [0..],
        subscribed_topic_names: Array<'a, &'a str> [0..],
        subscribed_topic_regex: Option<&'a str> [0..] nullable [0..],
        rebalance_timeout_ms: i32 [0..] = -1,
        server_assignor: Option<&'a str> [0..] nullable [0..],
        @tagged {
            /// The additional state of a member that uses the classic protocol.
            0: classic_member_metadata: Option<ClassicMemberMetadata<'a>> [0..] nullable [0..],
        }
    }

    ClassicMemberMetadata<'a> {
        session_timeout_ms: i32 [0..],
        supported_protocols: Array<'a, ClassicProtocol<'a>> [0..],
    }

    ClassicProtocol<'a> {
        name: &'a str [0..],
        metadata: &'a [u8] [0..],
    }
}

key! {
    6;

    ConsumerGroupTargetAssignmentMetadataKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The group epoch for which the target assignment was computed.
    ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: i32 [0..],
    }
}

key! {
    7;

    ConsumerGroupTargetAssignmentMemberKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The partitions that one member should eventually own.
    ConsumerGroupTargetAssignmentMemberValue<'a> {
        topic_partitions: Array<'a, MemberTopicPartitions<'a>> [0..],
    }

    MemberTopicPartitions<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, i32> [0..],
    }
}

key! {
    8;

    ConsumerGroupCurrentMemberAssignmentKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The partitions that one member owns now, and its progress towards the target assignment.
    ConsumerGroupCurrentMemberAssignmentValue<'a> {
        member_epoch: i32 [0..],
        previous_member_epoch: i32 [0..],
        /// The reconciliation state: 0 stable, 1 has partitions to revoke, 2 waits for other
        /// members to release partitions.
        state: i8 [0..],
        assigned_partitions: Array<'a, HeldTopicPartitions<'a>> [0..],
        partitions_pending_revocation: Array<'a, HeldTopicPartitions<'a>> [0..],
    }

    /// The partitions of one topic that a member owns.
    HeldTopicPartitions<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, i32> [0..],
        @tagged {
            /// The epoch at which each partition was assigned (KIP-1251). Kafka before 4.3 writes
            /// none.
            0: assignment_epochs: Option<Array<'a, i32>> [0..] nullable [0..]
                = Some(Array::default()),
        }
    }
}

key! {
    16;

    ConsumerGroupRegularExpressionKey<'a> {
        group_id: &'a str [0],
        regular_expression: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The topics that matched a subscription's regular expression.
    ConsumerGroupRegularExpressionValue<'a> {
        topics: Array<'a, &'a str> [0..],
        /// The version of the cluster metadata against which the expression was resolved.
        version: i64 [0..],
        /// The time in ms at which the expression was resolved.
        timestamp: i64 [0..],
    }
}

nullable_structure!(ClassicMemberMetadata<'a>);
