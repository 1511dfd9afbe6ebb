//! Latency histograms in nanoseconds, with three significant digits and a range of one minute.

use std::time::Duration;

use hdrhistogram::Histogram;

/// The upper bound of a histogram. Longer latencies are recorded as this value.
pub(crate) const LATENCY_NS_MAX: u64 = 60_000_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// A histogram of durations in nanoseconds.
pub(crate) type LatencyHistogram = Histogram<u64>;

/// Returns an empty latency histogram. It takes 216 KiB, so callers reset and reuse it.
pub(crate) fn new_histogram() -> LatencyHistogram {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, SIGNIFICANT_DIGITS).expect("the bounds are valid")
}

/// Adds one sample, clamped to the histogram's range.
pub(crate) fn record(histogram: &mut LatencyHistogram, latency: Duration) {
    let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
    histogram.saturating_record(nanos);
}

/// Adds the samples of `from` to `to`. Both must have been created by [`new_histogram`].
pub(crate) fn add(to: &mut LatencyHistogram, from: &LatencyHistogram) {
    to.add(from).expect("the bounds are the same");
}

/// A compact copy of a histogram: each recorded value in nanoseconds, with its count.
#[derive(Clone, Default, Debug)]
pub(crate) struct SparseHistogram(pub(crate) Vec<(u64, u64)>);

impl SparseHistogram {
    pub(crate) fn from_histogram(histogram: &LatencyHistogram) -> Self {
        let steps = histogram.iter_recorded();
        Self(steps.map(|step| (step.value_iterated_to(), step.count_at_value())).collect())
    }

    /// Replaces the content of `histogram` with these samples.
    pub(crate) fn expand_into(&self, histogram: &mut LatencyHistogram) {
        histogram.reset();
        for (value, count) in &self.0 {
            histogram
                .record_n(*value, *count)
                .expect("the value came from a histogram with the same bounds");
        }
    }
}

/// Serializes a histogram as its recorded values with their counts, for serde's `with` attribute.
pub(crate) mod sparse {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{LatencyHistogram, SparseHistogram, new_histogram};

    pub(crate) fn serialize<S: Serializer>(
        histogram: &LatencyHistogram,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        SparseHistogram::from_histogram(histogram).0.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<LatencyHistogram, D::Error> {
        let mut histogram = new_histogram();
        for (value, count) in Vec::<(u64, u64)>::deserialize(deserializer)? {
            histogram.saturating_record_n(value, count);
        }
        Ok(histogram)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_histogram_round_trips() {
        let mut before = new_histogram();
        for nanos in [0, 1, 999, 1_234_567, 59_000_000_000, 70_000_000_000] {
            record(&mut before, Duration::from_nanos(nanos));
        }

        let mut after = new_histogram();
        SparseHistogram::from_histogram(&before).expand_into(&mut after);
        assert!(before == after);
        assert_eq!(after.len(), 6);
    }
}
