//! The benchmark: an open-loop load generator for Kafka's protocol and corelog's native protocol.
//!
//! Requests start on a schedule that doesn't wait for responses, and a latency counts from the
//! request's *intended* start. So a broker's stall shows in every request that was scheduled during
//! it. A generator that can't keep up makes its run invalid instead of looking fast.
//!
//! The benchmark has its own threads: workers that each drive some connections through epoll, and
//! one blocking thread per consumer. The caller's thread collects their statistics. The benchmark
//! uses only sockets and files, and never looks into a broker.

mod bootstrap/*>resampling*/;
mod clock;
mod compare;
mod disk;
mod driver;
mod during;
mod environment;
mod error;
mod files;
mod floor/*>baseline*/;
mod folder/*>stored_run*/;
mod histogram;
mod kafka;
mod latency/*>host_latency*/;
mod login;
mod native;
mod outcome;
mod overhead;
mod payload;
mod progress;
mod protocol;
mod report;
mod run;
mod schedule;
mod settings;
mod sink;
mod sink_native;
mod socket;
mod spread/*>assignment*/;
mod stop;
mod stream;
mod summary;
mod svg;
mod sweep;
mod tally/*>stats*/;
mod totals;
mod turns/*>interleaved*/;
mod worker;
mod writer/*>library_worker*/;

#[cfg(test)]
mod compare_test;
#[cfg(test)]
mod during_test;
#[cfg(test)]
mod outcome_test;
#[cfg(test)]
mod run_test;
#[cfg(test)]
mod turns_test/*>interleaved_test*/;

pub use bootstrap::Estimate;
pub use compare::{Compare, Comparison, compare};
pub use during::{During, Event, Pauses};
pub use environment::environment;
pub use error::{Error, Kind};
pub use floor::{Floor, FloorLine, floor};
pub use latency::{Latency, latencies};
pub use outcome::{Counted, Generator, Outcome, Stalls};
pub use overhead::Overhead;
pub use protocol::Driver;
pub use run::run;
pub use settings::{Acks, Arrivals, Load, Mode, Rate, Settings, Target, parse_cpus};
pub use stop::Stop;
pub use summary::Summary;
pub use sweep::{Rates, Sweep, SweepPoint, sweep};
pub use turns::against;
