//! The cluster's metadata on this node. One Raft group on core 0 decides on changes. All cores
//! share an image of the committed metadata, and each core starts the replicas that the image
//! assigns to it.

mod authorization;
mod boot;
mod change_logging;
mod controller;
mod deleted;
mod lease;
mod observer;
mod placement;
mod plan;
mod producer_ids;
pub(crate) mod quorum_read;
mod replay;
pub(crate) mod retry;
mod start_case;
mod updates;

pub(crate) use boot::{
    BootState, DirectoryLoss, configuration_in_log, remote_voter_count, replica_count_in_log,
};
pub(crate) use controller::{Controller, not_controller_error};
pub(crate) use deleted::DeletedTopics;
pub(crate) use lease::TopicNameLease;
pub(crate) use placement::{
    ReplicaPlacement, create_metadata_log, create_raft_group, empty_log, local_placements,
    log_config, open_replica, read_only_term, recovery_term,
};
pub(crate) use producer_ids::ProducerIdBlock;
pub(crate) use replay::{ReplayedMetadata, apply_entry};
pub(crate) use start_case::{DirectoryState, StartCase};
pub(crate) use updates::PublishedUpdate;
#[cfg(test)]
pub(crate) use updates::UpdateContent;
