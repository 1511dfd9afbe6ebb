//! Groups of one partition of `__consumer_offsets`: members, generations, and committed offsets.
//!
//! [`Groups`] holds every group of its partition. A group is classic (members agree on opaque
//! protocols, one of them assigns), or the coordinator assigns: partitions to consumers (KIP-848) and to
//! members of share groups, tasks to those of Kafka Streams. Beside its members it has offsets. What must outlive this broker is stored as Kafka stores it, so that tools which
//! read the topic work.

mod classic;
mod consumer;
mod cx;
mod group;
mod mirror_notes;
mod mirror_requests;
mod offset_requests;
mod offsets;
mod progress;
mod records;
mod replay;
mod retell;
mod share;
mod share_records;
mod share_requests;
mod standing;
mod state;
mod streams;

#[cfg(test)]
mod classic_test;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod consumer_test;
#[cfg(test)]
mod holds_test;
#[cfg(test)]
mod migration_test;
#[cfg(test)]
mod mirror_test;
#[cfg(test)]
mod offsets_test;
#[cfg(test)]
mod portrait;
#[cfg(test)]
mod random_test;
#[cfg(test)]
mod replay_test;
#[cfg(test)]
mod share_test;
#[cfg(test)]
mod standstill_test;
#[cfg(test)]
mod streams_test;
#[cfg(test)]
mod testing;

pub use crate::api::groups::*;
pub use crate::api::mirror::*;
pub use state::Groups;
pub use streams::{
    Copartitioned, DescribedStreams, DescribedStreamsMember, Endpoint, EndpointPartitions,
    InternalTopic, Status, StreamsBeat, StreamsHeartbeat, Subtopology, Task, Tasks, Topology,
    task_ids,
};
