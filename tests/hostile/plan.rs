//! The parameters of a scenario's run.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Whether a scenario runs in its short or its full form.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunLength {
    /// A few seconds, in `just test-timed`.
    Short,
    /// The full run of `just hostile NAME`, whose results are published.
    Long,
}

/// The parameters of a run, as given on the command line.
#[derive(Clone, Debug)]
pub struct AttackPlan {
    pub binary: PathBuf,
    /// The directory for data and logs. It is emptied first, and removed if all checks pass.
    pub dir: PathBuf,
    /// The Kafka port. The HTTP port is the next one, followed by the native port.
    pub port: u16,
    pub seed: u64,
    pub length: RunLength,
    /// Whether all listeners use TLS, and the attack runs over it.
    pub tls: bool,
}

impl AttackPlan {
    /// Prints the progress of a long run, at most once in five seconds.
    pub fn print_progress(&self, progress: impl std::fmt::Display) {
        static LAST: Mutex<Option<Instant>> = Mutex::new(None);
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= PROGRESS_INTERVAL);
        if self.length == RunLength::Long && is_due {
            *last = Some(Instant::now());
            eprintln!("  {progress}");
        }
    }

    /// Returns `short` in a short run, and `long` in a long one.
    pub fn pick<T>(&self, short: T, long: T) -> T {
        match self.length {
            RunLength::Short => short,
            RunLength::Long => long,
        }
    }
}
