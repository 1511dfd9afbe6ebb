//! Generic data structures that depend on no other part of the broker.

pub(crate) mod numbered/*>id_table*/;
pub(crate) mod turns/*>fair_semaphore*/;
