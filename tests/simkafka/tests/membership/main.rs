//! Real nodes form a cluster, join it, leave it and come back to it, in simulated time.

mod addresses;
mod checkpoints;
mod clocks;
mod commit_index;
mod copied_directories;
mod forming;
mod full_disk;
mod joining;
mod large_batches;
mod large_server;
mod lost_journals;
mod lost_tails;
mod maintenance;
mod offset_jumps;
mod offsets;
mod preferred_leaders;
#[cfg(debug_assertions)]
mod raising;
mod recovered_transactions;
mod replacing;
mod restored_ids;
mod restoring;
mod retargeted_moves;
mod rivals;
mod sealed_segments;
mod waits;
mod world;
