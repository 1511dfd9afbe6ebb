//! The metadata: one group on core 0 decides, all cores of a node share an image of what is committed, and
//! each brings up the replicas that it names there.

pub(crate) mod again;
mod boot;
mod controller;
mod deleted;
mod news;
mod plan;
mod producer_ids;
mod raise;
mod replay;
mod start_case;

pub(crate) use boot::{Boot, Lost, copies_said, voters_elsewhere};
pub(crate) use controller::{Controller, not_controller};
pub(crate) use deleted::Deleted;
#[cfg(test)]
pub(crate) use news::Fresh;
pub(crate) use news::Published;
pub(crate) use producer_ids::ProducerIds;
pub(crate) use raise::{
    Placed, config, create_metadata_log, empty_log, join, placed, raise, term_by_clock,
};
pub(crate) use replay::{Replay, apply_entry};
pub(crate) use start_case::Case;
