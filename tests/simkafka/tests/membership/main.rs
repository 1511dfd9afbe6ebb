//! Real nodes form a cluster, join it, leave it and come back to it, in simulated time.

mod addresses;
mod forming;
mod joining;
mod replacing;
mod restoring;
mod rivals;
mod waits;
mod world;
