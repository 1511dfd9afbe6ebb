//! The cluster's metadata on this node. One Raft group on core 0 decides on changes. All cores
//! share an image of the committed metadata, and each core starts the replicas that the image
//! assigns to it.

mod authorization;
mod boot;
mod controller;
mod deleted;
mod lease;
mod news/*>updates*/;
mod observer;
mod placement;
mod plan;
mod producer_ids;
pub(crate) mod quorum_read;
mod replay;
pub(crate) mod retry;
mod start_case;
mod step_log/*>change_logging*/;

pub(crate) use boot::{Boot, Lost, configuration_in_log, replica_count_in_log, voters_elsewhere};
pub(crate) use controller::{Controller, not_controller};
pub(crate) use deleted::Deleted;
pub(crate) use lease::Lease;
#[cfg(test)]
pub(crate) use news::Fresh;
pub(crate) use news::Published;
pub(crate) use placement::{
    Placed, config, create_metadata_log, empty_log, join, open_replica, placed, read_only_term,
    term_of_recovery,
};
pub(crate) use producer_ids::ProducerIds;
pub(crate) use replay::{Replay, apply_entry};
pub(crate) use start_case::{Case, Directory};
