//! Transactions, as in KIP-890: a partition or a group joins by being written, and each end gives a
//! new epoch.
//!
//! The batches go through the same driver as all others. A task ends each transaction, so a call
//! that is dropped or times out changes no outcome. The next transaction begins only with the epoch
//! that this task has got.

mod builder;
mod ending;
mod errors;
mod producer;
mod session;

#[cfg(test)]
mod transactions_test;

pub use builder::TransactionalBuilder;
pub use producer::{Transaction, TransactionalProducer};
