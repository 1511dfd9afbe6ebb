//! Kafka Streams groups (KIP-1071): the coordinator stores the application's topology, reports the
//! internal topics to create, and assigns tasks to the application's threads.
//!
//! A topology consists of *subtopologies*. Each has one *task* per partition of its input, which
//! [`plan`] determines. A task is *active* at one member at most. Other members may have it as a
//! *standby*, which replicates its state. The members of one *process* share a state directory, so
//! a process has a task at most once, whatever the role.
//!
//! Epochs, targets and reconciliation are those of KIP-848: see [`super::consumer`]. The target is
//! empty while topics are missing, or while a new group waits for more members.
//!
//! The group keeps the topology that its first member sends. The listener that serves a member
//! creates the internal topics.

mod assignor;
mod endpoints;
mod group;
mod heartbeat;
mod member;
mod membership;
mod plan;
mod records;
mod replay;
mod tasks;

#[cfg(test)]
mod assignor_test;
#[cfg(test)]
mod plan_test;

pub use crate::api::streams::*;
pub use crate::api::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
pub(super) use group::StreamsGroup;
pub(super) use replay::streams_group_id;
