//! `corelog bench floor`: measures the bare disk, loopback and load generator, as a baseline for a
//! broker's results.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use corelog_record::Codec;
use serde::Serialize;

use crate::disk::Disk;
use crate::driver::Layout;
use crate::histogram::{self, Times, times};
use crate::sink::Sink;
use crate::{
    Acks, Arrivals, Driver, Error, Load, Mode, Rate, Settings, Stop, Summary, Target, clock,
};

/// How often each operation is measured. The operations take turns, so that other load on the
/// machine affects all of them.
const ROUNDS: usize = 5;
/// The size of a small disk write.
const SMALL_BYTES/*>SMALL_BLOCK_BYTES*/: usize = 4 << 10;
/// The size of a large disk write, a disk read, and a block sent over loopback.
const LARGE_BYTES/*>LARGE_BLOCK_BYTES*/: usize = 1 << 20;
const SMALL_COUNT/*>SMALL_FLUSHES_PER_ROUND*/: usize = 2_500;
const LARGE_COUNT/*>LARGE_FLUSHES_PER_ROUND*/: usize = 64;
const READ_COUNT/*>READS_PER_ROUND*/: usize = 512;
const SEND_COUNT/*>SENDS_PER_ROUND*/: usize = 512;
/// The number of loopback echoes, or of Produce requests, that one round times.
const TRIPS/*>REQUESTS_PER_ROUND*/: usize = 2_500;
/// The size of the message in a loopback round trip.
const MESSAGE_BYTES/*>ECHO_BYTES*/: usize = 64;
/// The size of the value that each Produce request carries.
const PRODUCED_BYTES/*>RECORD_VALUE_BYTES*/: usize = 1024;

/// The result of `corelog bench floor`: the speed of the bare machine and of the load generator.
#[derive(Debug, Serialize)]
pub struct Floor/*>Baseline*/ {
    /// One entry per measured operation.
    pub lines: Vec<FloorLine>,
}

/// The latency and throughput of one basic operation, such as a disk flush, repeated back to back.
#[derive(Debug, Serialize)]
pub struct FloorLine/*>OperationBaseline*/ {
    /// The operation, such as `write and flush 4 KiB`.
    #[serde(rename = "what")]
    pub what/*>name*/: &'static str,
    /// The latency of one operation.
    pub time_us: Summary,
    /// Operations per second.
    pub per_s: f64,
    pub bytes_per_s: f64,
}

/// The measurements of one operation, accumulated over all rounds.
struct Line/*>OperationSamples*/ {
    what/*>name*/: &'static str,
    /// The bytes that one operation transfers.
    bytes: usize,
    times/*>latencies*/: Times,
    /// The wall time of all repetitions together.
    all/*>elapsed*/: Duration,
}

/// Measures the disk, the loopback interface and the load generator, which takes some seconds.
/// `dir` is a directory on the broker's disk.
///
/// # Errors
/// `Io` if `dir` doesn't support direct I/O, or if loopback fails.
pub fn floor/*>measure_baseline*/(dir: &Path, stop: &Stop) -> Result<Floor, Error> {
    clock::sharpen_timers();
    let samples = |name, bytes| Line {
        what: name,
        bytes,
        times: times(),
        all: Duration::ZERO,
    };
    let mut small = samples("write and flush 4 KiB", SMALL_BYTES);
    let mut large = samples("write and flush 1 MiB", LARGE_BYTES);
    let mut trips = samples("loopback round trip of 64 B", MESSAGE_BYTES);
    let mut kafka = samples(
        "produce 1 KiB to a broker that does nothing",
        PRODUCED_BYTES,
    );
    let mut native = samples(
        "produce 1 KiB to one, in the native protocol",
        PRODUCED_BYTES,
    );
    let mut reads = samples("read 1 MiB directly, 4 at a time", LARGE_BYTES);
    let mut stream = samples("send 1 MiB over loopback", LARGE_BYTES);
    let disk = Disk::prewrite(dir)?;
    for _ in 0..ROUNDS {
        if stop.is_requested() {
            break;
        }
        small.all += disk.flushes(SMALL_BYTES, SMALL_COUNT, &mut small.times)?;
        trips.all += round_trips(&mut trips.times)?;
        kafka.all += produce(Driver::Kafka, &mut kafka.times)?;
        native.all += produce(Driver::Native, &mut native.times)?;
        large.all += disk.flushes(LARGE_BYTES, LARGE_COUNT, &mut large.times)?;
        stream.all += send_on(&mut stream.times)?;
        reads.all += disk.reads(READ_COUNT, &mut reads.times)?;
    }
    let operations = [small, large, trips, kafka, native, stream, reads];
    Ok(Floor {
        lines: operations.iter().filter_map(Line::summary).collect(),
    })
}

