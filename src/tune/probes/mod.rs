//! One function per probe of the table. A probe reads the host and returns findings; it never
//! writes.

mod disk;
mod interrupts;
mod limits;
mod machine;
mod processor;
mod runner;
mod system;

pub use machine::TuningTarget;
pub use runner::{HostReport, dropped_flush_warnings, inspect_host};
