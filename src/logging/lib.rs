//! Writes the process's log to standard error: filters by level, formats lines, and suppresses
//! repeats.
//!
//! Other crates log through `tracing`. This crate owns the output, and never interprets a message.

mod level;
mod line;
mod repeats;
mod sink;

pub use level::{Level, level, reset_level, set_level};
pub use line::Format;
pub use sink::{configure, flush_repeats, install, log_due_repeats};
