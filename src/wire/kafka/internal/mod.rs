//! The keys and values of Kafka's internal topics, and the consumer protocol. They have Kafka's
//! encoding, so that tools which read these topics work with corelog.
//!
//! | topic | keys |
//! |---|---|
//! | `__consumer_offsets` | [`OffsetsKey`]: offsets, and the groups of four protocols |
//! | `__transaction_state` | [`TransactionLogKey`] |
//! | `__share_group_state` | [`ShareStateKey`] |
//!
//! Each begins with an `i16` prefix. In a value, the prefix is the version. In a key, it is the
//! record type, which determines the value's type. The layout of a key never changes. A record
//! without a value is a tombstone for its key.
//!
//! ```
//! use corelog_wire::kafka::internal::{OffsetCommitKey, OffsetCommitValue, OffsetsKey};
//!
//! # fn main() -> Result<(), corelog_wire::Error> {
//! let key = OffsetCommitKey { group: "g", topic: "t", partition: 3 };
//! let value = OffsetCommitValue { offset: 70, ..Default::default() };
//! let key_bytes = key.encode()?;
//! let value_bytes = value.encode(3)?;
//!
//! match OffsetsKey::decode(&key_bytes)? {
//!     OffsetsKey::OffsetCommit(read) => assert_eq!(read, key),
//!     other => unreachable!("{other:?}"),
//! }
//! assert_eq!(OffsetCommitValue::decode(&value_bytes)?.offset, 70);
//! # Ok(())
//! # }
//! ```

mod classic_group;
mod consumer_group;
mod consumer_protocol;
mod keys;
mod mirror_note;
mod share_group;
mod share_state;
mod stored;
mod streams_group;
mod transaction;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod java_consumer_test;
#[cfg(test)]
mod java_share_test;
#[cfg(test)]
mod java_streams_test;
#[cfg(test)]
mod java_test;

pub use classic_group::*;
pub use consumer_group::*;
pub use consumer_protocol::*;
pub use keys::{OffsetsKey, ShareStateKey};
pub use mirror_note::*;
pub use share_group::*;
pub use share_state::*;
pub use stored::Stored;
pub use streams_group::*;
pub use transaction::*;
