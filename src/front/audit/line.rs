//! What one line of the audit log says. Programs read these keys.

use std::net::SocketAddr;

use corelog_base::{Principal, TimestampMs};
use serde::{Serialize, Serializer};
use time::OffsetDateTime;

/// Of each text in a line. Longer ones are cut, so that the queue's memory is bounded.
const TEXT_BYTES_MAX: usize = 1024;

/// A login that succeeded or failed. None of its texts may hold a secret.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    pub time: TimestampMs,
    pub address: SocketAddr,
    pub listener: &'a str,
    /// SASL's name, or `certificate`.
    pub mechanism: &'a str,
    /// Who the client is, or claimed to be.
    pub principal: Option<&'a Principal>,
    /// Why the login was refused; None if it succeeded.
    pub refusal: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Login,
    /// A verdict on one operation and resource.
    Access,
    /// A change of the metadata.
    Change,
    /// Lines are missing before this one.
    Dropped,
    /// Refusals or logins that have no lines of their own.
    Summed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    Allowed,
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    Done,
    /// The request timed out, or its client has gone. The change may have happened.
    Unknown,
}

/// Keys without a value are left out.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Line {
    #[serde(serialize_with = "rfc_3339")]
    pub(crate) time: TimestampMs,
    pub(crate) event: Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listener: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mechanism: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) api: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) change: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<Outcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<Verdict>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u64>,
}

impl Line {
    pub(crate) fn new(time: TimestampMs, event: Event) -> Self {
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

    /// Appends the line with its end. JSON escapes every line break in a client's text.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(&mut *out, self).expect("a line has only texts and numbers");
        out.push(b'\n');
    }
}

impl From<Login<'_>> for Line {
    fn from(login: Login<'_>) -> Self {
        Self {
            principal: login.principal.map(|principal| text(principal.as_str())),
            address: Some(login.address),
            listener: Some(text(login.listener)),
            mechanism: Some(text(login.mechanism)),
            verdict: Some(match login.refusal {
                None => Verdict::Allowed,
                Some(_) => Verdict::Refused,
            }),
            reason: login.refusal.map(text),
            ..Self::new(login.time, Event::Login)
        }
    }
}

/// At most [`TEXT_BYTES_MAX`] of a text, with `…` where it was cut.
pub(crate) fn text(whole: &str) -> String {
    cut(whole, TEXT_BYTES_MAX)
}

/// A control character counts as the six bytes that it may take in JSON.
pub(crate) fn cut(whole: &str, bytes_max: usize) -> String {
    let mut bytes = 0;
    let beyond = whole.bytes().position(|byte| {
        bytes += if byte < b' ' { 6 } else { 1 };
        bytes > bytes_max
    });
    match beyond {
        None => whole.to_owned(),
        Some(end) => format!("{}…", &whole[..whole.floor_char_boundary(end)]),
    }
}

fn rfc_3339<S: Serializer>(time: &TimestampMs, serializer: S) -> Result<S::Ok, S::Error> {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000);
    let at = at.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = at.to_calendar_date();
    let month = u8::from(month);
    let (hour, minute, second, milli) = at.to_hms_milli();
    serializer.collect_str(&format_args!(
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z"
    ))
}
