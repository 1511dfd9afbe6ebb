//! The scenarios, with one file per scenario or family of scenarios.

mod bombs;
mod flood;
mod fuzz;
mod handshakes;
mod hoarders;
mod lengths;
mod limits;
mod native;
mod partitions;
mod slow_clients;
mod slow_loris;
mod slow_readers;

pub use bombs::bombs;
pub use flood::flood;
pub use fuzz::fuzz;
pub use handshakes::handshakes;
pub use hoarders::hoarders;
pub use lengths::lengths;
pub use limits::limits;
pub use partitions::partitions;
pub use slow_clients::{early_closers, slow_consumers, slow_senders};
pub use slow_loris::slow_loris;
pub use slow_readers::slow_readers;
