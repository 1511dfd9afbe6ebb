//! The benchmark: an open-loop load generator for Kafka's protocol and corelog's native protocol.
//!
//! Requests start on a schedule that doesn't wait for responses, and a latency counts from the
//! request's *intended* start. So a broker's stall shows in every request that was scheduled during
//! it. A generator that can't keep up makes its run invalid instead of looking fast.
//!
//! The benchmark has its own threads: workers that each drive some connections through epoll, and
//! one blocking thread per consumer. The caller's thread collects their statistics. The benchmark
//! uses only sockets and files, and knows of a broker only what the broker reports.
//!
//! Start reading at `run/single.rs`. Each folder uses only those below it, and the files beside
//! this one, such as the settings, the clock and the payload.
//!
//! | folder | job |
//! |---|---|
//! | `suite` | the standard loads, their report, and the comparison of two suites |
//! | `run` | one run, a sweep over rates, or runs on two clusters alternately |
//! | `remote` | generators in other processes, which share one run's load |
//! | `compare` | compares stored runs, with confidence intervals |
//! | `output` | a run's result, report and progress line |
//! | `host` | describes the machine, and measures its disk and loopback |
//! | `sink` | a fake broker, for baselines and tests |
//! | `load` | the schedule, the threads, and `--during` |
//! | `driver` | requests and responses in each protocol |
//! | `connection` | framed sockets with TLS and SASL |
//! | `measure` | latency histograms and counts |
//!
//! `peers` is no part of the crate. Its scripts run the benchmark beside other brokers.

mod clock;
mod cluster;
mod compare;
mod connection;
mod driver;
mod error;
mod host;
mod load;
mod measure;
mod output;
mod payload;
mod protocol;
mod remote;
mod run;
mod settings;
mod sink;
mod stop;
mod suite;

pub use cluster::{BrokerPhases, ClusterDescription};
pub use compare::comparison::{Comparison, MetricComparison, compare};
pub use compare::resampling::Estimate;
pub use error::{Error, ErrorKind};
pub use host::baseline::{Baseline, OperationBaseline, measure_baseline};
pub use host::environment::environment;
pub use host::latency::{HostLatency, measure_host_latencies};
pub use load::during::{CommandEvent, PauseSummary};
pub use load::overhead::GeneratorOverhead;
pub use measure::summary::LatencySummary;
pub use output::outcome::{GeneratorSummary, RemoteGenerator, RunCounts, RunOutcome, StallSummary};
pub use output::table::TextTable;
pub use protocol::Driver;
pub use remote::generator::AssignedLoad;
pub use run::interleaved::run_against;
pub use run::single::run;
pub use run::sweep::{SweepOutcome, SweepPoint, SweepRates, sweep};
pub use settings::{
    Acks, Arrivals, BenchTarget, DuringCommand, LoadSettings, ProduceRate, RunMode, RunSettings,
    parse_cpus,
};
pub use stop::StopSignal;
pub use suite::comparison::{SuiteComparison, compare_suites};
pub use suite::plan::SuitePlan;
pub use suite::result::{CatchUpResult, SuiteResult, SuiteRun};
pub use suite::runner::run_suite;
pub use suite::steps::{SuiteLoad, SuiteSettings};
