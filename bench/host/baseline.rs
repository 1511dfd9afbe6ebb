//! `corelog bench floor`: measures the bare disk, loopback and load generator, as a baseline for a
//! broker's results.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use corelog_record::Codec;
use serde::Serialize;

use super::disk::DiskProbe;
use crate::driver::dispatch::TopicLayout;
use crate::measure::histogram::{self, LatencyHistogram, new_histogram};
use crate::sink::broker::SinkBroker;
use crate::{
    Acks, Arrivals, BenchTarget, Driver, Error, LatencySummary, LoadSettings, ProduceRate, RunMode,
    RunSettings, StopSignal, clock,
};

/// How often each operation is measured. The operations take turns, so that other load on the
/// machine affects all of them.
const ROUNDS: usize = 5;
/// The size of a small disk write.
const SMALL_BLOCK_BYTES: usize = 4 << 10;
/// The size of a large disk write, a disk read, and a block sent over loopback.
const LARGE_BLOCK_BYTES: usize = 1 << 20;
const SMALL_FLUSHES_PER_ROUND: usize = 2_500;
const LARGE_FLUSHES_PER_ROUND: usize = 64;
const READS_PER_ROUND: usize = 512;
const SENDS_PER_ROUND: usize = 512;
/// The number of loopback echoes, or of Produce requests, that one round times.
const REQUESTS_PER_ROUND: usize = 2_500;
/// The size of the message in a loopback round trip.
const ECHO_BYTES: usize = 64;
/// The size of the value that each Produce request carries.
const RECORD_VALUE_BYTES: usize = 1024;

/// The result of `corelog bench floor`: the speed of the bare machine and of the load generator.
#[derive(Debug, Serialize)]
pub struct Baseline {
    /// One entry per measured operation.
    pub lines: Vec<OperationBaseline>,
}

/// The latency and throughput of one basic operation, such as a disk flush, repeated back to back.
#[derive(Debug, Serialize)]
pub struct OperationBaseline {
    /// The operation, such as `write and flush 4 KiB`.
    #[serde(rename = "what")]
    pub name: &'static str,
    /// The latency of one operation.
    pub time_us: LatencySummary,
    /// Operations per second.
    pub per_s: f64,
    pub bytes_per_s: f64,
}

/// The measurements of one operation, accumulated over all rounds.
struct OperationSamples {
    name: &'static str,
    /// The bytes that one operation transfers.
    bytes: usize,
    latencies: LatencyHistogram,
    /// The wall time of all repetitions together.
    elapsed: Duration,
}

/// Measures the disk, the loopback interface and the load generator, which takes some seconds.
/// `dir` is a directory on the broker's disk.
///
/// # Errors
/// `Io` if `dir` doesn't support direct I/O, or if loopback fails.
pub fn measure_baseline(dir: &Path, stop: &StopSignal) -> Result<Baseline, Error> {
    clock::minimize_timer_slack();

    let samples = |name, bytes| OperationSamples {
        name,
        bytes,
        latencies: new_histogram(),
        elapsed: Duration::ZERO,
    };
    let mut small = samples("write and flush 4 KiB", SMALL_BLOCK_BYTES);
    let mut large = samples("write and flush 1 MiB", LARGE_BLOCK_BYTES);
    let mut trips = samples("loopback round trip of 64 B", ECHO_BYTES);
    let mut kafka = samples("produce 1 KiB to a broker that does nothing", RECORD_VALUE_BYTES);
    let mut native = samples("produce 1 KiB to one, in the native protocol", RECORD_VALUE_BYTES);
    let mut reads = samples("read 1 MiB directly, 4 at a time", LARGE_BLOCK_BYTES);
    let mut stream = samples("send 1 MiB over loopback", LARGE_BLOCK_BYTES);

    let disk = DiskProbe::prewrite(dir)?;
    for _ in 0..ROUNDS {
        if stop.is_requested() {
            break;
        }
        small.elapsed +=
            disk.time_flushes(SMALL_BLOCK_BYTES, SMALL_FLUSHES_PER_ROUND, &mut small.latencies)?;
        trips.elapsed += time_round_trips(&mut trips.latencies)?;
        kafka.elapsed += time_produce_requests(Driver::Kafka, &mut kafka.latencies)?;
        native.elapsed += time_produce_requests(Driver::Native, &mut native.latencies)?;
        large.elapsed +=
            disk.time_flushes(LARGE_BLOCK_BYTES, LARGE_FLUSHES_PER_ROUND, &mut large.latencies)?;
        stream.elapsed += time_loopback_sends(&mut stream.latencies)?;
        reads.elapsed += disk.time_reads(READS_PER_ROUND, &mut reads.latencies)?;
    }

    let operations = [small, large, trips, kafka, native, stream, reads];
    Ok(Baseline { lines: operations.iter().filter_map(OperationSamples::summary).collect() })
}

impl OperationSamples {
    /// Returns the operation's latency and throughput, or `None` if it has no samples.
    fn summary(&self) -> Option<OperationBaseline> {
        let per_s = self.latencies.len() as f64 / self.elapsed.as_secs_f64().max(1e-9);
        Some(OperationBaseline {
            name: self.name,
            time_us: LatencySummary::from_histogram(&self.latencies)?,
            per_s: per_s.round(),
            bytes_per_s: (per_s * self.bytes as f64).round(),
        })
    }
}

