//! A core's journal: the write-ahead log that all of its groups share.
//!
//! Owns the format of frames, the journal's files, and the queues that wait for the next frame. It decides where a frame
//! goes. It never looks into a group: `state` fills the frames, and `write` runs the tasks.

pub(crate) mod audit;
mod entry_sum;
mod extension;
pub(crate) mod file_io;
pub(crate) mod frame;
pub(crate) mod group_record;
pub(crate) mod growth;
pub(crate) mod headroom;
pub(crate) mod intake;
pub(crate) mod last_directory;
pub(crate) mod reader;
pub(crate) mod reference;
pub(crate) mod remains;
pub(crate) mod resumption;
pub(crate) mod state;
mod unflushed_frames;
