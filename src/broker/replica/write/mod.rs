//! The way of a batch through a replica: a leader checks and proposes it, and every replica applies
//! it once it has committed.
//!
//! This part owns the batches whose appenders wait for an outcome. It never writes to the disk:
//! consensus passes the proposed entries to the log.

mod append;
mod commit;
mod transactional_offsets;
mod uncommitted;

pub(super) use append::{AppendCapacity, PendingBatches};
pub(crate) use append::{Appender, BatchAppend};
pub(crate) use uncommitted::COMMIT_WAIT_MAX;
