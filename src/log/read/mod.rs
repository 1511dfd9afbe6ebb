//! Reads by offset, index or time: immediately from memory, or from the segments by a read plan.
//!
//! Every byte from disk is verified against its segment's map. This module reports corruption, and
//! `repair` repairs it.
//!
//! `GroupReader` opens a group's segments, and a `SegmentCursor` moves through one of them.
//! `TimeLookup` searches by timestamp. State that outlives a read is in the group's `ReadState`.

mod cursor;
pub(crate) mod group_reader;
pub(crate) mod plans;
mod read_ahead;
pub(crate) mod segment_reader;
pub(crate) mod time_lookup;
pub(crate) mod upload_reader;
