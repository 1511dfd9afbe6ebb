//! What a run has found, counted by name.

use std::collections::BTreeMap;
use std::fmt;

pub use corelog_history::Kind as Name;

/// One finding, in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    pub name: Name,
    pub what: String,
}

/// Findings: all are counted, the first of each name are kept in words.
#[derive(Clone, Default, Debug)]
pub struct Anomalies {
    counts: BTreeMap<Name, u64>,
    examples: Vec<Anomaly>,
}

const EXAMPLES_MAX: u64 = 10;

impl Anomalies {
    pub fn add(&mut self, name: Name, what: impl FnOnce() -> String) {
        let count = self.counts.entry(name).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            let what = what();
            self.examples.push(Anomaly { name, what });
        }
    }

    pub fn absorb(&mut self, other: &Anomalies) {
        for (name, count) in &other.counts {
            *self.counts.entry(*name).or_default() += count;
        }
        self.examples.extend(other.examples.iter().cloned());
    }

    pub fn count(&self, name: Name) -> u64 {
        self.counts.get(&name).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub fn names(&self) -> Vec<Name> {
        self.counts.keys().copied().collect()
    }
}

impl fmt::Display for Anomalies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for anomaly in &self.examples {
            writeln!(f, "  {}: {}", anomaly.name.name(), anomaly.what)?;
        }
        for (name, count) in &self.counts {
            writeln!(f, "  {} × {}", count, name.name())?;
        }
        Ok(())
    }
}
