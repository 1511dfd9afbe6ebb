//! An in-memory broker for tests. It stores batches, assigns offsets, checks producer sequences as
//! a partition does, and injects faults on demand.

mod coordinator;
mod fake;
mod log;
mod peer;

pub(crate) use fake::{FORBIDDEN, FakeBroker, FakeBrokerState, InjectedFault, TOPIC, lock, soon};
