//! Groups of the classic protocol (JoinGroup, SyncGroup).
//!
//! The coordinator selects a protocol that all members support, and one member, the leader,
//! computes the assignments. Protocols and assignments are opaque to the rebalance.
//!
//! | state | meaning |
//! |---|---|
//! | `Empty` | there are no members, but there may be offsets |
//! | `PreparingRebalance` | members join, until all have or the rebalance timeout expires |
//! | `CompletingRebalance` | the new generation waits for the leader's assignments |
//! | `Stable` | every member can fetch its assignment |

mod convert;
mod group;
mod join;
mod member;
mod rebalance;
mod sync;

pub(super) use convert::MigratingMember;
use group::JoinPhase;
pub(super) use group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicGroupState};
pub(super) use member::ClassicGroupMember;