impl Line {
    /// Returns the operation's latency and throughput, or `None` if it has no samples.
    fn summary(&self) -> Option<FloorLine> {
        let per_s = self.times.len() as f64 / self.all.as_secs_f64().max(1e-9);
        Some(FloorLine {
            what: self.what,
            time_us: Summary::of(&self.times)?,
            per_s: per_s.round(),
            bytes_per_s: (per_s * self.bytes as f64).round(),
        })
    }
}

/// Echoes small messages over loopback, records each round trip, and returns the total time.
fn round_trips/*>time_round_trips*/(latencies: &mut Times) -> Result<Duration, Error> {
    let io_error = || Error::io("echo over loopback");
    let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error())?;
    let address = listener.local_addr().map_err(io_error())?;
    // The echo thread ends when the stream is closed.
    std::thread::spawn(move || -> std::io::Result<()> {
        let (mut peer, _) = listener.accept()?;
        peer.set_nodelay(true)?;
        let mut message = [0; MESSAGE_BYTES];
        loop {
            peer.read_exact(&mut message)?;
            peer.write_all(&message)?;
        }
    });
    let mut stream = TcpStream::connect(address).map_err(io_error())?;
    stream.set_nodelay(true).map_err(io_error())?;
    let mut message = [7; MESSAGE_BYTES];
    let begin = clock::now();
    for _ in 0..TRIPS {
        let start = clock::now();
        stream.write_all(&message).map_err(io_error())?;
        stream.read_exact(&mut message).map_err(io_error())?;
        histogram::record(latencies, clock::now().since(start));
    }
    Ok(clock::now().since(begin))
}

/// Sends large blocks over loopback to a thread that discards them. Records the latency of each
/// write, and returns the total time.
fn send_on/*>time_loopback_sends*/(latencies: &mut Times) -> Result<Duration, Error> {
    let io_error = || Error::io("send over loopback");
    let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error())?;
    let address = listener.local_addr().map_err(io_error())?;
    let reader = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut peer, _) = listener.accept()?;
        let mut block = vec![0; LARGE_BYTES];
        while peer.read(&mut block)? > 0 {}
        Ok(())
    });
    let mut stream = TcpStream::connect(address).map_err(io_error())?;
    let block = vec![7; LARGE_BYTES];
    let begin = clock::now();
    for _ in 0..SEND_COUNT {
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
fn produce/*>time_produce_requests*/(driver: Driver, latencies: &mut Times) -> Result<Duration, Error> {
    let sink = Sink::start(None)?;
    let settings = settings(driver, sink.address());
    let layout = Layout::open(&settings)?;
    let mut codecs = layout.lanes(&settings, 1)?;
    let Some(codec) = codecs.first_mut() else {
        return Ok(Duration::ZERO);
    };
    let (mut socket, _) = codec.connect(&settings.target.security)?;
    let begin = clock::now();
    for _ in 0..TRIPS {
        let start = clock::now();
        codec.send(&mut socket, start)?;
        socket.flush()?;
        let frame = loop {
            if let Some(frame) = socket.frame()? {
                break frame;
            }
            socket.fill()?;
        };
        codec.answer(&mut socket, frame)?;
        histogram::record(latencies, clock::now().since(start));
    }
    Ok(clock::now().since(begin))
}

/// Returns settings that produce single records to one partition of the broker at `address`.
fn settings/*>baseline_settings*/(driver: Driver, address: String) -> Settings {
    Settings {
        target: Target {
            driver,
            bootstrap: vec![address],
            topic: "floor".to_owned(),
            partitions: 1,
            replicas: None,
            request_timeout: Duration::ZERO,
            security: corelog_connect::Security::plaintext(),
        },
        load: Load {
            rate: Rate::Max,
            arrivals: Arrivals::Uniform,
            acks: Acks::All,
            size: PRODUCED_BYTES,
            key_bytes: 0,
            batch: 1,
            compression: Codec::None,
            connections: 1,
            in_flight: 1,
            consumers: 1,
        },
        mode: Mode::Produce,
        duration: Duration::from_secs(1),
        warmup: Duration::ZERO,
        pin: Vec::new(),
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
        let floor = floor(dir.path(), &Stop::default()).unwrap();
        assert_eq!(floor.lines.len(), 7);
        for line in &floor.lines {
            assert!(line.time_us.p50.is_some(), "{line:?}");
            assert!(
                line.per_s > 0.0 && line.bytes_per_s > line.per_s,
                "{line:?}"
            );
        }
        assert!(dir.path().read_dir().unwrap().next().is_none());
        let stop = Stop::default();
        stop.request();
        assert!(super::floor(dir.path(), &stop).unwrap().lines.is_empty());
    }
}
