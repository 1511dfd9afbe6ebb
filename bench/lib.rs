//! The benchmark: an open-loop load generator for Kafka's protocol and corelog's native protocol.
//!
//! Requests start on a schedule that doesn't wait for responses, and a latency counts from the
//! request's *intended* start. So a broker's stall shows in every request that was scheduled during
//! it. A generator that can't keep up makes its run invalid instead of looking fast.
//!
//! The benchmark has its own threads: workers that each drive some connections through epoll, and
//! one blocking thread per consumer. The caller's thread collects their statistics. The benchmark
//! uses only sockets and files, and never looks into a broker.

mod assignment;
mod baseline;
mod clock;
mod compare;
mod disk;
mod driver;
mod during;
mod environment;
mod error;
mod files;
mod histogram;
mod host_latency;
mod interleaved;
mod kafka;
mod library_worker;
mod login;
mod native;
mod outcome;
mod overhead;
mod payload;
mod progress;
mod protocol;
mod report;
mod resampling;
mod run;
mod schedule;
mod settings;
mod sink;
mod sink_native;
mod socket;
mod stats;
mod stop;
mod stored_run;
mod stream;
mod summary;
mod svg;
mod sweep;
mod totals;
mod worker;

#[cfg(test)]
mod compare_test;
#[cfg(test)]
mod during_test;
#[cfg(test)]
mod interleaved_test;
#[cfg(test)]
mod outcome_test;
#[cfg(test)]
mod run_test;

pub use baseline::{Baseline, OperationBaseline, measure_baseline};
pub use compare::{Comparison, MetricComparison, compare};
pub use during::{CommandEvent, DuringCommand, PauseSummary};
pub use environment::environment;
pub use error::{Error, ErrorKind};
pub use host_latency::{HostLatency, measure_host_latencies};
pub use interleaved::run_against;
pub use outcome::{GeneratorSummary, RunCounts, RunOutcome, StallSummary};
pub use overhead::GeneratorOverhead;
pub use protocol::Driver;
pub use resampling::Estimate;
pub use run::run;
pub use settings::{
    Acks, Arrivals, BenchTarget, LoadSettings, ProduceRate, RunMode, RunSettings, parse_cpus,
};
pub use stop::StopSignal;
pub use summary::LatencySummary;
pub use sweep::{SweepOutcome, SweepPoint, SweepRates, sweep};
