//! Places in a partition, as rpk writes them: `start`, `end`, `N`, `+N`, `-N`, `@TIME`; and ranges between two.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use corelog_base::{Offset, TimestampMs};
use corelog_client::{Client, Isolation, OffsetAt, TopicPartition};

use super::common::Failure;
use super::moment::{is_number, parse_time, show_time};

pub(crate) const PLACE_HELP: &str = "\
Places: start or earliest, end or latest, an offset N, +N after the start, -N before the end, or
@TIME for the first record at or after a time.
Times: @2026-01-31 and @2026-01-31T12:00:00 (both in UTC), @2026-01-31T12:00:00+01:00, seconds or
milliseconds since 1970, @now, or a time ago such as @-90m, @-1h30m or @-1w.";

/// As an offset, a number with so many digits may as well be seconds since 1970.
const TIMESTAMP_DIGITS_MIN: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    Start,
    End,
    Offset(i64),
    AfterStart(i64),
    BeforeEnd(i64),
    Time(TimestampMs),
}

/// `FROM`, `FROM:TO` or `:TO`. The record at `to` is not in the range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Range {
    pub(crate) from: Place,
    pub(crate) to: Option<Place>,
}

/// A place in one partition.
pub(crate) struct Located {
    pub(crate) partition: TopicPartition,
    /// It may lie outside the log if it was given as a number.
    pub(crate) offset: Offset,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

/// A place, from the command line.
pub(crate) fn parse_place(text: &str) -> Result<Place, String> {
    place(text, now())
}

/// A range, from the command line.
pub(crate) fn parse_range(text: &str) -> Result<Range, String> {
    range(text.trim(), now())
}

/// An offset as a plain number.
pub(crate) fn parse_offset(text: &str) -> Result<i64, String> {
    let offset = text.parse().ok().filter(|_| is_number(text));
    offset.ok_or_else(|| "an offset is a whole number from 0 on".to_owned())
}

/// Of this machine's clock.
pub(crate) fn now() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = since.map_or(0, |time| time.as_millis());
    TimestampMs(i64::try_from(millis).unwrap_or(i64::MAX))
}

fn place(text: &str, now: TimestampMs) -> Result<Place, String> {
    let text = text.trim();
    let number = |digits: &str| {
        parse_offset(digits).map_err(|_| match parse_time(text, now) {
            Ok(_) => format!("a time begins with @: write @{text}"),
            Err(_) => "give it as start, end, N, +N, -N or @TIME".to_owned(),
        })
    };
    Ok(match text.to_ascii_lowercase().as_str() {
        "start" | "earliest" | "oldest" | "beginning" => Place::Start,
        "end" | "latest" | "newest" => Place::End,
        t if t.starts_with('+') => Place::AfterStart(number(&text[1..])?),
        t if t.starts_with('-') => Place::BeforeEnd(number(&text[1..])?),
        t if t.starts_with('@') => Place::Time(parse_time(&text[1..], now)?),
        _ => Place::Offset(number(text)?),
    })
}

/// A time of day has colons too. So a time takes all the text that it can, and the range is split after it.
fn range(text: &str, now: TimestampMs) -> Result<Range, String> {
    let mut wrong = match place(text, now) {
        Ok(from) => return Ok(Range { from, to: None }),
        Err(why) => why,
    };
    for (at, _) in text.rmatch_indices(':') {
        let first = &text[..at];
        let second = &text[at + 1..];
        let from = match first {
            "" => Ok(Place::Start),
            _ => place(first, now),
        };
        let to = place(second, now).or_else(|why| match from {
            // rpk writes one @ for both times.
            Ok(Place::Time(_)) => parse_time(second, now).map(Place::Time).or(Err(why)),
            _ => Err(why),
        });
        match (from, to) {
            (Ok(from), Ok(to)) => {
                check_readings(first, second, from)?;
                return forwards(from, to);
            }
            (Err(why), _) | (_, Err(why)) if second.starts_with('@') => return Err(why),
            (Ok(_), Err(why)) if !first.contains(['T', 't', ' ']) => wrong = why,
            (Err(why), Ok(_)) if !first.contains(['T', 't', ' ']) => wrong = why,
            _ => {}
        }
    }
    Err(wrong)
}

/// Refuses a number after a time, if it need not be an end offset.
fn check_readings(first: &str, second: &str, from: Place) -> Result<(), String> {
    let (Place::Time(time), true) = (from, is_number(second)) else {
        return Ok(());
    };
    let as_offset = format!("@{}:{second}", show_time(time));
    let is_bare = is_number(&first[1..]);
    let is_without_seconds = first.matches(':').count() == 1 && !first.ends_with(['Z', 'z']);
    let (other, spelling) = match second.len() {
        TIMESTAMP_DIGITS_MIN.. if is_bare => ("a time", format!("{first}:@{second}")),
        ..=2 if is_bare && first.len() <= 3 => (
            "the minutes of a time of day",
            format!("@YYYY-MM-DDT{}:{second}", &first[1..]),
        ),
        ..=2 if is_without_seconds => ("seconds", "seconds from 00 to 59".to_owned()),
        _ => return Ok(()),
    };
    Err(format!(
        "{second} can mean {other} or an end offset: write {spelling} or {as_offset}"
    ))
}

