//! The lowest layer: identifiers, log entries, time, checksums, seeded randomness, the shared types
//! of mirroring, and parsers for user input.
//!
//! Everything here is plain data without I/O. Any crate may use this one, which uses no other crate
//! of the workspace.

mod backoff;
mod bucket_location;
mod code_size;
mod crc;
mod entry;
mod gathered;
mod group_table;
mod id;
mod id_map;
mod incarnation;
mod log_start_entry;
mod mirror;
mod mirror_cause;
mod mirror_hold;
mod mirror_pair;
mod offset_jump;
mod principal;
mod random;
mod spelling;
mod text;
mod time;
mod typed_request;
mod units;

pub use backoff::JitteredBackoff;
pub use bucket_location::{BucketAddressing, BucketLocation};
pub use code_size::{ColdSort, CollectTree};
pub use crc::{crc32, crc32c, crc32c_append, crc32c_combine};
pub use entry::{EntryKind, HardState, LogEntry, LogStart, RaftMember};
pub use gathered::GatheredBytes;
pub use group_table::{GroupSlot, GroupTable, GroupTableKey};
pub use id::{
    CoreId, GroupId, LeaderEpoch, LogIndex, NodeId, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Term, TopicId,
};
#[cfg(debug_assertions)]
pub use id_map::id_map_lookups;
pub use id_map::{IdHasher, IdMap};
pub use incarnation::{is_later_incarnation, next_incarnation};
pub use log_start_entry::LogStartEntry;
pub use mirror::{
    LastCaughtUp, MirrorPartitionStatus, MirrorProgress, MirrorReport, MirrorRole, MirrorTarget,
    MirroringState,
};
pub use mirror_cause::MirrorCause;
pub use mirror_hold::{HoldState, MirrorHold};
pub use mirror_pair::{
    MirrorExclusion, MirrorSettingsUpdate, PairChange, PairPattern, SourceSetting, SourceSettings,
    UnmirroredTopic,
};
pub use offset_jump::{
    JUMP_FILLER_OFFSETS, OffsetNumbering, RecoveryConsent, includes_offset_jump,
    offset_jump_target, spans_jump_filler,
};
pub use principal::Principal;
pub use random::{Random, entropy, fill_with_entropy};
pub use spelling::nearest_name;
pub use text::{DecodedText, TextError, quote_path};
pub use time::{Monotonic, TimestampMs};
pub use typed_request::{RequestEnum, TypedRequest};
pub use units::{SettingUnit, UnitAmbiguity};
