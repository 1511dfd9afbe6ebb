//! Kafka's administrative APIs: topics, settings, users, ACLs, quotas, reassignments, and the
//! descriptions of groups and transactions.
//!
//! Their handlers run on the core of the client's connection, like those of `corelog-front`.

mod apis;
mod handlers;
mod refusals;
mod status_source;

#[cfg(test)]
mod apis_test;

pub use apis::KAFKA_APIS;
