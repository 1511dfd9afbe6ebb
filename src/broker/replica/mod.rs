//! One partition's replica: what this core knows of it, and every decision about it.
//!
//! A [`Replica`] changes by steps. A step takes an event and a [`Cx`], and never waits. What others
//! on this core must hear is left as [`News`], and what must be done outside as effects. So its rules
//! can be tested without a runtime.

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
mod offsets;
mod patience;
mod read;
mod transfer;
// The replica itself: the others are what it does.
#[allow(clippy::module_inception)]
mod replica;
mod restore;
#[cfg(test)]
mod restore_test;
mod role;
mod rounds;
#[cfg(test)]
mod rules_test;
pub(crate) mod site;
#[cfg(test)]
mod testing;
mod uncommitted;
mod upkeep;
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
