//! For `corelog tune --measure`: the three waits of a request that a host's settings decide.
//!
//! Unlike `floor`, it pauses between samples. A CPU that never idles shows neither its governor nor its idle states.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use crate::disk::Disk;
use crate::histogram::{self, Times, times};
use crate::{Error, Summary, clock};

/// Enough for the 90th percentile.
const SAMPLES: usize = 1_000;
/// The kernel takes a deep idle state only if it expects a pause of some hundred microseconds.
const PAUSE: Duration = Duration::from_millis(1);
const FLUSH_BYTES: usize = 4 << 10;
/// Enough for a median. A slow disk gets fewer rounds.
const FLUSHES_PER_ROUND: usize = 200;
const FLUSH_TIME_MAX: Duration = Duration::from_secs(3);
const MESSAGE_BYTES: usize = 64;

/// One kind of wait.
#[derive(Debug, Serialize)]
pub struct Latency {
    pub what: &'static str,
    pub time_us: Summary,
}

/// Measures for about three seconds, on the first and the last of `cpus` if this process may use them. `dir` is a
/// folder on the broker's disk.
///
/// # Errors
/// `Io` for a folder that can't be written directly, or if loopback fails.
pub fn latencies(dir: &Path, cpus: &[usize]) -> Result<Vec<Latency>, Error> {
    let measure = || {
        pin(cpus.first().copied());
        clock::sharpen_timers();
        let flushes = flushes(dir)?;
        let trips = round_trips(cpus.last().copied()).map_err(Error::io("echo over loopback"))?;
        let all = [
            ("wake up after 1 ms", wake_ups()),
            ("loopback round trip after 1 ms", trips),
            ("write and flush 4 KiB", flushes),
        ];
        let summaries = all.into_iter().filter_map(|(what, times)| {
            let time_us = Summary::of(&times)?;
            Some(Latency { what, time_us })
        });
        Ok(summaries.collect())
    };
    // The caller's thread stays unpinned.
    std::thread::scope(|scope| scope.spawn(measure).join().expect("the thread panicked"))
}

/// A thread that may not go there measures where it is.
fn pin(cpu: Option<usize>) {
    if let Some(id) = cpu.filter(|id| *id < rustix::thread::CpuSet::MAX_CPU) {
        core_affinity::set_for_current(core_affinity::CoreId { id });
    }
}

fn flushes(dir: &Path) -> Result<Times, Error> {
    let disk = Disk::prewrite(dir)?;
    let mut all = times();
    let mut spent = Duration::ZERO;
    while all.len() < SAMPLES as u64 && spent < FLUSH_TIME_MAX {
        spent += disk.flushes(FLUSH_BYTES, FLUSHES_PER_ROUND, &mut all)?;
    }
    Ok(all)
}

/// How late a sleeping thread runs again.
fn wake_ups() -> Times {
    let mut all = times();
    for _ in 0..SAMPLES {
        let due = clock::now() + PAUSE;
        clock::sleep_until(due);
        histogram::record(&mut all, clock::now().since(due));
    }
    all
}

fn round_trips(echo_cpu: Option<usize>) -> io::Result<Times> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    let (mut peer, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    peer.set_nodelay(true)?;
    // It ends when the stream does.
    std::thread::spawn(move || -> io::Result<()> {
        pin(echo_cpu);
        let mut message = [0; MESSAGE_BYTES];
        loop {
            peer.read_exact(&mut message)?;
            peer.write_all(&message)?;
        }
    });
    let mut all = times();
    let mut message = [7; MESSAGE_BYTES];
    for _ in 0..SAMPLES {
        clock::sleep_until(clock::now() + PAUSE);
        let start = clock::now();
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        histogram::record(&mut all, clock::now().since(start));
    }
    Ok(all)
}
