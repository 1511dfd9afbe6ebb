//! The format of an audit line. Programs read its JSON keys and values, so they must not change.

use std::net::SocketAddr;

use corelog_base::{Principal, TimestampMs};
use serde::{Serialize, Serializer};
use time::OffsetDateTime;

/// The size limit of each text field in an audit line. Longer texts are truncated, which bounds the
/// queue's memory.
const TEXT_BYTES_MAX: usize = 1024;
/// The most bytes that a control character takes in JSON, as in `\u001b`.
const JSON_ESCAPE_BYTES: usize = 6;

/// A successful or failed login, for the audit log. No field may contain a secret.
#[derive(Clone, Copy, Debug)]
pub struct AuditedLogin<'a> {
    pub time: TimestampMs,
    /// The client's address.
    pub address: SocketAddr,
    /// The name of the listener to which the client has connected.
    pub listener: &'a str,
    /// The name of the SASL mechanism, or `certificate`.
    pub mechanism: &'a str,
    /// The authenticated principal or, after a failure, the one that the client claimed to be.
    pub principal: Option<&'a Principal>,
    /// The reason why the login was refused, or `None` if it succeeded.
    pub refusal: Option<&'a str>,
}

/// The kind of event that an audit line records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuditEvent {
    /// A successful or failed login.
    Login,
    /// An authorization decision about one operation on one resource.
    Access,
    /// A change of the metadata.
    Change,
    /// A count of lines that were lost before this one.
    Dropped,
    /// A count of refusals or logins that got no lines of their own.
    Summed,
}

/// Whether an audited login or operation was allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuditVerdict {
    Allowed,
    Refused,
}

/// The outcome of an audited metadata change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditOutcome {
    /// The change was applied.
    Done,
    /// The request timed out, or its client disconnected. The change may have been applied.
    Unknown,
}

/// One line of the audit log, serialized as a JSON object. Keys without a value are omitted.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AuditLine {
    #[serde(serialize_with = "serialize_rfc_3339")]
    pub(crate) time: TimestampMs,
    pub(crate) event: AuditEvent,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<SocketAddr>,
    /// The name of the listener to which the client has connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listener: Option<String>,
    /// The SASL mechanism of a login, or `certificate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mechanism: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_id: Option<String>,
    /// The name of the request's API, or its HTTP route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) api: Option<String>,
    /// The name of the ACL operation that was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_type: Option<&'static str>,
    /// The name of the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
    /// A description of the metadata change, truncated to 64 KiB. A change of configs has one line
    /// per config.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) change: Option<String>,
    /// Whether the metadata change is known to have been applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<AuditOutcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<AuditVerdict>,
    /// The ACL or the exemption that decided the verdict. The exemptions are `super user`,
    /// `node key` and `controller`. A refusal without a rule means that no ACL applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<String>,
    /// The reason why a login was refused, or the kind of lines that a `summed` line counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// The number of lines for which a `summed` or `dropped` line stands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u64>,
}

impl AuditLine {
    /// Creates a line without any of the optional fields.
    pub(crate) fn new(time: TimestampMs, event: AuditEvent) -> Self {
        Self {
            time,
            event,
            principal: None,
            address: None,
            listener: None,
            mechanism: None,
            client_id: None,
            api: None,
            operation: None,
            resource_type: None,
            resource: None,
            change: None,
            outcome: None,
            verdict: None,
            rule: None,
            reason: None,
            count: None,
        }
    }

    /// Appends the line to `out` as JSON, followed by a newline. JSON escapes every line break in a
    /// client's text.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(&mut *out, self)
            .expect("an audit line contains only strings and numbers");
        out.push(b'\n');
    }
}

impl From<AuditedLogin<'_>> for AuditLine {
    fn from(login: AuditedLogin<'_>) -> Self {
        Self {
            principal: login.principal.map(|principal| audit_text(principal.as_str())),
            address: Some(login.address),
            listener: Some(audit_text(login.listener)),
            mechanism: Some(audit_text(login.mechanism)),
            verdict: Some(match login.refusal {
                None => AuditVerdict::Allowed,
                Some(_) => AuditVerdict::Refused,
            }),
            reason: login.refusal.map(audit_text),
            ..Self::new(login.time, AuditEvent::Login)
        }
    }
}

/// Copies a text for an audit line, truncated to [`TEXT_BYTES_MAX`]. A truncated text ends with
/// `…`.
pub(crate) fn audit_text(value: &str) -> String {
    truncate_text(value, TEXT_BYTES_MAX)
}

/// Copies at most `bytes_max` of a text, and appends `…` if it was truncated. A control character
/// counts as the six bytes that it may take in JSON.
pub(crate) fn truncate_text(value: &str, bytes_max: usize) -> String {
    let mut bytes = 0;
    let overflow_position = value.bytes().position(|byte| {
        bytes += if byte < b' ' { JSON_ESCAPE_BYTES } else { 1 };
        bytes > bytes_max
    });

    match overflow_position {
        None => value.to_owned(),
        Some(end) => format!("{}…", &value[..value.floor_char_boundary(end)]),
    }
}

/// Serializes a timestamp in UTC with milliseconds, such as `2024-02-29T12:34:56.007Z`.
fn serialize_rfc_3339<S: Serializer>(time: &TimestampMs, serializer: S) -> Result<S::Ok, S::Error> {
    let date_time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000)
        .unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = date_time.to_calendar_date();
    let month = u8::from(month);
    let (hour, minute, second, milli) = date_time.to_hms_milli();

    serializer.collect_str(&format_args!(
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z"
    ))
}
