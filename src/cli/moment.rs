//! Points in time on the command line: what follows the `@` of a place.

use std::ops::RangeInclusive;

use corelog_base::{TimestampMs, Unit};

use super::quantity::with_unit;

const DAY_MS: i64 = 86_400_000;
/// The start of the year 10000. A later time is microseconds or nanoseconds by mistake.
const TIME_MS_MAX: i64 = 253_402_300_800_000;
/// A number with more digits is milliseconds: as seconds, it would be after the year 2286.
const SECONDS_DIGITS_MAX: usize = 10;

/// `now`, a time ago such as `-90m`, seconds or milliseconds since 1970, a date, or a date with a time of day. The
/// last two are in UTC unless a zone follows.
pub(crate) fn parse_time(text: &str, now: TimestampMs) -> Result<TimestampMs, String> {
    let text = text.trim();
    let wrong = || {
        format!(
            "'{text}' is not a time: give 2026-01-31, 2026-01-31T12:00:00 (UTC), \
             2026-01-31T12:00:00+01:00, seconds or milliseconds since 1970, or a time ago such as -90m"
        )
    };
    if text.eq_ignore_ascii_case("now") {
        return Ok(now);
    }
    if let Some(ago) = text.strip_prefix('-') {
        if is_number(ago) {
            return Err(format!(
                "{text} can mean {ago} seconds or {ago} milliseconds ago: write {text}s or {text}ms"
            ));
        }
        let millis = with_unit(Unit::Milliseconds, ago)?.ok_or_else(wrong)?;
        return Ok(TimestampMs(now.0.saturating_sub(millis)));
    }
    if is_number(text) {
        return since_1970(text).map(TimestampMs);
    }
    if let Some(both) = day_and_month(text) {
        return Err(both);
    }
    let (date, clock) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (year, month, day) = date_parts(date).ok_or_else(wrong)?;
    let clock_ms = clock_ms(clock).ok_or_else(wrong)?;
    let days = days(year, month, day).ok_or_else(|| format!("the calendar has no day {date}"))?;
    Ok(TimestampMs(days * DAY_MS + clock_ms))
}

/// As [`parse_time`] reads it: `2026-01-31T12:00:00Z`, with milliseconds only if there are some.
pub(crate) fn show_time(time: TimestampMs) -> String {
    let (year, month, day) = date(time.0.div_euclid(DAY_MS));
    let ms = time.0.rem_euclid(DAY_MS);
    let hour = ms / 3_600_000;
    let minute = ms / 60_000 % 60;
    let second = ms / 1000 % 60;
    let fraction = match ms % 1000 {
        0 => String::new(),
        ms => format!(".{ms:03}"),
    };
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
}

/// Digits, and nothing else: no sign.
pub(crate) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn since_1970(digits: &str) -> Result<i64, String> {
    let number = digits.parse::<i64>().unwrap_or(i64::MAX);
    let (millis, unit) = match digits.len() {
        0..=SECONDS_DIGITS_MAX => (number * 1000, "seconds"),
        _ => (number, "milliseconds"),
    };
    if let Some(date) = compact_date(digits) {
        let date = show_time(date);
        let number = show_time(TimestampMs(millis));
        return Err(format!(
            "{digits} can mean a date or {unit} since 1970: write @{date} or @{number}"
        ));
    }
    if millis < TIME_MS_MAX {
        Ok(millis)
    } else {
        Err(format!(
            "{digits} milliseconds since 1970 are after the year 9999: give seconds or \
             milliseconds, not microseconds or nanoseconds"
        ))
    }
}

/// The date that digits such as `20261226` spell. Ten and thirteen digits are never one: `date +%s` and record
/// timestamps have as many.
fn compact_date(digits: &str) -> Option<TimestampMs> {
    if ![4, 6, 8, 12, 14].contains(&digits.len()) {
        return None;
    }
    let part = |at: usize, missing: i64, range| match digits.get(at..at + 2) {
        Some(two) => field(two, 2, range),
        None => Some(missing),
    };
    let year = field(&digits[..4], 4, 1970..=2099)?;
    let days = days(year, part(4, 1, 1..=12)?, part(6, 1, 1..=31)?)?;
    let minutes = part(8, 0, 0..=23)? * 60 + part(10, 0, 0..=59)?;
    let seconds = minutes * 60 + part(12, 0, 0..=59)?;
    Some(TimestampMs(days * DAY_MS + seconds * 1000))
}

/// Refuses `01/02/2026` and `24.12.2026`, with each day that the text can mean.
fn day_and_month(text: &str) -> Option<String> {
    let date = text.split(['T', ' ']).next()?;
    let [one, other, year] = date.split(['/', '.', '-']).collect::<Vec<_>>()[..] else {
        return None;
    };
    let one = field(one, 2, 1..=31)?;
    let other = field(other, 2, 1..=31)?;
    let year = field(year, 4, 1970..=9999)?;
    let readings = [(other, one), (one, other)].into_iter();
    let readings = readings.filter(|(month, day)| days(year, *month, *day).is_some());
    let readings = readings.map(|(month, day)| format!("{year}-{month:02}-{day:02}"));
    let mut readings: Vec<String> = readings.collect();
    readings.dedup();
    match &readings[..] {
        [only] => Some(format!(
            "a date begins with its year: write {only} for {date}"
        )),
        [one, other] => Some(format!(
            "{date} can mean {one} or {other}: write one of these"
        )),
        _ => None,
    }
}

