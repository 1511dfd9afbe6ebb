//! The state that makes a Raft log a Kafka partition: offsets, leader epochs, producers,
//! transactions and waiting requests.
//!
//! A [`Partition`] lives on the core that owns its Raft group, and the broker's shard drives it. It
//! is a pure state machine, which does no I/O and reads no clock.

mod aborted;
mod checkpoint;
#[cfg(test)]
mod client_test;
mod control;
mod epochs;
mod forgotten;
mod mirror_facts;
mod partition;
mod producer;
mod producers;
#[cfg(test)]
mod producers_test;
mod role;
mod tier;
#[cfg(test)]
mod transactions_test;
mod waiters;

pub use aborted::{AbortedIndex, AbortedSpillFile, AbortedTransaction};
pub use checkpoint::RestoreError;
pub use control::ControlSections;
pub use epochs::{EpochEnd, LeaderEpochCache};
pub use mirror_facts::{CaughtUpTime, MirrorFacts};
pub use partition::{AcceptedBatch, AppendOrigin, BatchAdmission, BatchRefusal, Partition};
pub use producer::{
    MarkerEpochRule, ProducerBatch, ProducerTransactionStatus, ProducerVerdict, TransactionEnd,
    TransactionVerification,
};
pub use producers::{ProducerInfo, ProducerStates};
pub use role::RoleState;
pub use waiters::CommitWaiters;
