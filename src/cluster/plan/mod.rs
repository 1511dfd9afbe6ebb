//! Planning: what is asked, checked by Kafka's rules against an image, becomes records.
//!
//! A plan changes nothing. Whoever plans several changes applies each one's records to a copy of
//! the image before the next.

mod admit;
mod cluster;
mod configs;
mod files;
mod hosts;
mod keepers;
mod leads;
mod moves;
mod partitions;
mod steps;
mod survive;
mod topics;

pub use admit::{Admission, Keeper, plan_admit};
pub use cluster::{
    LEVEL_FEATURE, PRODUCER_IDS_A_BLOCK, plan_bootstrap, plan_finalize, plan_level,
    plan_producer_ids, plan_register_node,
};
pub use configs::{ConfigChange, ConfigOperation, ConfigResource, plan_configs};
pub use files::{FileReport, plan_file};
pub use keepers::plan_node_state;
pub use moves::{Reassignment, plan_copies, plan_moved, plan_reassign};
pub use partitions::{NewPartitions, plan_add_partitions};
pub use steps::{Silence, plan_steps};
pub use survive::{Survivor, plan_survive};
pub use topics::{
    PARTITIONS_MAX, PARTITIONS_PER_TOPIC_MAX, TopicSpec, plan_create_topic, plan_delete_topic,
    repeated,
};

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
