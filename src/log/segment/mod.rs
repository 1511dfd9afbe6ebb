//! The format of segments and their maps, and a core's caches of them.
//!
//! A segment holds the committed batches of one partition. Its map holds an index, checksums and
//! the producers' checkpoint. This module depends neither on the state of groups nor on the
//! journal.

pub(crate) mod block_cache;
pub(crate) mod buffers;
pub(crate) mod cache;
pub(crate) mod cache_growth;
mod evicted_blocks;
pub(crate) mod files;
pub(crate) mod fillers;
pub(crate) mod framing;
pub(crate) mod inflight_reads;
pub(crate) mod map;
pub(crate) mod map_codec;
pub(crate) mod map_file;
pub(crate) mod meta;
pub(crate) mod positions;
pub(crate) mod write_files;
