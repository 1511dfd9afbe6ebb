//! The process's log on standard error: its level, the form of its lines, and the counting of repeats.
//!
//! Other crates write lines through `tracing`. This one owns what becomes of them, and never reads what they mean.

mod level;
mod line;
mod repeats;
mod sink;

pub use level::{Level, level, reset_level, set_level};
pub use line::Format;
pub use sink::{configure, flush_repeats, install, log_due_repeats};
