//! A core's journal: the write-ahead log that all of its groups share.
//!
//! Owns the format of frames, the journal's files, and the queues that wait for the next frame. It
//! decides where a frame is written. It never accesses a group: `state` fills the frames, and
//! `write` runs the tasks.
//!
//! Files are reused in rotation. The oldest file is *released* once each of its entries is settled
//! in a segment, or *carried*: written again to a newer file.

mod entry_checksum;
mod extension;
pub(crate) mod file_io;
pub(crate) mod fragments;
pub(crate) mod frame;
pub(crate) mod group_record;
pub(crate) mod growth;
pub(crate) mod headroom;
pub(crate) mod last_directory;
pub(crate) mod queues;
pub(crate) mod reader;
pub(crate) mod reference;
pub(crate) mod resumption;
pub(crate) mod scrub;
pub(crate) mod state;
mod unflushed_frames;
