//! The backend of the housekeeping thread, which shares a local tokio runtime with HTTP and
//! signals.
//!
//! It handles no records, so it has no direct I/O. Each file operation runs on its own thread. So
//! one that hangs delays no other, and operations are ordered only if each is awaited before the
//! next.

mod runtime;
mod socket;

pub(crate) use runtime::HousekeepingRuntime;
pub use socket::TokioSocket;
