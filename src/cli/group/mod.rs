//! `corelog group`: shows groups with their lag, and changes their offsets.

pub(crate) mod command;
mod details;
mod lags;
