//! The group coordinator for one partition of `__consumer_offsets`: members, generations, and
//! committed offsets.
//!
//! [`GroupCoordinator`] holds every group of its partition. In a classic group, the members agree
//! on an opaque protocol, and one of them assigns. In the other types the coordinator assigns:
//! partitions in consumer groups (KIP-848) and share groups, and tasks in Streams groups.
//!
//! Durable state is stored in Kafka's record formats, so that tools which read the topic work.

mod classic;
mod consumer;
mod cx;
mod group;
mod mirror_notes;
mod mirror_requests;
mod offset_requests;
mod offsets;
mod progress;
mod reconciled_group;
mod reconciliation;
mod records;
mod replay;
mod share;
mod share_records;
mod share_requests;
mod snapshot;
mod state;
mod streams;
mod topic_sets;

#[cfg(test)]
mod classic_test;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod consumer_test;
#[cfg(test)]
mod divided_steps_test;
#[cfg(test)]
mod holds_test;
#[cfg(test)]
mod long_steps_test;
#[cfg(test)]
mod migration_test;
#[cfg(test)]
mod mirror_test;
#[cfg(test)]
mod offsets_test;
#[cfg(test)]
mod random_test;
#[cfg(test)]
mod replay_test;
#[cfg(test)]
mod share_test;
#[cfg(test)]
mod stall_test;
#[cfg(test)]
mod state_dump;
#[cfg(test)]
mod streams_test;
#[cfg(test)]
mod testing;

pub use crate::api::groups::*;
pub use crate::api::mirror::*;
pub use state::GroupCoordinator;
pub use streams::{
    CopartitionGroup, EndpointPartitions, InternalTopic, QueryEndpoint, StreamsCondition,
    StreamsGroupDescription, StreamsHeartbeat, StreamsHeartbeatResult, StreamsMemberDescription,
    StreamsTask, Subtopology, TaskAssignment, Topology, task_ids,
};
