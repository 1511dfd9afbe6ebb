//! Groups of Kafka Streams (KIP-1071): the coordinator knows the application's topology, has its internal
//! topics made, and gives tasks to its threads.
//!
//! A topology consists of *parts* (Kafka's subtopologies). A part has one *task* per partition of its input,
//! and [`plan`] says how many. A task is *active* at one member at most. Other members may have it as a
//! *standby*, with a copy of its state. The members of one *process* share a directory with that state, so a
//! process has a task once, whatever the role.
//!
//! Epochs, targets and the way to them are those of KIP-848: see [`super::consumer`]. As long as topics are
//! missing, or a new group waits for more members, the target is that nobody has a task.

mod assignor;
mod endpoints;
mod group;
mod heartbeat;
mod member;
mod places;
mod plan;
mod records;
mod replay;
mod tasks;

#[cfg(test)]
mod assignor_test;
#[cfg(test)]
mod plan_test;

pub use crate::api::streams::*;
pub use crate::api::topology::{Copartitioned, InternalTopic, Subtopology, Topology};
pub(super) use group::Streams;
pub(super) use replay::group_of;
