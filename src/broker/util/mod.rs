//! Generic data structures that depend on no other part of the broker.

pub(crate) mod fair_semaphore;
pub(crate) mod id_table;