fn forwards(from: Place, to: Place) -> Result<Range, String> {
    let is_backwards = match (from, to) {
        (Place::Offset(from), Place::Offset(to))
        | (Place::AfterStart(from), Place::AfterStart(to))
        | (Place::BeforeEnd(to), Place::BeforeEnd(from)) => from > to,
        (Place::Time(from), Place::Time(to)) => from > to,
        _ => false,
    };
    if is_backwards {
        Err("the range ends before it begins: write FROM:TO".to_owned())
    } else {
        Ok(Range { from, to: Some(to) })
    }
}

impl Place {
    /// This place in each partition. The end is what a reader of this isolation can reach: it never gets past the
    /// first open transaction if it reads committed records only.
    pub(crate) async fn find(
        self,
        client: &Client,
        partitions: &[TopicPartition],
        isolation: Isolation,
    ) -> Result<Vec<Located>, Failure> {
        let ask = async |at: OffsetAt| {
            let items = partitions.iter().map(|p| (p.clone(), at)).collect();
            let mut found = BTreeMap::new();
            for (partition, result) in client.list_offsets(items, isolation).await {
                found.extend(result?.offset.map(|offset| (partition, offset)));
            }
            Ok::<_, Failure>(found)
        };
        let starts = ask(OffsetAt::Earliest).await?;
        let ends = ask(OffsetAt::Latest).await?;
        let times = match self {
            Self::Time(time) => ask(OffsetAt::Time(time)).await?,
            _ => BTreeMap::new(),
        };
        let locate = |partition: &TopicPartition| {
            let (Some(&start), Some(&end)) = (starts.get(partition), ends.get(partition)) else {
                return Err(Failure::refused(format!(
                    "the leader of {partition} doesn't tell its offsets"
                )));
            };
            let offset = match self {
                Self::Start => start,
                Self::End => end,
                Self::Offset(offset) => Offset(offset),
                Self::AfterStart(count) => Offset(start.0.saturating_add(count).min(end.0)),
                Self::BeforeEnd(count) => Offset(end.0.saturating_sub(count).max(start.0)),
                Self::Time(_) => times.get(partition).copied().unwrap_or(end),
            };
            Ok(Located {
                partition: partition.clone(),
                offset,
                start,
                end,
            })
        };
        partitions.iter().map(locate).collect()
    }
}

impl Located {
    /// A sentence, if the place is not in the log.
    pub(crate) fn outside(&self) -> Option<String> {
        let Self {
            partition,
            offset,
            start,
            end,
        } = self;
        (offset < start || offset > end).then(|| {
            format!(
                "offset {offset} is outside {partition}, which starts at {start} and ends at {end}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Place::{AfterStart, BeforeEnd, End, Offset, Start, Time};
    use super::*;

    /// 2026-12-24T12:00:00Z.
    const NOON: i64 = 1_798_113_600_000;

    #[test]
    fn ranges() {
        let at = |seconds: i64| Time(TimestampMs(NOON + seconds * 1000));
        for (text, from, to) in [
            ("start", Start, None),
            ("Earliest", Start, None),
            ("latest", End, None),
            ("17", Offset(17), None),
            ("+5", AfterStart(5), None),
            ("-5:-2", BeforeEnd(5), Some(BeforeEnd(2))),
            ("12:30", Offset(12), Some(Offset(30))),
            (":end", Start, Some(End)),
            ("@1798113600", at(0), None),
            ("@-1h:end", at(-3600), Some(End)),
            ("@-1h:-30m", at(-3600), Some(at(-1800))),
            ("@-1h:30", at(-3600), Some(Offset(30))),
            ("@2026-12-24T12:00:00", at(0), None),
            ("@2026-12-24T12:00:30", at(30), None),
            ("@2026-12-24T13:30:00+01:30", at(0), None),
            ("@2026-12-24T12:00:30:7", at(30), Some(Offset(7))),
            ("@2026-12-24T12:00Z:30", at(0), Some(Offset(30))),
            ("@2026-12-24T12:00:500", at(0), Some(Offset(500))),
            ("5:@2026-12-24T12:00:30", Offset(5), Some(at(30))),
            (
                "@2026-12-24T12:00:@2026-12-24T12:01:05",
                at(0),
                Some(at(65)),
            ),
            ("@2026-12-24:2026-12-25", at(-43_200), Some(at(43_200))),
            (":@now", Start, Some(at(0))),
        ] {
            let found = range(text, TimestampMs(NOON));
            assert_eq!(found, Ok(Range { from, to }), "{text}");
        }
    }

    #[test]
    fn a_refusal_names_the_part_that_is_wrong() {
        for (text, says) in [
            ("soon", "give it as start"),
            ("--1", "give it as start"),
            ("++1", "give it as start"),
            ("5:", "give it as start"),
            ("-1h", "write @-1h"),
            ("2026-12-24", "write @2026-12-24"),
            ("9:3", "ends before it begins"),
            ("@-1h:@-2h", "ends before it begins"),
            ("@12:30", "time of day or an end offset"),
            ("@2026-12-24T12:00:75", "seconds or an end offset"),
            ("@1700000000:1700000060", "@1700000000:@1700000060 or"),
            ("@20261226:end", "can mean a date or seconds"),
            ("@2026-02-31T12:00:00", "no day 2026-02-31"),
            ("@2026-02-01T12:00:@2026-02-31T12:00", "no day 2026-02-31"),
        ] {
            let refused = range(text, TimestampMs(NOON)).unwrap_err();
            assert!(refused.contains(says), "{text}: {refused}");
        }
    }
}
