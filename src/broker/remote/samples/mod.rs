//! The values of the frames in `tests/released/frames/broker.txt`, by the feature level of the
//! first release that sent them.
//!
//! Fields of a value differ from each other, so that a swap of two fields changes the bytes. A type
//! with several bools has a sample for each. A released sample keeps its name and its value.

pub(super) mod errors;
pub(super) mod level_10;
pub(super) mod level_4;
pub(super) mod level_4_responses;
pub(super) mod level_5;
pub(super) mod level_6;
pub(super) mod level_7;
pub(super) mod level_8;
pub(super) mod level_9;
pub(super) mod parts;
