//! Limits the audit lines that a client can cause without any ACL: refusals and logins.
//!
//! In each interval, the first lines of a source are written, and the rest are only counted.
//! Otherwise anybody could flood the log until rotation deletes its history.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::line::{AuditEvent, AuditLine, AuditVerdict};

/// The bytes of audit lines that one source may write per interval: about 50 refusals, or 100
/// logins.
const SOURCE_BYTES_MAX: usize = 16 << 10;
/// The bytes that all failed logins together may write per interval, because an attacker may have
/// many addresses.
const FAILED_LOGINS_BYTES_MAX: usize = 64 << 10;
/// The most sources that are tracked separately, per kind of line and interval.
const SOURCES_MAX: usize = 512;

/// Tracks how much each source has written in one interval, and counts its excess lines. Has one
/// table per [`SummaryKind`].
#[derive(Default, Debug)]
pub(super) struct AuditSummarizer([SummaryTable; 3]);

/// A kind of audit line that is summed when a source causes too many.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SummaryKind {
    /// A refused operation. Its source is the principal.
    Refusal,
    /// A failed login. Its source is the IP address.
    FailedLogin,
    /// A successful login. Its source is the principal at one IP address.
    Login,
}

/// The principal or address, or both, against whose limit an audit line counts. The default stands
/// for all sources beyond [`SOURCES_MAX`].
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct LineSource {
    principal: Option<String>,
    address: Option<IpAddr>,
}

/// The usage of all sources for one kind of audit line in one interval.
#[derive(Default, Debug)]
struct SummaryTable {
    /// The size of the lines that all sources together have written.
    written_bytes: usize,
    by_source: BTreeMap<LineSource, SourceUsage>,
}

/// The audit lines that one source has caused in one interval.
#[derive(Default, Debug)]
struct SourceUsage {
    /// The size of the lines that were written individually.
    written_bytes: usize,
    /// The `summed` line that counts the lines beyond the limit, if there are any.
    summary: Option<AuditLine>,
}

impl AuditSummarizer {
    /// Counts the line in a summary if its source has reached its limit for this interval. Returns
    /// false if the line should be written individually.
    pub(super) fn try_summarize(&mut self, line: &AuditLine) -> bool {
        let Some((kind, source)) = self.classify(line) else {
            return false;
        };

        let table = &mut self.0[kind as usize];
        let is_total_exceeded =
            kind == SummaryKind::FailedLogin && table.written_bytes >= FAILED_LOGINS_BYTES_MAX;
        // The summary gets only those fields of the line that identify its source.
        let principal = source.principal.as_ref().and(line.principal.as_ref());
        let address = source.address.and(line.address);

        let usage = table.by_source.entry(source).or_default();
        if !is_total_exceeded && usage.written_bytes < SOURCE_BYTES_MAX {
            return false;
        }

        let summary = usage.summary.get_or_insert_with(|| AuditLine {
            principal: principal.cloned(),
            address,
            verdict: line.verdict,
            reason: Some(kind.reason().into()),
            ..AuditLine::new(line.time, AuditEvent::Summed)
        });
        summary.time = line.time;
        *summary.count.get_or_insert(0) += 1;
        true
    }

    /// Charges a line that is written individually to its source's limit.
    pub(super) fn record_written(&mut self, line: &AuditLine, bytes: usize) {
        if let Some((kind, source)) = self.classify(line) {
            let table = &mut self.0[kind as usize];
            table.written_bytes += bytes;
            table.by_source.entry(source).or_default().written_bytes += bytes;
        }
    }

    /// Returns one `summed` line for each source that has exceeded its limit.
    pub(super) fn into_lines(self) -> impl Iterator<Item = AuditLine> {
        self.0
            .into_iter()
            .flat_map(|table| table.by_source.into_values())
            .filter_map(|usage| usage.summary)
    }

    /// Returns the kind and the source of a line, or `None` if the line must not be summed.
    fn classify(&self, line: &AuditLine) -> Option<(SummaryKind, LineSource)> {
        let address = line.address.map(|address| address.ip());
        let (kind, principal, address) = match (line.event, line.verdict?) {
            // Ignore the name: the client chooses it, and could use up the limit of any user.
            (AuditEvent::Login, AuditVerdict::Refused) => (SummaryKind::FailedLogin, None, address),
            (AuditEvent::Login, AuditVerdict::Allowed) => {
                (SummaryKind::Login, line.principal.clone(), address)
            }
            (_, AuditVerdict::Refused) => (SummaryKind::Refusal, line.principal.clone(), None),
            (_, AuditVerdict::Allowed) => return None,
        };

        let source = LineSource { principal, address };
        let tracked = &self.0[kind as usize].by_source;
        if tracked.len() < SOURCES_MAX || tracked.contains_key(&source) {
            Some((kind, source))
        } else if kind == SummaryKind::Login {
            // A successful login is never summed without its principal.
            None
        } else {
            Some((kind, LineSource::default()))
        }
    }
}

impl SummaryKind {
    /// Returns the `reason` field for a `summed` line of this kind.
    fn reason(self) -> &'static str {
        match self {
            Self::Refusal => "refusals",
            Self::FailedLogin => "failed logins",
            Self::Login => "logins",
        }
    }
}
