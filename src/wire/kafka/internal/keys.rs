//! One enum per internal topic, for decoding a key of any record type.

use super::*;
use crate::Error;
use crate::kafka::Decoder;

/// Defines an enum of an internal topic's key types, with a decoder that selects by the key's
/// prefix.
macro_rules! keys {
    ($(#[$meta:meta])* $name:ident { $($kind:ident($key:ident),)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name<'a> {
            $($kind($key<'a>),)*
            /// An unknown record type. Kafka skips such records with a warning.
            Unknown(i16),
        }

        impl<'a> $name<'a> {
            /// Reads a key of any type.
            ///
            /// # Errors
            /// If the key is truncated, or a field is malformed.
            pub fn decode(bytes: &'a [u8]) -> Result<Self, Error> {
                match Decoder::new(bytes).i16() {
                    $(Ok(prefix) if $key::layout(prefix).is_some() => {
                        $key::decode(bytes).map($name::$kind)
                    })*
                    Ok(prefix) => Ok($name::Unknown(prefix)),
                    Err(error) => Err(error.within(stringify!($name))),
                }
            }
        }
    };
}

keys! {
    /// A key in `__consumer_offsets`.
    OffsetsKey {
        OffsetCommit(OffsetCommitKey),
        GroupMetadata(GroupMetadataKey),
        ConsumerGroupMetadata(ConsumerGroupMetadataKey),
        ConsumerGroupPartitionMetadata(ConsumerGroupPartitionMetadataKey),
        ConsumerGroupMemberMetadata(ConsumerGroupMemberMetadataKey),
        ConsumerGroupTargetAssignmentMetadata(ConsumerGroupTargetAssignmentMetadataKey),
        ConsumerGroupTargetAssignmentMember(ConsumerGroupTargetAssignmentMemberKey),
        ConsumerGroupCurrentMemberAssignment(ConsumerGroupCurrentMemberAssignmentKey),
        ConsumerGroupRegularExpression(ConsumerGroupRegularExpressionKey),
        ShareGroupMemberMetadata(ShareGroupMemberMetadataKey),
        ShareGroupMetadata(ShareGroupMetadataKey),
        ShareGroupTargetAssignmentMetadata(ShareGroupTargetAssignmentMetadataKey),
        ShareGroupTargetAssignmentMember(ShareGroupTargetAssignmentMemberKey),
        ShareGroupCurrentMemberAssignment(ShareGroupCurrentMemberAssignmentKey),
        ShareGroupStatePartitionMetadata(ShareGroupStatePartitionMetadataKey),
        StreamsGroupMetadata(StreamsGroupMetadataKey),
        StreamsGroupMemberMetadata(StreamsGroupMemberMetadataKey),
        StreamsGroupTargetAssignmentMetadata(StreamsGroupTargetAssignmentMetadataKey),
        StreamsGroupTargetAssignmentMember(StreamsGroupTargetAssignmentMemberKey),
        StreamsGroupCurrentMemberAssignment(StreamsGroupCurrentMemberAssignmentKey),
        StreamsGroupTopology(StreamsGroupTopologyKey),
        MirrorNote(MirrorNoteKey),
    }
}

keys! {
    /// A key in `__share_group_state`.
    ShareStateKey {
        Snapshot(ShareSnapshotKey),
        Update(ShareUpdateKey),
    }
}
