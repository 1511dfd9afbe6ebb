//! The anomalies that a run has found, counted by kind.

use std::collections::BTreeMap;
use std::fmt;

pub use corelog_history::AnomalyKind;

/// One violation of a checked property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    pub kind: AnomalyKind,
    pub details: String,
}

/// Counts anomalies by kind, and keeps the details of the first few of each kind.
#[derive(Clone, Default, Debug)]
pub struct Anomalies {
    counts: BTreeMap<AnomalyKind, u64>,
    examples: Vec<Anomaly>,
}

/// The number of anomalies per kind whose details are kept.
const EXAMPLES_MAX: u64 = 10;

impl Anomalies {
    /// Counts an anomaly. Calls `details` only if the anomaly is kept as an example.
    pub fn add(&mut self, kind: AnomalyKind, details: impl FnOnce() -> String) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            let details = details();
            self.examples.push(Anomaly { kind, details });
        }
    }

    /// Adds the counts and examples of `other`.
    pub fn merge(&mut self, other: &Anomalies) {
        for (kind, count) in &other.counts {
            *self.counts.entry(*kind).or_default() += count;
        }
        self.examples.extend(other.examples.iter().cloned());
    }

    pub fn count(&self, kind: AnomalyKind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Returns the kinds that have occurred at least once.
    pub fn kinds(&self) -> Vec<AnomalyKind> {
        self.counts.keys().copied().collect()
    }
}

impl fmt::Display for Anomalies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for anomaly in &self.examples {
            writeln!(f, "  {}: {}", anomaly.kind.name(), anomaly.details)?;
        }
        for (kind, count) in &self.counts {
            writeln!(f, "  {} × {}", count, kind.name())?;
        }
        Ok(())
    }
}
