//! One function per probe of the table. Each reads the host and gives findings; none writes.

mod disk;
mod interrupts;
mod limits;
mod machine;
mod processor;
mod survey;
mod system;

pub use machine::Broker;
pub use survey::{Survey, dropped_flushes, survey};
