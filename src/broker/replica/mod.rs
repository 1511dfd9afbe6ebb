//! The local replica of one partition: its state, and every decision about it.
//!
//! A [`Replica`] changes in steps. A step takes an input and a [`Cx`], and never waits. It notifies
//! other parts of the core by [`News`], and requests outside work by effects. So its rules can be
//! tested without a runtime.
//!
//! A leader is *ready* once the first entry of its term has committed. Only then are its high
//! watermark and its producer state current.

mod append;
mod clock;
mod commit;
pub(crate) mod condition;
mod cx;
mod deletion;
mod leadership;
mod mirror;
mod mirror_facts;
mod mirror_hold;
mod offsets/*>transactional_offsets*/;
mod patience/*>log_start_delay*/;
mod read;
mod transfer;
// This module defines the type. The others implement its operations.
#[allow(clippy::module_inception)]
mod replica;
mod restore;
#[cfg(test)]
mod restore_test;
mod role/*>mirror_role*/;
mod rounds/*>maintenance_schedule*/;
#[cfg(test)]
mod rules_test;
pub(crate) mod site/*>core_env*/;
#[cfg(test)]
mod testing;
mod uncommitted;
mod upkeep/*>maintenance*/;
mod write_times;

pub(crate) use append::{Append, Appender, end_waits, has_waits, heard_of_ids};
pub(crate) use clock::{Compared, SteadyClock, StoredTime};
pub(crate) use commit::{confirm, follow_start, say_start, settle};
pub(crate) use cx::{Cx, News, Outside, ReadRange};
pub(crate) use deletion::{Deletion, Permit, delete};
pub(crate) use leadership::suspend;
pub(crate) use offsets::judge_offsets;
pub(crate) use patience::{Patience, Starts};
pub(crate) use read::{Named, ReadAside, Reader, Share};
pub(crate) use replica::{Assignment, Replica, Replicas, elected, followed, overhear};
pub(crate) use restore::{
    Kept, Restored, bound_producers, checkpoint_without, lead_read_only, lose_end,
};
pub(crate) use role::follow_target;
pub(crate) use rounds::Rounds;
pub(crate) use transfer::{begin_transfer, end_transfer, is_quiet};
pub(crate) use uncommitted::COMMIT_WAIT_MAX;