/// Echoes small messages over loopback, records each round trip, and returns the total time.
fn time_round_trips(latencies: &mut LatencyHistogram) -> Result<Duration, Error> {
    let io_error = || Error::io("echo over loopback");
    let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error())?;
    let address = listener.local_addr().map_err(io_error())?;

    // The echo thread ends when the stream is closed.
    std::thread::spawn(move || -> std::io::Result<()> {
        let (mut peer, _) = listener.accept()?;
        peer.set_nodelay(true)?;
        let mut message = [0; ECHO_BYTES];
        loop {
            peer.read_exact(&mut message)?;
            peer.write_all(&message)?;
        }
    });

    let mut stream = TcpStream::connect(address).map_err(io_error())?;
    stream.set_nodelay(true).map_err(io_error())?;
    let mut message = [7; ECHO_BYTES];

    let begin = clock::now();
    for _ in 0..REQUESTS_PER_ROUND {
        let start = clock::now();
        stream.write_all(&message).map_err(io_error())?;
        stream.read_exact(&mut message).map_err(io_error())?;
        histogram::record(latencies, clock::now().since(start));
    }

    Ok(clock::now().since(begin))
}

/// Sends large blocks over loopback to a thread that discards them. Records the latency of each
/// write, and returns the total time.
fn time_loopback_sends(latencies: &mut LatencyHistogram) -> Result<Duration, Error> {
    let io_error = || Error::io("send over loopback");
    let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error())?;
    let address = listener.local_addr().map_err(io_error())?;

    let reader = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut peer, _) = listener.accept()?;
        let mut block = vec![0; LARGE_BLOCK_BYTES];
        while peer.read(&mut block)? > 0 {}
        Ok(())
    });

    let mut stream = TcpStream::connect(address).map_err(io_error())?;
    let block = vec![7; LARGE_BLOCK_BYTES];

    let begin = clock::now();
    for _ in 0..SENDS_PER_ROUND {
        let start = clock::now();
        stream.write_all(&block).map_err(io_error())?;
        histogram::record(latencies, clock::now().since(start));
    }

    drop(stream);
    let read = reader.join().expect("the reader panicked");
    read.map_err(io_error())?;

    Ok(clock::now().since(begin))
}

/// Produces to a fake broker, records each latency, and returns the total time.
///
/// The requests take the same path as in a run, but without a schedule: one is in flight at a time,
/// on a blocking socket.
fn time_produce_requests(
    driver: Driver,
    latencies: &mut LatencyHistogram,
) -> Result<Duration, Error> {
    let sink = SinkBroker::start(None)?;
    let settings = baseline_settings(driver, sink.address());
    let layout = TopicLayout::open(&settings)?;
    let mut codecs = layout.produce_codecs(&settings, 1)?;
    let Some(codec) = codecs.first_mut() else {
        return Ok(Duration::ZERO);
    };
    let (mut socket, _) = codec.connect(&settings.target.security)?;

    let begin = clock::now();
    for _ in 0..REQUESTS_PER_ROUND {
        let start = clock::now();
        codec.send(&mut socket, start)?;
        socket.flush()?;

        let frame = loop {
            if let Some(frame) = socket.next_frame()? {
                break frame;
            }
            socket.fill()?;
        };

        codec.decode_response(&mut socket, frame)?;
        histogram::record(latencies, clock::now().since(start));
    }

    Ok(clock::now().since(begin))
}

/// Returns settings that produce single records to one partition of the broker at `address`.
fn baseline_settings(driver: Driver, address: String) -> RunSettings {
    RunSettings {
        target: BenchTarget {
            driver,
            bootstrap: vec![address],
            topic: "floor".to_owned(),
            partitions: 1,
            replicas: None,
            request_timeout: Duration::ZERO,
            security: corelog_connect::Security::plaintext(),
        },
        load: LoadSettings {
            rate: ProduceRate::Max,
            arrivals: Arrivals::Uniform,
            acks: Acks::All,
            size: RECORD_VALUE_BYTES,
            key_bytes: 0,
            batch: 1,
            compression: Codec::None,
            connections: 1,
            in_flight: 1,
            consumers: 1,
        },
        mode: RunMode::Produce,
        duration: Duration::from_secs(1),
        warmup: Duration::ZERO,
        pin: Vec::new(),
        generators: Vec::new(),
        during: None,
        out: std::path::PathBuf::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_measured() {
        // The default temporary directory may be in memory, which has no direct I/O.
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let floor = measure_baseline(dir.path(), &StopSignal::default()).unwrap();

        assert_eq!(floor.lines.len(), 7);
        for line in &floor.lines {
            assert!(line.time_us.p50.is_some(), "{line:?}");
            assert!(line.per_s > 0.0 && line.bytes_per_s > line.per_s, "{line:?}");
        }
        assert!(dir.path().read_dir().unwrap().next().is_none());

        let stop = StopSignal::default();
        stop.request();
        assert!(super::measure_baseline(dir.path(), &stop).unwrap().lines.is_empty());
    }
}
