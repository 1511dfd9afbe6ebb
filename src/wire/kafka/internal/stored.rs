//! The macros that generate the keys and values of internal topics from tables of fields.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::kafka::{Decoder, Encoder, Value, Version};
use crate::{Error, ErrorKind};

/// A key or a value of an internal topic: an `i16` prefix, followed by fields. The prefix is a
/// key's record type, or a value's version.
pub trait Stored<'a>: Value<'a> {
    /// The type's name, for errors.
    const NAME: &'static str;
    /// The prefixes with which this type can be encoded.
    const PREFIXES: RangeInclusive<i16>;

    /// Returns the encoding of the fields that follow `prefix`, or `None` if this type can't decode
    /// them.
    fn layout(prefix: i16) -> Option<Version>;
}

/// Decodes a prefix and the fields after it. Trailing bytes are ignored.
pub(super) fn decode<'a, T: Stored<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    let mut decoder = Decoder::new(bytes);
    let read = |decoder: &mut Decoder<'a>| match T::layout(decoder.i16()?) {
        Some(version) => T::read(decoder, version),
        None => Err(Error::new(ErrorKind::Version, 0)),
    };
    read(&mut decoder).map_err(|error| error.within(T::NAME))
}

/// Encodes `prefix` and the fields into one buffer.
pub(super) fn encode<'a, T: Stored<'a>>(value: &T, prefix: i16) -> Result<Bytes, Error> {
    let mut encoder = Encoder::body();
    match T::layout(prefix) {
        Some(version) if T::PREFIXES.contains(&prefix) => {
            encoder.put(&prefix.to_be_bytes());
            value.write(&mut encoder, version);
        }
        _ => encoder.fail(ErrorKind::Version),
    }
    encoder.name_error(T::NAME);

    let mut parts = encoder.finish()?;
    assert_eq!(parts.len(), 1, "keys and values have no records field");
    Ok(parts.swap_remove(0))
}

