//! `corelog bench`: the flags and the output of the benchmarks in `corelog_bench`.

pub(crate) mod command;
mod generator;
mod invocation;
mod load;
mod suite;
