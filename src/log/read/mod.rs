//! Reads by offset, index or time: from memory at once, or by a plan that goes to the segments.
//!
//! Every byte from disk is checked against its map. Corruption is reported here and repaired elsewhere.

mod log_start;
pub(crate) mod plans;
mod read_ahead;
mod segment_ends;
pub(crate) mod segment_reader;
mod time_lookup;
