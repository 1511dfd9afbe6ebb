//! Real nodes form a cluster, join it, leave it and come back to it, in simulated time.

mod addresses;
mod forming;
mod full_disk;
mod joining;
mod replacing;
mod restoring;
mod world;
