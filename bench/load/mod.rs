//! Generates the load: starts requests on a schedule, and runs the command of `--during`.

pub(crate) mod budget;
pub(crate) mod during;
pub(crate) mod library_worker;
pub(crate) mod overhead;
pub(crate) mod schedule;
pub(crate) mod share;
pub(crate) mod threads;
pub(crate) mod worker;
