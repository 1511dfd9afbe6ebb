//! The ring runtime: our own executor on io_uring.
//!
//! Each core has a ring with a slab of operations (`driver`). A turn submits the operations that
//! its tasks have started, and reaps the completed ones. An idle core parks in the same system call
//! that submits.
//!
//! All memory that the kernel may access stays in the slab until the last completion of its
//! operation, even if the future is dropped. Dropping a future marks its slot, and requests the
//! kernel to cancel the operation.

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

pub use probe::probe_commit_mode;
pub(crate) use runtime::{RingFile, RingRuntime, start};
pub(crate) use socket::RingStream;
pub(crate) use state::build_ring;
