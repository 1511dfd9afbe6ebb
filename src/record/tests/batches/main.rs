//! Record batches through the crate's public functions.

mod batch;
mod common;
mod foreign;
mod fuzz;
mod oracle;
