//! The way of a line from a core to the thread that writes it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, SystemTime};

use corelog_base::TimestampMs;
use corelog_metrics::tallies::AUDIT_LINES_DROPPED;

use super::file::AuditFile;
use super::line::{Event, Line, Login};

/// Lines that wait for the writer. A usual line takes 500 bytes, and the largest 5 KiB.
pub(super) const LINES_MAX: u64 = 8192;
/// Of those, lines that any client can cause at will. A flood of them leaves room for logins and changes.
pub(super) const CHEAP_LINES_MAX: u64 = LINES_MAX / 4 * 3;
/// Lines of one write.
const BATCH_LINES_MAX: usize = 256;
/// How long a node that stops waits for a disk that hangs.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Where lines go. Clones share the queue; the default has none, and takes no lines.
#[derive(Clone, Default, Debug)]
pub struct Audit(Option<(Sender<Message>, Arc<Counts>)>);

#[derive(Default, Debug)]
struct Counts {
    queued: AtomicU64,
    dropped: AtomicU64,
}

impl Counts {
    fn drop_lines(&self, count: u64) {
        self.dropped.fetch_add(count, Relaxed);
        AUDIT_LINES_DROPPED.add("", count as f64);
    }
}

enum Message {
    Line(Box<Line>),
    /// Answered once all earlier lines are on disk.
    Flush(Sender<()>),
}

/// The other end of the queue.
pub struct Reader {
    messages: Receiver<Message>,
    counts: Arc<Counts>,
    /// Dropped lines that the log itself has told of.
    told: u64,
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
        let ((sender, messages), counts) = (channel(), Arc::<Counts>::default());
        let reader = Reader {
            messages,
            counts: Arc::clone(&counts),
            told: 0,
        };
        (Self(Some((sender, counts))), reader)
    }

    pub fn login(&self, login: Login<'_>) {
        self.put(|| login.into());
    }

    /// Never waits. The line is only made if there is a log.
    pub(crate) fn put(&self, line: impl FnOnce() -> Line) {
        let Some((sender, counts)) = &self.0 else {
            return;
        };
        let line = line();
        let lines_max = match line.is_cheap() {
            true => CHEAP_LINES_MAX,
            false => LINES_MAX,
        };
        let has_room = counts.queued.fetch_add(1, Relaxed) < lines_max;
        if !has_room || sender.send(Message::Line(Box::new(line))).is_err() {
            counts.queued.fetch_sub(1, Relaxed);
            counts.drop_lines(1);
        }
    }

    /// Lines that are missing in the log, because the queue was full or the file could not be written.
    pub fn dropped(&self) -> u64 {
        let counts = self.0.as_ref().map(|(_, counts)| counts);
        counts.map_or(0, |counts| counts.dropped.load(Relaxed))
    }

    /// Blocks until all lines so far are on disk, for a few seconds at most. Not for a core.
    pub fn flush(&self) {
        let (done, flushed) = channel();
        if let Some((sender, _)) = &self.0
            && sender.send(Message::Flush(done)).is_ok()
        {
            let _ = flushed.recv_timeout(FLUSH_WAIT_MAX);
        }
    }
}

impl Reader {
    /// Takes the lines that wait.
    pub fn lines(&self) -> Vec<serde_json::Value> {
        let lines = self
            .messages
            .try_iter()
            .filter_map(|message| match message {
                Message::Line(line) => {
                    self.counts.queued.fetch_sub(1, Relaxed);
                    Some(serde_json::to_value(line).expect("a line is JSON"))
                }
                Message::Flush(_) => None,
            });
        lines.collect()
    }

    pub(super) fn write_to(mut self, mut file: AuditFile) {
        while let Ok(first) = self.messages.recv() {
            let rest = self.messages.try_iter().take(BATCH_LINES_MAX - 1);
            let (mut bytes, mut count, mut flushes) = (Vec::new(), 0, Vec::new());
            for message in std::iter::once(first).chain(rest) {
                match message {
                    Message::Line(line) => {
                        line.encode(&mut bytes);
                        count += 1;
                    }
                    Message::Flush(done) => flushes.push(done),
                }
            }
            self.counts.queued.fetch_sub(count, Relaxed);
            self.write(&mut file, bytes, count);
            for done in flushes {
                file.flush();
                let _ = done.send(());
            }
        }
    }

    /// Writes `count` lines, and one more if the log has yet to tell of dropped ones.
    fn write(&mut self, file: &mut AuditFile, mut bytes: Vec<u8>, count: u64) {
        let dropped = self.counts.dropped.load(Relaxed);
        if dropped > self.told {
            let line = Line {
                count: Some(dropped - self.told),
                ..Line::new(now(), Event::Dropped)
            };
            line.encode(&mut bytes);
        }
        match file.append(&bytes) {
            Ok(()) => self.told = dropped,
            Err(_) => self.counts.drop_lines(count),
        }
    }
}

fn now() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
