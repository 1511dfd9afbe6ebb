//! Describes and measures the machine without a broker, which gives the floor of every result.

pub(crate) mod baseline;
pub(crate) mod cpu_ticks;
mod disk;
pub(crate) mod environment;
pub(crate) mod latency;
