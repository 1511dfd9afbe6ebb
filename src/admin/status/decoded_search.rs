//! Compares search terms with keys and values as their schemas decode them.
//!
//! A scan can't decode, so it keeps each record that may still match as a candidate.

use std::time::Duration;

use corelog_front::ClientIdentity;
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;

use super::field_search::SearchTerm;
use super::records::{FoundRecord, PAGE_RECORDS_MAX, RecordScan, RecordSearchFilter};
use super::service::StatusService;

/// The time after which a request decodes no further candidates.
const DECODING_TIME_MAX: Duration = Duration::from_secs(1);

/// The conditions of a search that a record's stored bytes don't meet.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct UnmetConditions {
    pub(super) key: bool,
    pub(super) text: bool,
}

/// The candidates that were dropped although they might match, because decoding has failed.
#[derive(Default, Serialize)]
pub(super) struct UndecodedRecords {
    count: u64,
    /// The reason for the first of them.
    reason: Option<String>,
}

impl StatusService {
    /// Decodes the scan's candidates, and keeps one page of those that match. If candidates are
    /// left over, the scan is moved back to the first of them.
    pub(super) async fn decode_and_filter(
        &self,
        viewer: &ClientIdentity,
        topic: &str,
        scan: &mut RecordScan,
    ) -> UndecodedRecords {
        let deadline = Instant::now() + DECODING_TIME_MAX;
        let mut candidates = std::mem::take(&mut scan.matches).into_iter();
        let mut undecoded = UndecodedRecords::default();

        loop {
            let mut page = Vec::from_iter(candidates.by_ref().take(PAGE_RECORDS_MAX));
            self.add_decoded_fields(viewer, topic, &mut page).await;
            for record in page {
                if scan.matches.len() == PAGE_RECORDS_MAX {
                    scan.rewind_to(&record);
                    return undecoded;
                }

                if matches_decoded(scan.filter(), &record) {
                    scan.matches.push(record);
                } else if let Some(reason) = decoding_failure(&record) {
                    undecoded.count += 1;
                    undecoded.reason.get_or_insert_with(|| reason.to_owned());
                }
            }

            let Some(next) = candidates.as_slice().first() else {
                return undecoded;
            };
            if Instant::now() >= deadline {
                scan.rewind_to(next);
                return undecoded;
            }
        }
    }
}

/// Returns whether the decoded fields meet the conditions that the stored bytes don't.
fn matches_decoded(filter: &RecordSearchFilter, record: &FoundRecord) -> bool {
    let [key, value] = ["key", "value"].map(|part| record.json[part]["decoded"]["json"].as_str());
    // A key that is a string is also found without its quotes.
    let unquoted = key.and_then(|json| serde_json::from_str::<String>(json).ok());

    let has_key = |term: &SearchTerm| {
        [key, unquoted.as_deref()].into_iter().flatten().any(|text| term.equals(text.as_bytes()))
    };
    let has_text = |term: &SearchTerm| {
        [key, value].into_iter().flatten().any(|text| term.occurs_in(text.as_bytes()))
    };
    (!record.unmet.key || filter.key.as_ref().is_some_and(has_key))
        && (!record.unmet.text || filter.text.as_ref().is_some_and(has_text))
}

/// Returns why a field that the search compares was not decoded, if so.
fn decoding_failure(record: &FoundRecord) -> Option<&str> {
    let parts: &[&str] = if record.unmet.key { &["key"] } else { &["value", "key"] };
    parts.iter().map(|part| &record.json[part]["decode_error"]).find_map(Value::as_str)
}
