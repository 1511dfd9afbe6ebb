//! The process around a command: its runtime, its signals and keyboard, and the user as which it
//! reads files.

pub(crate) mod keyboard;
pub(crate) mod owner;
pub(crate) mod runtime;
pub(crate) mod stop_signals;
