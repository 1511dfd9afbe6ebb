//! `corelog group`: shows groups with their lag, and changes their offsets and settings.

pub(crate) mod command;
mod config;
mod details;
pub(crate) mod lags;
