//! The `corelog log` tools, which work on the files of a stopped node. A running broker uses none
//! of them.

pub(crate) mod offline;
pub(crate) mod salvage;
mod spill_check;
mod unsettled_check;
pub(crate) mod verify;
