//! Reads by offset, index or time: from memory at once, or by a plan that goes to the segments.
//!
//! Every byte from disk is checked against its map. Corruption is reported here and repaired elsewhere.
//!
//! `GroupReader` opens a group's segments, and a `SegmentCursor` moves through one of them.
//! `TimeLookup` searches by timestamp. What outlives a read is in the group's `ReadState`.

mod cursor;
pub(crate) mod group_reader;
pub(crate) mod plans;
mod read_ahead;
pub(crate) mod segment_reader;
pub(crate) mod time_lookup;
