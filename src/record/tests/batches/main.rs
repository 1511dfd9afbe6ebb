//! Tests of record batches through the crate's public API.

mod batch;
mod common;
mod foreign;
mod fuzz;
mod oracle;
