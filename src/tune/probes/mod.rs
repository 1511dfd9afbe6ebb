//! One function per probe of the table. A probe reads the host and returns findings; it never
//! writes.

mod disk;
mod interrupts;
mod limits;
mod machine;
mod processor;
mod survey/*>runner*/;
mod system;

pub use machine::Broker;
pub use survey::{Survey, dropped_flushes, survey};
