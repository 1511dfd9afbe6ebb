//! Receives the events of `tracing`, and writes them to standard error.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::{LazyLock, Mutex, PoisonError, TryLockError};
use std::time::Instant;

use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::level::{Level, configure_level, level};
use crate::line::{Format, LogLine, StderrTarget};
use crate::repeats::RepeatFilter;

/// The output state that all threads share. Its lock is held while a line is written.
static SINK: LazyLock<Mutex<LogSink>> = LazyLock::new(|| {
    Mutex::new(LogSink {
        format: Format::Text,
        target: detect_stderr_target(),
        repeats: RepeatFilter::default(),
    })
});

/// The state for writing log lines to standard error.
struct LogSink {
    format: Format,
    target: StderrTarget,
    repeats: RepeatFilter,
}

/// The `tracing` layer that filters events by level and writes them to standard error.
struct StderrLayer;

/// Installs the global `tracing` subscriber, which turns logging on. Further calls have no effect.
pub fn install() {
    let subscriber = tracing_subscriber::registry().with(StderrLayer);
    tracing::subscriber::set_global_default(subscriber).ok();
}

/// Applies the log level and format from the settings.
pub fn configure(level: Level, format: Format) {
    update_and_print(|sink| {
        sink.format = format;
        Vec::new()
    });
    configure_level(level);
}

/// Logs the counts of suppressed lines whose window has expired. Call it periodically; otherwise a
/// count is delayed until the next line.
///
/// Returns at once if another thread is writing a line. Standard error may block, and the caller
/// must stay able to report the blocked thread.
pub fn log_due_repeats() {
    let mut sink = match SINK.try_lock() {
        Ok(sink) => sink,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return,
    };
    let lines = sink.repeats.take_due_summaries(Instant::now());
    print_lines(&sink, lines);
}

/// Logs all pending counts of suppressed lines. Call it before the process exits.
pub fn flush_repeats() {
    update_and_print(|sink| sink.repeats.take_all_summaries());
}

/// Runs `update` on the locked sink, and prints the lines that it returns.
fn update_and_print(update: impl FnOnce(&mut LogSink) -> Vec<LogLine>) {
    let mut sink = SINK.lock().unwrap_or_else(PoisonError::into_inner);
    let lines = update(&mut sink);
    print_lines(&sink, lines);
}

/// Writes `lines` to standard error, each with the current time.
fn print_lines(sink: &LogSink, lines: Vec<LogLine>) {
    for line in lines {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time)).ok();
        let text = line.render(sink.format, sink.target, &time);
        // Ignore errors: the broker keeps serving even if the reader of its log has gone.
        io::stderr().write_all(text.as_bytes()).ok();
    }
}

/// Detects whether standard error is connected to journald.
///
/// systemd puts the device and inode of its stream into `JOURNAL_STREAM`. They must be compared
/// with standard error, because a child process inherits the variable even if its output is
/// redirected.
fn detect_stderr_target() -> StderrTarget {
    let stderr = io::stderr().as_fd().try_clone_to_owned();
    let stderr = stderr.and_then(|fd| std::fs::File::from(fd).metadata());
    match (stderr, std::env::var("JOURNAL_STREAM")) {
        (Ok(stderr), Ok(stream)) if stream == format!("{}:{}", stderr.dev(), stderr.ino()) => {
            StderrTarget::Journald
        }
        _ => StderrTarget::Other,
    }
}

impl<S: Subscriber> Layer<S> for StderrLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        // The benchmark reports the errors of its client itself.
        let is_from_native_client = metadata.target().starts_with("corelog_native");
        metadata.is_event()
            && !is_from_native_client
            && Level::from_tracing(*metadata.level()) <= level()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::from_level(level().to_tracing()))
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut line = LogLine::new(Level::from_tracing(*metadata.level()), "");
        event.record(&mut line);
        let call_site = (metadata.file().unwrap_or(""), metadata.line().unwrap_or(0));
        update_and_print(|sink| sink.repeats.admit(call_site, line, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_blocked_write_does_not_block_the_check_for_due_counts() {
        let _blocked_writer = SINK.lock().unwrap();
        let (done, is_done) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            log_due_repeats();
            done.send(())
        });
        assert_eq!(is_done.recv_timeout(Duration::from_secs(60)), Ok(()));
    }
}