/// Defines a key, whose prefix is its record type. The syntax is
/// `type [or old_type]; Name { fields }`.
macro_rules! key {
    (
        $type:literal $(or $old:literal)?;
        $(#[$meta:meta])* $name:ident $(<$lt:lifetime>)? { $($body:tt)* }
    ) => {
        $crate::kafka::table::structure! { $(#[$meta])* $name $(<$lt>)? { $($body)* } }

        impl<'a> $crate::kafka::internal::Stored<'a> for $name $(<$lt>)? {
            const NAME: &'static str = stringify!($name);
            const PREFIXES: std::ops::RangeInclusive<i16> = $type..=$type;

            fn layout(prefix: i16) -> Option<$crate::kafka::Version> {
                let plain = $crate::kafka::Version { number: 0, flexible: false };
                matches!(prefix, $type $(| $old)?).then_some(plain)
            }
        }

        impl<'a> $name $(<$lt>)? {
            /// Decodes a key. Trailing bytes are ignored, as Kafka does.
            ///
            /// # Errors
            /// `Version` if it is of another type, or the error of a malformed field.
            pub fn decode(bytes: &'a [u8]) -> Result<Self, $crate::Error> {
                $crate::kafka::internal::stored::decode(bytes)
            }

            /// Encodes the key, prefixed with its record type.
            ///
            /// # Errors
            /// `Length` if a string or an array is too long.
            pub fn encode(&self) -> Result<bytes::Bytes, $crate::Error> {
                $crate::kafka::internal::stored::encode(self, $type)
            }
        }
    };
}

/// Defines a value, whose prefix is its version. The syntax is
/// `versions, flexible from; Name { fields } ..`. With `newer`, later versions are decoded as the
/// newest known one.
macro_rules! value {
    (
        $min:literal..=$max:literal, flexible $flexible:expr $(, $newer:ident)?;
        $(#[$meta:meta])* $name:ident $(<$lt:lifetime>)? { $($body:tt)* }
        $($rest:tt)*
    ) => {
        $crate::kafka::table::structure! { $(#[$meta])* $name $(<$lt>)? { $($body)* } $($rest)* }

        impl<'a> $crate::kafka::internal::Stored<'a> for $name $(<$lt>)? {
            const NAME: &'static str = stringify!($name);
            const PREFIXES: std::ops::RangeInclusive<i16> = $min..=$max;

            fn layout(prefix: i16) -> Option<$crate::kafka::Version> {
                let number = $crate::kafka::internal::stored::value!(@known prefix, $max $(, $newer)?);
                let flexible = number >= $flexible;
                ($min..=$max)
                    .contains(&number)
                    .then_some($crate::kafka::Version { number, flexible })
            }
        }

        impl<'a> $name $(<$lt>)? {
            /// Decodes a value. Trailing bytes are ignored, as Kafka does.
            ///
            /// # Errors
            /// `Version`, or the error of a malformed field.
            pub fn decode(bytes: &'a [u8]) -> Result<Self, $crate::Error> {
                $crate::kafka::internal::stored::decode(bytes)
            }

            /// Encodes the value, prefixed with its version.
            ///
            /// # Errors
            /// `Version`, or `Length` if a string or an array is too long.
            pub fn encode(&self, version: i16) -> Result<bytes::Bytes, $crate::Error> {
                $crate::kafka::internal::stored::encode(self, version)
            }
        }
    };
    (@known $prefix:ident, $max:literal) => { $prefix };
    (@known $prefix:ident, $max:literal, newer) => { $prefix.min($max) };
}

pub(super) use {key, value};

/// Invokes a macro with the list of all key and value types.
#[cfg(test)]
macro_rules! with_stored {
    ($callback:ident) => {
        $callback! {
            OffsetCommitKey<'a>;
            OffsetCommitValue<'a>;
            GroupMetadataKey<'a>;
            GroupMetadataValue<'a>;
            ConsumerGroupMetadataKey<'a>;
            ConsumerGroupMetadataValue;
            ConsumerGroupPartitionMetadataKey<'a>;
            ConsumerGroupPartitionMetadataValue<'a>;
            ConsumerGroupMemberMetadataKey<'a>;
            ConsumerGroupMemberMetadataValue<'a>;
            ConsumerGroupTargetAssignmentMetadataKey<'a>;
            ConsumerGroupTargetAssignmentMetadataValue;
            ConsumerGroupTargetAssignmentMemberKey<'a>;
            ConsumerGroupTargetAssignmentMemberValue<'a>;
            ConsumerGroupCurrentMemberAssignmentKey<'a>;
            ConsumerGroupCurrentMemberAssignmentValue<'a>;
            ConsumerGroupRegularExpressionKey<'a>;
            ConsumerGroupRegularExpressionValue<'a>;
            ShareGroupMemberMetadataKey<'a>;
            ShareGroupMemberMetadataValue<'a>;
            ShareGroupMetadataKey<'a>;
            ShareGroupMetadataValue;
            ShareGroupTargetAssignmentMetadataKey<'a>;
            ShareGroupTargetAssignmentMetadataValue;
            ShareGroupTargetAssignmentMemberKey<'a>;
            ShareGroupTargetAssignmentMemberValue<'a>;
            ShareGroupCurrentMemberAssignmentKey<'a>;
            ShareGroupCurrentMemberAssignmentValue<'a>;
            ShareGroupStatePartitionMetadataKey<'a>;
            ShareGroupStatePartitionMetadataValue<'a>;
            StreamsGroupMetadataKey<'a>;
            StreamsGroupMetadataValue<'a>;
            StreamsGroupMemberMetadataKey<'a>;
            StreamsGroupMemberMetadataValue<'a>;
            StreamsGroupTargetAssignmentMetadataKey<'a>;
            StreamsGroupTargetAssignmentMetadataValue;
            StreamsGroupTargetAssignmentMemberKey<'a>;
            StreamsGroupTargetAssignmentMemberValue<'a>;
            StreamsGroupCurrentMemberAssignmentKey<'a>;
            StreamsGroupCurrentMemberAssignmentValue<'a>;
            StreamsGroupTopologyKey<'a>;
            StreamsGroupTopologyValue<'a>;
            MirrorNoteKey<'a>;
            MirrorNoteValue<'a>;
            ShareSnapshotKey<'a>;
            ShareSnapshotValue<'a>;
            ShareUpdateKey<'a>;
            ShareUpdateValue<'a>;
            TransactionLogKey<'a>;
            TransactionLogValue<'a>;
            ConsumerProtocolSubscription<'a>;
            ConsumerProtocolAssignment<'a>;
        }
    };
}
#[cfg(test)]
pub(super) use with_stored;
