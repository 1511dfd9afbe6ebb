//! Two clusters, with the code of `corelog mirror` between them, and several switches in a row.
//!
//! Properties:
//! - After a planned switch, clients see the same topics, settings, records and offsets as before,
//!   except for the differences that the command has named and the operator has accepted.
//! - A failover loses nothing of a pair that was at rest. It never makes aborted records visible.
//! - The mirror changes nothing at the primary, and no offset that a client has committed.
//! - A healthy pair switches, unless the refusal names a topic or group that gives it a reason.
//!
//! Start reading in `run.rs`. `ledger.rs` has what is expected, and `checker.rs` compares it.

mod checker;
mod ledger;
mod operator;
mod pair;
mod producer;
mod run;
mod steps;

pub use operator::SwitchCounts;
pub use run::{SwitchReport, switches};
