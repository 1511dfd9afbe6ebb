//! The backend of the housekeeping thread, which shares a local runtime of tokio with HTTP and signals.
//!
//! No record passes here, so it has no direct files. Each operation on a file has a thread to itself: one that hangs
//! delays no other, and only operations that are awaited in turn keep their order.

mod runtime;
mod socket;

pub(crate) use runtime::Housekeeping;
pub use socket::TokioSocket;
