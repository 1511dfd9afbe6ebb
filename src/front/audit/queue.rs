//! The way of a line from a core to the thread that writes it.

use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use corelog_base::TimestampMs;
use corelog_metrics::tallies::AUDIT_LINES_DROPPED;

use super::backlog::{Backlog, Fate};
use super::file::AuditFile;
use super::line::{Line, Login};

/// Refusals and logins are summed over this time.
const INTERVAL: Duration = Duration::from_secs(60);
/// A write ends with the line that reaches this size. The file is rotated between two writes.
const WRITE_BYTES: usize = 64 << 10;
/// How long a node that stops waits for a disk that hangs.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Where lines go. Clones share the queue; the default has none, and takes no lines.
#[derive(Clone, Default, Debug)]
pub struct Audit(Option<(SyncSender<()>, Arc<Mutex<State>>)>);

/// Its lock is never held while the file is written.
#[derive(Default, Debug)]
struct State {
    backlog: Backlog,
    dropped: u64,
    /// Why the last write has failed.
    failure: Option<String>,
    /// Each is answered once all earlier lines are on disk.
    flushes: Vec<Sender<()>>,
}

/// The other end of the queue.
pub struct Reader {
    wakes: Receiver<()>,
    state: Arc<Mutex<State>>,
}

impl State {
    fn count_dropped(&mut self, count: u64) {
        self.dropped += count;
        AUDIT_LINES_DROPPED.add("", count as f64);
    }
}

impl Audit {
    /// Appends to a file, which is rotated before it exceeds `bytes_max`. The writer ends with the last clone.
    ///
    /// # Errors
    /// The file can't be opened, or no thread started.
    pub fn to_file(path: &Path, bytes_max: u64) -> io::Result<Self> {
        let file = AuditFile::open(path, bytes_max)?;
        AUDIT_LINES_DROPPED.add("", 0.0);
        let (audit, reader) = Self::queue();
        let writer = std::thread::Builder::new().name("audit".into());
        writer.spawn(move || reader.write_to(file))?;
        Ok(audit)
    }

    /// A log without a file or a thread. The caller reads the lines.
    pub fn queue() -> (Self, Reader) {
        let (wake, wakes) = sync_channel(1);
        let state = Arc::default();
        (
            Self(Some((wake, Arc::clone(&state)))),
            Reader { wakes, state },
        )
    }

    pub fn login(&self, login: Login<'_>) {
        self.put(|| login.into());
    }

    /// Never waits for the disk. The line is only made if there is a log.
    pub(crate) fn put(&self, line: impl FnOnce() -> Line) {
        self.offer(line);
    }

    /// As [`Audit::put`], for a caller that tries again later.
    pub(crate) fn offer(&self, line: impl FnOnce() -> Line) -> Fate {
        let Some((wake, state)) = &self.0 else {
            return Fate::Queued;
        };
        let line = line();
        let fate = lock(state).backlog.put(line);
        match fate {
            // If the channel is full, the writer comes anyway.
            Fate::Queued => _ = wake.try_send(()),
            Fate::Summed => {}
            Fate::Dropped => lock(state).count_dropped(1),
        }
        fate
    }

    /// Lines that are missing in the log, because the queue was full or the file could not be written.
    pub fn dropped(&self) -> u64 {
        self.0.as_ref().map_or(0, |(_, state)| lock(state).dropped)
    }

    /// Why the file can't be written at present.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.0.as_ref()?.1).failure.clone()
    }

    /// Blocks until all lines and sums so far are on disk, for a few seconds at most. Not for a core.
    pub fn flush(&self) {
        if let Some((wake, state)) = &self.0 {
            let (done, flushed) = channel();
            lock(state).flushes.push(done);
            let _ = wake.try_send(());
            let _ = flushed.recv_timeout(FLUSH_WAIT_MAX);
        }
    }
}

impl Reader {
    /// Ends the interval of the sums, and takes the lines that wait.
    pub fn lines(&self) -> Vec<serde_json::Value> {
        let mut state = lock(&self.state);
        state.flushes.clear();
        state.backlog.end_interval();
        let bytes = state.backlog.take_lines();
        let lines = serde_json::Deserializer::from_slice(&bytes).into_iter();
        lines.map(|line| line.expect("a line is JSON")).collect()
    }

    pub(super) fn write_to(self, mut file: AuditFile) {
        let mut began = Instant::now();
        let mut is_last = false;
        while !is_last {
            let left = INTERVAL.saturating_sub(began.elapsed());
            is_last = self.wakes.recv_timeout(left) == Err(RecvTimeoutError::Disconnected);
            let flushes = std::mem::take(&mut lock(&self.state).flushes);
            if is_last || !flushes.is_empty() || began.elapsed() >= INTERVAL {
                lock(&self.state).backlog.end_interval();
                began = Instant::now();
            }
            self.write_lines(&mut file);
            self.write_losses(&mut file);
            for done in flushes {
                file.flush();
                let _ = done.send(());
            }
        }
    }

    fn write_lines(&self, file: &mut AuditFile) {
        let bytes = lock(&self.state).backlog.take_lines();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let end = rest
                .iter()
                .skip(WRITE_BYTES)
                .position(|byte| *byte == b'\n');
            let (lines, later) = rest.split_at(end.map_or(rest.len(), |end| WRITE_BYTES + end + 1));
            rest = later;
            if self.append(file, lines).is_err() {
                let count = lines.iter().filter(|byte| **byte == b'\n').count() as u64;
                let mut state = lock(&self.state);
                state.count_dropped(count);
                state.backlog.note_loss(None, count);
            }
        }
    }

    /// A loss that can't be told now is told later.
    fn write_losses(&self, file: &mut AuditFile) {
        let losses = lock(&self.state).backlog.take_losses(now());
        let mut bytes = Vec::new();
        losses.iter().for_each(|line| line.encode(&mut bytes));
        if !losses.is_empty() && self.append(file, &bytes).is_err() {
            let mut state = lock(&self.state);
            for line in losses {
                state
                    .backlog
                    .note_loss(line.principal, line.count.unwrap_or(0));
            }
        }
    }

    fn append(&self, file: &mut AuditFile, lines: &[u8]) -> io::Result<()> {
        let written = file.append(lines);
        lock(&self.state).failure = written.as_ref().err().map(ToString::to_string);
        written
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
