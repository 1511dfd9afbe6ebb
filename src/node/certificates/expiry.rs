//! When to warn that a certificate expires.

use corelog_base::TimestampMs;
use corelog_tls::{Certificate, date};

const WARN_BEFORE_MS_MAX: i64 = 30 * 24 * 3600 * 1000;

/// A sentence about the first of these certificates to expire; None if all have time left.
///
/// Tools that renew certificates do so at two thirds of the lifetime at the latest. So a certificate of short life is
/// only named in its last quarter.
pub(super) fn warning<'a>(
    all: impl Iterator<Item = &'a Certificate>,
    now: TimestampMs,
) -> Option<String> {
    let mut soon: Vec<&Certificate> = all
        .filter(|one| {
            let lifetime_ms = one.not_after.0 - one.not_before.0;
            one.not_after.0 - now.0 < WARN_BEFORE_MS_MAX.min(lifetime_ms / 4)
        })
        .collect();
    soon.sort_by_key(|one| (one.not_after, &one.subject));
    soon.dedup();
    let first = soon.first()?;
    let verb = if first.not_after < now {
        "expired"
    } else {
        "expires"
    };
    let more = match soon.len() - 1 {
        0 => String::new(),
        count => format!(", and {count} more soon after it"),
    };
    let subject = &first.subject;
    let day = date(first.not_after);
    Some(format!(
        "the certificate of {subject} {verb} on {day}{more}"
    ))
}

/// Without the authorities that have a successor of the same name: a trust store keeps both for a while.
pub(super) fn without_renewed(trusted: &[Certificate]) -> impl Iterator<Item = &Certificate> {
    trusted.iter().filter(|one| {
        let succeeds =
            |other: &Certificate| other.subject == one.subject && other.not_after > one.not_after;
        !trusted.iter().any(succeeds)
    })
}
