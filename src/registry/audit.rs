//! Writes each change that a client makes to the node's log and to the audit log.

use corelog_base::Offset;
use corelog_front::audit::AuditOutcome;
use corelog_front::operation::log_http_change;
use serde_json::Value;

use crate::names::{context_name, is_context};
use crate::permissions::{AUDITED_API, Caller};
use crate::records::{NewRecord, RecordKey, RecordValue, SettingKind, parse_record};

/// The appends of one write whose outcomes are not known. Dropping this value logs the latest as
/// unconfirmed, because it may still take effect after its request was cancelled.
pub(crate) struct PendingAudit<'a> {
    /// The client, or `None` for the registry's own upkeep, which is not logged.
    author: Option<&'a Caller>,
    /// The descriptions of the records in the running append.
    running: Vec<String>,
    /// Those of the latest earlier append that has failed with an unknown outcome.
    uncertain: Vec<String>,
}

impl<'a> PendingAudit<'a> {
    pub(crate) fn new(author: Option<&'a Caller>) -> Self {
        Self { author, running: Vec::new(), uncertain: Vec::new() }
    }

    /// Notes that an append starts. A previous one that is still noted has an unknown outcome.
    pub(crate) fn start(&mut self, records: &[NewRecord]) {
        let mut descriptions = Vec::from_iter(records.iter().filter_map(describe_record));
        // A deletion has one tombstone for each spelling of its key.
        descriptions.dedup();

        let previous = std::mem::replace(&mut self.running, descriptions);
        if !previous.is_empty() {
            self.uncertain = previous;
        }
    }

    /// Notes that the running append was refused.
    pub(crate) fn refuse(&mut self) {
        self.running.clear();
    }

    /// Logs the running append as done.
    pub(crate) fn confirm(&mut self) {
        self.log(&self.running, AuditOutcome::Done);
        self.running.clear();
        self.uncertain.clear();
    }

    fn log(&self, descriptions: &[String], outcome: AuditOutcome) {
        let Some(Caller { access, client, .. }) = self.author else {
            return;
        };
        for description in descriptions {
            log_http_change(access, client, AUDITED_API, description, outcome, corelog_tls::now());
        }
    }
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        let latest = if self.running.is_empty() { &self.uncertain } else { &self.running };
        self.log(latest, AuditOutcome::Unknown);
    }
}

/// Returns what a record changes. Returns `None` for the registry's bookkeeping.
fn describe_record(record: &NewRecord) -> Option<String> {
    let (key, value) = parse_record(Offset(0), &record.key, record.value.as_deref()).ok()??;
    Some(match (key, value) {
        (RecordKey::Version(subject, number), RecordValue::Version { id, is_deleted, .. }) => {
            let verb = if is_deleted { "soft-deleted" } else { "added" };
            format!("{verb} version {number} of subject {subject}, with the id {id}")
        }
        (RecordKey::Version(subject, number), RecordValue::Tombstone) => {
            format!("permanently deleted version {number} of subject {subject}")
        }
        (RecordKey::DeleteSubject(subject), RecordValue::DeleteUpTo(number)) => {
            format!("soft-deleted subject {subject}, up to version {number}")
        }
        (RecordKey::Setting(kind, scope), RecordValue::Fields(fields)) => {
            format!("set {} to {}", describe_setting(kind, &scope), Value::Object(fields))
        }
        (RecordKey::Setting(kind, scope), RecordValue::Tombstone) => {
            format!("deleted {}", describe_setting(kind, &scope))
        }
        (RecordKey::Context(prefix), RecordValue::Tombstone) => {
            format!("deleted context {}", context_name(&prefix))
        }
        _ => return None,
    })
}

fn describe_setting(kind: SettingKind, scope: &str) -> String {
    let kind = match kind {
        SettingKind::Config => "config",
        SettingKind::Mode => "mode",
    };
    match scope {
        "" => format!("the registry's {kind}"),
        _ if is_context(scope) => format!("the {kind} of context {}", context_name(scope)),
        _ => format!("the {kind} of subject {scope}"),
    }
}