fn date_parts(date: &str) -> Option<(i64, i64, i64)> {
    let [year, month, day] = date.split('-').collect::<Vec<_>>()[..] else {
        return None;
    };
    let year = field(year, 4, 1000..=9999)?;
    Some((year, field(month, 2, 0..=99)?, field(day, 2, 0..=99)?))
}

/// `12:00`, `12:00:30.5` or `12:00:30+01:00` in milliseconds from midnight in UTC, which may be negative.
fn clock_ms(text: &str) -> Option<i64> {
    let zone_at = text.find(['Z', 'z', 'U', '+', '-']).unwrap_or(text.len());
    let (clock, zone) = text.split_at(zone_at);
    let (hour, minute, second) = match clock.trim().split(':').collect::<Vec<_>>()[..] {
        [hour, minute] => (hour, minute, "0"),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let (second, fraction) = second.split_once(['.', ',']).unwrap_or((second, "0"));
    if !is_number(fraction) {
        return None;
    }
    let millis: i64 = format!("{fraction:0<3.3}").parse().ok()?;
    let minutes = field(hour, 2, 0..=23)? * 60 + field(minute, 2, 0..=59)? - zone_minutes(zone)?;
    // 60 is a leap second.
    Some((minutes * 60 + field(second, 2, 0..=60)?) * 1000 + millis)
}

/// How far a zone such as `+01:00`, `-0530` or `+01` is ahead of UTC.
fn zone_minutes(zone: &str) -> Option<i64> {
    let (sign, rest) = match zone.split_at_checked(1) {
        _ if matches!(zone, "" | "Z" | "z" | "UTC") => return Some(0),
        Some(("+", rest)) => (1, rest),
        Some(("-", rest)) => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = match rest.split_at_checked(2)? {
        (hours, "") => (hours, "00"),
        (hours, minutes) => (hours, minutes.strip_prefix(':').unwrap_or(minutes)),
    };
    let minutes = field(minutes, 2, 0..=59).filter(|_| minutes.len() == 2)?;
    Some(sign * (field(hours, 2, 0..=14)? * 60 + minutes))
}

fn field(text: &str, digits_max: usize, range: RangeInclusive<i64>) -> Option<i64> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.filter(|_| is_number(text) && text.len() <= digits_max)
}

/// Days from 1970-01-01 in the Gregorian calendar; None for a day that it doesn't have. Years begin in March
/// here, so that a leap day comes last.
fn days(year: i64, month: i64, day: i64) -> Option<i64> {
    let from_march = if month <= 2 { year - 1 } else { year };
    let era = from_march.div_euclid(400);
    let of_era = from_march.rem_euclid(400);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468;
    (date(days) == (year, month, day)).then_some(days)
}

/// The reverse of [`days`].
fn date(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let of_era = days.rem_euclid(146_097);
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let month = (from_march + 2) % 12 + 1;
    (era * 400 + year + i64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimestampMs = TimestampMs(1_000_000_000);

    #[test]
    fn times() {
        // By `date -u -d 2026-12-24T12:00:00 +%s`.
        let noon = 1_798_113_600_000;
        for (text, millis) in [
            ("0", 0),
            ("1700000000", 1_700_000_000_000),
            ("1700000000123", 1_700_000_000_123),
            ("2026122612", 2_026_122_612_000),
            ("now", NOW.0),
            ("-90m", NOW.0 - 5_400_000),
            ("-1h30m", NOW.0 - 5_400_000),
            ("-1w", NOW.0 - 604_800_000),
            ("1970-01-01", 0),
            ("2000-3-1", 951_868_800_000),
            ("2024-02-29T23:59:59.5Z", 1_709_251_199_500),
            ("2026-12-24T12:00", noon),
            ("2026-12-24 12:00:30 UTC", noon + 30_000),
            ("2026-12-24T12:00:00,123456789z", noon + 123),
            ("2026-12-24T13:00:00+01:00", noon),
            ("2026-12-24 13:00:00 +0100", noon),
            ("2026-12-24T06:30-05:30", noon),
            ("2026-12-25T00:00+12", noon),
        ] {
            let time = TimestampMs(millis);
            assert_eq!(parse_time(text, NOW), Ok(time), "{text}");
            assert_eq!(parse_time(&show_time(time), NOW), Ok(time), "{text}");
        }
    }

    #[test]
    fn a_refusal_has_each_reading() {
        for (text, says) in [
            ("-6M", "6 minutes or 6 months"),
            ("-90", "write -90s or -90ms"),
            ("20261226", "@2026-12-26T00:00:00Z or @1970-08-23T12:07:06Z"),
            ("2026", "@2026-01-01T00:00:00Z or @1970-01-01T00:33:46Z"),
            ("20261226120000", "@2026-12-26T12:00:00Z or"),
            ("1700000000123456", "not microseconds"),
            ("01/02/2026", "2026-02-01 or 2026-01-02"),
            ("24.12.2026", "write 2026-12-24"),
            ("2026-02-31", "no day 2026-02-31"),
            ("2100-02-29", "no day"),
            ("2024-13-01", "no day"),
            ("26-12-24", "not a time"),
            ("2026-12-24-1", "not a time"),
            ("2026-12-24T24:00", "not a time"),
            ("2026-12-24T1.5:00", "not a time"),
            ("2026-12-24T12:00 CET", "not a time"),
            ("2026-12-24T12:00+1ü", "not a time"),
            ("-5y", "not a time"),
            ("1h", "not a time"),
            ("", "not a time"),
        ] {
            let refused = parse_time(text, NOW).unwrap_err();
            assert!(refused.contains(says), "{text}: {refused}");
        }
    }
}
