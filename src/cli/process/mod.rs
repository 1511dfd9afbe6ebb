//! The process around a command: its runtime, its signals and keyboard, and the user as which it
//! reads files.

pub(crate) mod command_line;
pub(crate) mod keyboard;
pub(crate) mod owner;
pub(crate) mod runtime;
mod spellings;
pub(crate) mod stop_signals;
