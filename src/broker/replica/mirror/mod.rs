//! A replica's part in mirroring: its role, the reports of the mirror process, and the records that
//! it keeps for the other cluster.
//!
//! [`ReplicaMirroring`] owns the state. This part never connects to the other cluster. The mirror
//! process does, and is a client of both.

mod facts;
mod hold;
mod role;
mod session;

pub(super) use session::ReplicaMirroring;
