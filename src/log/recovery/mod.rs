//! Log recovery: reads the journals and the newest maps, restores each group, and opens the logs.
//!
//! Recovery drops a torn tail, and reports everything else that is missing as corrupt. Corruption
//! of one group never prevents the others from starting.

mod corrupt_batches;
mod corrupt_frames;
pub(crate) mod incomplete;
mod journal_opening;
pub(crate) mod journal_scan;
pub(crate) mod leftovers;
mod losses;
mod map_rebuild;
mod references;
mod replay;
pub(crate) mod retired_journals;
pub(crate) mod scan;
mod segment_scan;
pub(crate) mod startup;
mod verdict;
