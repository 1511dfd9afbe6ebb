//! Process-wide counters and gauges that any thread can update. `/metrics` exposes them.
//!
//! An update takes a lock. So use them for rare events, such as a refusal, and never for each
//! request.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::REST;

/// The number of distinct label values per metric. Further values are counted under [`REST`].
const LABELS_MAX/*>LABEL_VALUES_MAX*/: usize = 100;

/// The number of failed logins, by mechanism.
pub static LOGINS_FAILED: Tally = Tally::new();
/// The number of failed TLS handshakes, by listener.
pub static HANDSHAKES_FAILED: Tally = Tally::new();
/// The number of operations that the ACLs have denied, by operation, such as `Write`.
pub static REQUESTS_DENIED: Tally = Tally::new();
/// The number of audit log lines that were not written. It has no label.
pub static AUDIT_LINES_DROPPED: Tally = Tally::new();
/// The number of connections closed at a limit, by the setting or quota that was reached.
pub static CONNECTIONS_LIMITED: Tally = Tally::new();
/// The time for which clients were throttled, by quota, such as `producer_byte_rate`.
pub static THROTTLED_SECONDS: Tally = Tally::new();
/// The expiry time of each certificate in seconds since 1970, by the certificate's purpose.
pub static CERTIFICATE_EXPIRY: Tally = Tally::new();
/// The validity period of each certificate in seconds, by the certificate's purpose.
pub static CERTIFICATE_LIFETIME: Tally = Tally::new();

/// A process-wide counter or gauge with at most one label. A metric without a label uses `""` as
/// the label's value.
pub struct Tally/*>ProcessMetric*/(Mutex<BTreeMap<String, f64>>);

impl Tally {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Increases a counter. Adding 0 creates the series, so that Prometheus sees the first event as
    /// an increase.
    pub fn add(&self, label: &str, amount: f64) {
        self.change(label, |value| *value += amount);
    }

    /// Sets a gauge.
    pub fn set(&self, label: &str, new_value: f64) {
        self.change(label, |value| *value = new_value);
    }

    /// Returns a snapshot of the values, by label.
    pub fn values(&self) -> BTreeMap<String, f64> {
        let values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        values.clone()
    }

    /// Applies `update` to the value of `label`, or to that of [`REST`] if no further label fits.
    fn change/*>update*/(&self, label: &str, update: impl FnOnce(&mut f64)) {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = values.get_mut(label) {
            return update(value);
        }
        let has_capacity = values.len() < LABELS_MAX;
        let label = if has_capacity { label } else { REST };
        update(values.entry(label.to_owned()).or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_nothing_is_lost() {
        let metric = Tally::new();
        for number in 0..300 {
            metric.add(&format!("label {}", number % 150), 1.0);
        }
        let values = metric.values();
        assert_eq!(values.len(), LABELS_MAX + 1);
        assert_eq!((values["label 0"], values[REST]), (2.0, 100.0));
        metric.set("label 0", 7.0);
        assert_eq!(metric.values()["label 0"], 7.0);
    }
}
