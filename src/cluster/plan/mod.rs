//! Planning: validates a request against a metadata image by Kafka's rules, and turns it into
//! metadata records.
//!
//! A plan changes nothing. To plan several changes, the caller applies the records of each to a
//! copy of the image before it plans the next.
//!
//! `planner.rs` plans what the controller does without a request, such as balancing.

mod admission;
mod cluster;
mod configs;
mod disks;
mod drain;
mod files;
mod layout;
mod leaders;
mod membership;
mod mirror;
mod moves;
mod pairs;
mod partitions;
mod pins;
mod planner;
mod policy;
mod quorum;
mod recovery;
mod redirect;
mod replica_counts;
mod replication;
mod spread;
mod tier;
mod tier_configs;
mod topics;

pub use admission::{AdmissionRequest, MetadataReplica, plan_admit};
pub use cluster::{
    PRODUCER_IDS_PER_BLOCK, check_formed, plan_bootstrap, plan_finalize_upgrade, plan_producer_ids,
    plan_register_node,
};
pub use configs::{ConfigChange, ConfigOperation, ConfigResource, plan_configs};
pub use drain::{drains_without_space, drains_without_target};
pub use files::{ConfigFileReport, plan_config_file_report};
pub use membership::plan_node_state;
pub use mirror::{MirrorRequest, plan_mirror};
pub use moves::{Reassignment, plan_move_completion, plan_reassign};
pub use pairs::PAIR_PATTERNS_BYTES_MAX;
pub use partitions::{NewPartitions, plan_add_partitions};
pub use planner::{moves_held_by_pins, plan_maintenance};
pub use policy::plan_policy;
pub use recovery::{SurvivingReplica, plan_force_reconfigure};
pub use replication::plan_replication_factor;
pub use tier::{TierRequest, plan_tier};
pub use topics::{
    PARTITIONS_MAX, PARTITIONS_PER_TOPIC_MAX, TopicSpec, find_duplicates, plan_create_topic,
    plan_delete_topic,
};

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;

#[cfg(test)]
#[path = "goals_test.rs"]
mod goals_tests;
#[cfg(test)]
#[path = "world_test.rs"]
mod world;
