//! Lines that a client can cause without any ACL: refusals and logins. In each interval, the first lines of a source are
//! written, and the rest is only counted. Otherwise anybody could rotate the log away.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::line::{Event, Line, Verdict};

/// Of one source in one interval: about 50 refusals, or 100 logins.
const SOURCE_BYTES_MAX: usize = 16 << 10;
/// Of all failed logins in one interval, because a stranger may have many addresses.
const FAILED_LOGINS_BYTES_MAX: usize = 64 << 10;
/// Of one kind in one interval.
const SOURCES_MAX: usize = 512;

/// Of one interval, by [`Kind`].
#[derive(Default, Debug)]
pub(super) struct Sums([Table; 3]);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Refusal,
    FailedLogin,
    Login,
}

/// The default stands for all sources beyond [`SOURCES_MAX`].
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Source {
    principal: Option<String>,
    address: Option<IpAddr>,
}

#[derive(Default, Debug)]
struct Table {
    written_bytes: usize,
    by_source: BTreeMap<Source, Sum>,
}

#[derive(Default, Debug)]
struct Sum {
    written_bytes: usize,
    rest: Option<Line>,
}

impl Sums {
    /// Counts the line if its source has written enough in this interval.
    pub(super) fn absorbs(&mut self, line: &Line) -> bool {
        let Some((kind, source)) = self.source(line) else {
            return false;
        };
        let table = &mut self.0[kind as usize];
        let is_spent = kind == Kind::FailedLogin && table.written_bytes >= FAILED_LOGINS_BYTES_MAX;
        let principal = source.principal.as_ref().and(line.principal.as_ref());
        let address = source.address.and(line.address);
        let sum = table.by_source.entry(source).or_default();
        if !is_spent && sum.written_bytes < SOURCE_BYTES_MAX {
            return false;
        }
        let rest = sum.rest.get_or_insert_with(|| Line {
            principal: principal.cloned(),
            address,
            verdict: line.verdict,
            reason: Some(kind.reason().into()),
            ..Line::new(line.time, Event::Summed)
        });
        rest.time = line.time;
        *rest.count.get_or_insert(0) += 1;
        true
    }

    pub(super) fn note_written(&mut self, line: &Line, bytes: usize) {
        if let Some((kind, source)) = self.source(line) {
            let table = &mut self.0[kind as usize];
            table.written_bytes += bytes;
            table.by_source.entry(source).or_default().written_bytes += bytes;
        }
    }

    pub(super) fn into_lines(self) -> impl Iterator<Item = Line> {
        let sums = self
            .0
            .into_iter()
            .flat_map(|table| table.by_source.into_values());
        sums.filter_map(|sum| sum.rest)
    }

    /// None for a line that is never summed.
    fn source(&self, line: &Line) -> Option<(Kind, Source)> {
        let address = line.address.map(|address| address.ip());
        let (kind, principal, address) = match (line.event, line.verdict?) {
            // The client chooses the name, so it could use up the lines of any user.
            (Event::Login, Verdict::Refused) => (Kind::FailedLogin, None, address),
            (Event::Login, Verdict::Allowed) => (Kind::Login, line.principal.clone(), address),
            (_, Verdict::Refused) => (Kind::Refusal, line.principal.clone(), None),
            (_, Verdict::Allowed) => return None,
        };
        let source = Source { principal, address };
        let known = &self.0[kind as usize].by_source;
        if known.len() < SOURCES_MAX || known.contains_key(&source) {
            Some((kind, source))
        } else {
            // A successful login never loses its name.
            (kind != Kind::Login).then(|| (kind, Source::default()))
        }
    }
}

impl Kind {
    fn reason(self) -> &'static str {
        match self {
            Self::Refusal => "refusals",
            Self::FailedLogin => "failed logins",
            Self::Login => "logins",
        }
    }
}
