//! Generic data structures that depend on no other part of the broker.

pub(crate) mod numbered;
pub(crate) mod turns;
