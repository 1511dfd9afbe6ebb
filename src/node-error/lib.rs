//! How a node tells its operator that it has failed or stopped: the [`Error`] that the crates of a
//! node share, and the [`ExitReason`] of its process.
//!
//! It only builds messages. It never logs or prints them, and no client gets them as an error code.

mod error;
mod exit_reason;

pub use error::{Context, Error};
pub use exit_reason::ExitReason;
