//! Process-wide counters and gauges that any thread can update. `/metrics` exposes them.
//!
//! An update takes a lock. So use them for rare events, such as a refusal, and never for each
//! request on a core.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::OTHER_ROW_NAME;

/// The number of distinct label values per metric. Further values are counted under
/// [`OTHER_ROW_NAME`].
const LABEL_VALUES_MAX: usize = 100;

/// The number of failed logins, by mechanism.
pub static LOGINS_FAILED: ProcessMetric = ProcessMetric::new();
/// The number of failed TLS handshakes, by listener.
pub static HANDSHAKES_FAILED: ProcessMetric = ProcessMetric::new();
/// The number of operations that the ACLs have denied, by operation, such as `Write`.
pub static REQUESTS_DENIED: ProcessMetric = ProcessMetric::new();
/// The number of produced batches that were refused or have timed out, by topic.
pub static PRODUCE_ERRORS: ProcessMetric = ProcessMetric::new();
/// The number of audit log lines that were not written. It has no label.
pub static AUDIT_LINES_DROPPED: ProcessMetric = ProcessMetric::new();
/// The number of connections closed at a limit, by the setting or quota that was reached.
pub static CONNECTIONS_LIMITED: ProcessMetric = ProcessMetric::new();
/// The time for which clients were throttled, by quota, such as `producer_byte_rate`.
pub static THROTTLED_SECONDS: ProcessMetric = ProcessMetric::new();
/// The number of the schema registry's responses, by HTTP status.
pub static REGISTRY_REQUESTS: ProcessMetric = ProcessMetric::new();
/// The time that the schema registry has taken for its responses. It has no label.
pub static REGISTRY_REQUEST_SECONDS: ProcessMetric = ProcessMetric::new();
/// The expiry time of each certificate in seconds since 1970, by the certificate's purpose.
pub static CERTIFICATE_EXPIRY: ProcessMetric = ProcessMetric::new();
/// The validity period of each certificate in seconds, by the certificate's purpose.
pub static CERTIFICATE_LIFETIME: ProcessMetric = ProcessMetric::new();

/// A process-wide counter or gauge with at most one label. A metric without a label uses `""` as
/// the label's value.
pub struct ProcessMetric(Mutex<BTreeMap<String, f64>>);

impl ProcessMetric {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Increases a counter. Adding 0 creates the series, so that Prometheus sees the first event as
    /// an increase.
    pub fn add(&self, label: &str, amount: f64) {
        self.update(label, |value| *value += amount);
    }

    /// Sets a gauge.
    pub fn set(&self, label: &str, new_value: f64) {
        self.update(label, |value| *value = new_value);
    }

    /// Returns a snapshot of the values, by label.
    pub fn values(&self) -> BTreeMap<String, f64> {
        let values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        values.clone()
    }

    /// Applies `update` to the value of `label`, or to that of [`OTHER_ROW_NAME`] if no further
    /// label fits.
    fn update(&self, label: &str, update: impl FnOnce(&mut f64)) {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = values.get_mut(label) {
            return update(value);
        }
        let has_capacity = values.len() < LABEL_VALUES_MAX;
        let label = if has_capacity { label } else { OTHER_ROW_NAME };
        update(values.entry(label.to_owned()).or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_nothing_is_lost() {
        let metric = ProcessMetric::new();
        for number in 0..300 {
            metric.add(&format!("label {}", number % 150), 1.0);
        }

        let values = metric.values();
        assert_eq!(values.len(), LABEL_VALUES_MAX + 1);
        assert_eq!((values["label 0"], values[OTHER_ROW_NAME]), (2.0, 100.0));

        metric.set("label 0", 7.0);
        assert_eq!(metric.values()["label 0"], 7.0);
    }
}
