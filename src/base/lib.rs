//! The lowest layer: identifiers, log entries, time, checksums, seeded randomness, the shared types
//! of mirroring, and parsers for user input.
//!
//! Everything here is plain data without I/O. Any crate may use this one, which uses no other crate
//! of the workspace.

mod code_size;
mod crc;
mod entry;
mod gathered;
mod id;
mod id_map;
mod incarnation;
mod mirror;
mod mirror_cause;
mod mirror_hold;
mod pair/*>mirror_pair*/;
mod pauses/*>backoff*/;
mod principal;
mod random;
mod slots/*>group_table*/;
mod spelling;
mod text;
mod time;
mod units;

pub use code_size::{ColdSort, CollectTree};
pub use crc::{crc32, crc32c, crc32c_append, crc32c_combine};
pub use entry::{Entry, EntryKind, HardState, LogStart, Member};
pub use gathered::Gathered;
pub use id::{
    CoreId, GroupId, LeaderEpoch, LogIndex, NodeId, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Term, TopicId,
};
#[cfg(debug_assertions)]
pub use id_map::lookups;
pub use id_map::{IdHasher, IdMap};
pub use incarnation::{succeeds, successor};
pub use mirror::{
    CopyState, LastLevel, MirrorProgress, MirrorReport, MirrorStanding, MirrorTarget, Role,
};
pub use mirror_cause::MirrorCause;
pub use mirror_hold::{HoldState, MirrorHold};
pub use pair::{
    Exclusion, PairChange, PairPattern, SettingsUpdate, SourceSetting, SourceSettings,
    UnmirroredTopic,
};
pub use pauses::Pauses;
pub use principal::Principal;
pub use random::{Random, entropy, fill_with_entropy};
pub use slots::{Key, Slot, Slots};
pub use spelling::nearest;
pub use text::{BYTE_ORDER_MARK, Decoder, Encoding, SavedText, TextError};
pub use time::{Monotonic, TimestampMs};
pub use units::{Ambiguity, Unit};
