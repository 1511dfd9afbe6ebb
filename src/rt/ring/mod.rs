//! The ring runtime: our own executor on io_uring.
//!
//! Each core has a ring with a slab of operations (`driver`). A turn submits what its tasks asked
//! for and reaps what completed; an idle core parks in the same system call that submits.
//!
//! Memory: whatever the kernel may touch lives in the slab until the last completion of its
//! operation, whatever became of the future. Dropping a future marks the slot and asks the kernel
//! to cancel.

#[cfg(test)]
mod conformance_test;
mod driver;
mod listener;
mod ops;
mod probe;
mod runtime;
mod slot;
mod socket;
mod state;

pub use probe::probe_commit;
pub(crate) use runtime::{RingFile, RingRuntime, start};
pub(crate) use socket::RingStream;
pub(crate) use state::build;
