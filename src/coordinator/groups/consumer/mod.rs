//! Consumer groups (KIP-848): members send heartbeats, and the coordinator assigns partitions.
//!
//! A change of members, subscriptions or topics bumps the *group epoch*. For each epoch the
//! coordinator computes a *target assignment*. Each member is reconciled with it separately, by its
//! heartbeats: it first revokes the partitions that it loses, and then gets those that others have
//! released.
//!
//! A partition has an owner from its assignment until that member confirms the revocation. So no
//! two members own it at the same time, and a change does not stop the members that it does not
//! affect.

mod assignment;
mod assignor;
mod convert;
mod group;
mod heartbeat;
mod holds;
mod member;
mod membership;
mod pattern;
mod reconcile;
mod records;
mod replay;
mod target;

#[cfg(test)]
mod assignor_test;

pub(super) use assignment::Assignment;
pub(super) use group::ConsumerGroup;
pub(super) use replay::consumer_group_id;
pub(super) use target::hash_of_topics;
