//! Which lines are logged. It can change while the process runs.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};

/// From the most severe to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Level {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

static CURRENT: AtomicUsize = AtomicUsize::new(Level::Info as usize);
static CONFIGURED: AtomicUsize = AtomicUsize::new(Level::Info as usize);

/// Lines of this level and of more severe ones are logged.
pub fn level() -> Level {
    Level::ALL[CURRENT.load(Ordering::Relaxed)]
}

pub fn set_level(level: Level) {
    CURRENT.store(level as usize, Ordering::Relaxed);
    // Each place that logs remembers whether it is enabled, so that a disabled line costs one comparison.
    tracing::callsite::rebuild_interest_cache();
}

/// Goes back to the level of the settings.
pub fn reset_level() {
    set_level(Level::ALL[CONFIGURED.load(Ordering::Relaxed)]);
}

pub(crate) fn configure_level(level: Level) {
    CONFIGURED.store(level as usize, Ordering::Relaxed);
    set_level(level);
}

impl Level {
    const ALL: [Self; 5] = [
        Self::Error,
        Self::Warn,
        Self::Info,
        Self::Debug,
        Self::Trace,
    ];

    pub(crate) fn of(level: tracing::Level) -> Self {
        let found = Self::ALL.into_iter().find(|own| own.to_tracing() == level);
        found.unwrap_or(Self::Trace)
    }

    pub(crate) fn to_tracing(self) -> tracing::Level {
        match self {
            Self::Error => tracing::Level::ERROR,
            Self::Warn => tracing::Level::WARN,
            Self::Info => tracing::Level::INFO,
            Self::Debug => tracing::Level::DEBUG,
            Self::Trace => tracing::Level::TRACE,
        }
    }

    /// As syslog and journald number it.
    pub(crate) fn priority(self) -> u8 {
        match self {
            Self::Error => 3,
            Self::Warn => 4,
            Self::Info => 6,
            Self::Debug | Self::Trace => 7,
        }
    }
}

/// In capitals, as Kafka's tools show it.
impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.to_tracing().as_str())
    }
}

impl FromStr for Level {
    type Err = String;

    /// Also takes the names that Kafka and syslog have beside ours.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_lowercase().as_str() {
            "error" | "err" | "fatal" => Ok(Self::Error),
            "warn" | "warning" => Ok(Self::Warn),
            "info" => Ok(Self::Info),
            "debug" => Ok(Self::Debug),
            "trace" => Ok(Self::Trace),
            _ => Err("is error, warn, info, debug or trace".into()),
        }
    }
}
