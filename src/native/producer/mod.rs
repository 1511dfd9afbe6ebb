//! Producers: a handle that batches records, and a driver task that sends them.
//!
//! The handle appends each record to its partition's last batch in the accumulator. The driver
//! takes batches, gives them sequence numbers, sends them, and resolves their acknowledgements. It
//! alone owns the batches in flight, so they need no lock. All topics of a producer share its
//! buffer, its id, its connections and its requests.

mod accumulator;
mod ack;
mod builder;
mod connections;
mod destination;
mod driver;
mod handle;
mod in_flight;
mod partition_sender;
mod partitioner;
mod record;
mod request;
mod response;
mod transactions;
mod unseen_failures;

#[cfg(test)]
mod in_flight_test;
#[cfg(test)]
mod producer_test;

pub use ack::{Ack, Acknowledged};
pub use builder::{Acks, ProducerBuilder};
pub use handle::Producer;
pub use partitioner::Partitioner;
pub use record::Record;
pub use transactions::{Transaction, TransactionalBuilder, TransactionalProducer};
