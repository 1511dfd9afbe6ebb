//! Takes the events of `tracing`, and writes them to standard error.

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
use crate::line::{Format, Line, Reader};
use crate::repeats::Repeats;

static SINK: LazyLock<Mutex<Sink>> = LazyLock::new(|| {
    Mutex::new(Sink {
        format: Format::Text,
        reader: reader(),
        repeats: Repeats::default(),
    })
});

struct Sink {
    format: Format,
    reader: Reader,
    repeats: Repeats,
}

struct Events;

/// From now on, this process logs. Further calls change nothing.
pub fn install() {
    let subscriber = tracing_subscriber::registry().with(Events);
    tracing::subscriber::set_global_default(subscriber).ok();
}

/// Applies a broker's settings.
pub fn configure(level: Level, format: Format) {
    write(|sink| {
        sink.format = format;
        Vec::new()
    });
    configure_level(level);
}

/// Logs the counts that are due. Call it now and then, or else a count waits for the next line.
///
/// It doesn't wait for another thread's line: standard error may hang, and the caller must go on to report that thread.
pub fn log_due_repeats() {
    let mut sink = match SINK.try_lock() {
        Ok(sink) => sink,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return,
    };
    let lines = sink.repeats.due(Instant::now());
    print(&sink, lines);
}

/// Logs all counts, before the process ends.
pub fn flush_repeats() {
    write(|sink| sink.repeats.all());
}

fn write(step: impl FnOnce(&mut Sink) -> Vec<Line>) {
    let mut sink = SINK.lock().unwrap_or_else(PoisonError::into_inner);
    let lines = step(&mut sink);
    print(&sink, lines);
}

fn print(sink: &Sink, lines: Vec<Line>) {
    for line in lines {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time)).ok();
        let text = line.render(sink.format, sink.reader, &time);
        // Nobody may read the log any more, and the broker serves all the same.
        io::stderr().write_all(text.as_bytes()).ok();
    }
}

/// systemd names the device and inode of its stream. The variable alone says nothing, because children inherit it.
fn reader() -> Reader {
    let own = io::stderr().as_fd().try_clone_to_owned();
    let own = own.and_then(|fd| std::fs::File::from(fd).metadata());
    match (own, std::env::var("JOURNAL_STREAM")) {
        (Ok(own), Ok(named)) if named == format!("{}:{}", own.dev(), own.ino()) => Reader::Journald,
        _ => Reader::Other,
    }
}

impl<S: Subscriber> Layer<S> for Events {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        // The benchmark reports the errors of its client itself.
        let is_of_client = metadata.target().starts_with("corelog_native");
        metadata.is_event() && !is_of_client && Level::of(*metadata.level()) <= level()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::from_level(level().to_tracing()))
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut line = Line::new(Level::of(*metadata.level()), "");
        event.record(&mut line);
        let place = (metadata.file().unwrap_or(""), metadata.line().unwrap_or(0));
        write(|sink| sink.repeats.admit(place, line, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_line_that_hangs_does_not_stop_the_look_for_due_counts() {
        let _hangs = SINK.lock().unwrap();
        let (done, is_done) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            log_due_repeats();
            done.send(())
        });
        assert_eq!(is_done.recv_timeout(Duration::from_secs(60)), Ok(()));
    }
}
