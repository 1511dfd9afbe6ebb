//! Figures of the whole process that any thread may change with one call. `/metrics` shows them.
//!
//! A change takes a lock. So these are for what is rare, such as a refusal, and never for each request.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::REST;

/// So many values of its label a tally keeps apart. Further ones count as [`REST`].
const LABELS_MAX: usize = 100;

/// By mechanism.
pub static LOGINS_FAILED: Tally = Tally::new();
/// By listener.
pub static HANDSHAKES_FAILED: Tally = Tally::new();
/// By operation, such as `Write`.
pub static REQUESTS_DENIED: Tally = Tally::new();
/// Without a label.
pub static AUDIT_LINES_DROPPED: Tally = Tally::new();
/// By the setting or quota that was reached.
pub static CONNECTIONS_LIMITED: Tally = Tally::new();
/// By quota, such as `producer_byte_rate`.
pub static THROTTLED_SECONDS: Tally = Tally::new();
/// When a certificate expires, in seconds since 1970. By what the certificate is for.
pub static CERTIFICATE_EXPIRY: Tally = Tally::new();
/// In seconds, with the same label.
pub static CERTIFICATE_LIFETIME: Tally = Tally::new();

/// A counter or a gauge with one label, whose value is "" if it has none.
pub struct Tally(Mutex<BTreeMap<String, f64>>);

impl Tally {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// For a counter. Adding 0 makes its series appear, so that Prometheus sees the first event as a rise.
    pub fn add(&self, label: &str, amount: f64) {
        self.change(label, |value| *value += amount);
    }

    /// For a gauge.
    pub fn set(&self, label: &str, to: f64) {
        self.change(label, |value| *value = to);
    }

    pub fn values(&self) -> BTreeMap<String, f64> {
        let values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        values.clone()
    }

    fn change(&self, label: &str, change: impl FnOnce(&mut f64)) {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = values.get_mut(label) {
            return change(value);
        }
        let has_room = values.len() < LABELS_MAX;
        let label = if has_room { label } else { REST };
        change(values.entry(label.to_owned()).or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_nothing_is_lost() {
        let tally = Tally::new();
        for number in 0..300 {
            tally.add(&format!("label {}", number % 150), 1.0);
        }
        let values = tally.values();
        assert_eq!(values.len(), LABELS_MAX + 1);
        assert_eq!((values["label 0"], values[REST]), (2.0, 100.0));
        tally.set("label 0", 7.0);
        assert_eq!(tally.values()["label 0"], 7.0);
    }
}
