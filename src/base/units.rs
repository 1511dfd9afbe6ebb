//! Parsing of durations and sizes with a unit suffix, such as `7d` and `10GiB`.

use std::fmt;

/// The unit of a numeric setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit/*>SettingUnit*/ {
    Bytes,
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
}

/// The size suffixes, each with its number of bytes. Short forms such as `G` are omitted, because
/// some programs read them as powers of 1000 and others as powers of 1024.
const SIZES/*>SIZE_SUFFIXES*/: &[(&str, i64)] = &[
    ("b", 1),
    ("kb", 1000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
];

/// The duration suffixes, each with its number of milliseconds and its English name.
const TIMES/*>TIME_SUFFIXES*/: &[(&str, i64, &str)] = &[
    ("ms", 1, "millisecond"),
    ("s", 1000, "second"),
    ("min", 60_000, "minute"),
    ("m", 60_000, "minute"),
    ("h", 3_600_000, "hour"),
    ("d", 86_400_000, "day"),
    ("w", 604_800_000, "week"),
];

/// The length of a month in the spelling that is suggested for `6M`.
const DAYS_PER_MONTH: i64 = 30;

/// The two possible meanings of a value such as `6M`. It displays as the end of a sentence about
/// that value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ambiguity/*>UnitAmbiguity*/ {
    /// Each meaning in words, such as `6 minutes`.
    readings/*>meanings*/: [String; 2],
    /// An unambiguous spelling of each meaning, such as `6min`.
    spellings: [String; 2],
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [meaning, alternative] = &self.readings;
        let [first, second] = &self.spellings;
        write!(f, "can mean {meaning} or {alternative}: write {first} or {second}")
    }
}

impl Unit {
    /// Derives a setting's unit from the end of its name, as in `retention.ms` or
    /// `log.journal_file_bytes`.
    pub fn of_setting/*>from_setting_name*/(name: &str) -> Option<Self> {
        let name = name.strip_suffix("_per_second").unwrap_or(name);
        let last_word = name.rsplit(['.', '_']).next()?;
        Some(match last_word {
            "bytes" => Self::Bytes,
            "ms" => Self::Milliseconds,
            "seconds" => Self::Seconds,
            "minutes" => Self::Minutes,
            "hours" => Self::Hours,
            _ => return None,
        })
    }

    /// Parses a number with a suffix, such as `7d`, and converts it to this unit.
    ///
    /// Returns `None` if the suffix is missing or of the wrong kind, or if the result is not a
    /// whole number. Case is ignored, so `6M` is six minutes. Call [`Unit::ambiguity`] first where
    /// the user can still correct the input.
    pub fn convert/*>parse_value*/(self, text: &str) -> Option<i64> {
        let (count, suffix) = split(text)?;
        let (suffix_scale, unit_scale) = match self {
            Self::Bytes => (size(suffix)?, 1),
            Self::Milliseconds => (time(suffix)?.0, 1),
            Self::Seconds => (time(suffix)?.0, 1000),
            Self::Minutes => (time(suffix)?.0, 60_000),
            Self::Hours => (time(suffix)?.0, 3_600_000),
        };
        let total = count.checked_mul(suffix_scale)?;
        (total % unit_scale == 0).then_some(total / unit_scale)
    }

    /// Returns in words how [`Unit::convert`] interprets `text`: `6 minutes`, `1024 bytes`.
    pub fn reading/*>describe_value*/(self, text: &str) -> Option<String> {
        let number = self.convert(text)?;
        let (count, suffix) = split(text)?;
        Some(match self {
            Self::Bytes => counted(number, "byte"),
            _ => counted(count, time(suffix)?.1),
        })
    }

    /// Returns both meanings of `text` if it is ambiguous: minutes or months for `6M`, bytes or
    /// bits for `10Gb`, powers of 1000 or of 1024 for `10G`.
    pub fn ambiguity(self, text: &str) -> Option<Ambiguity> {
        let (count, suffix) = split(text)?;
        if self != Self::Bytes {
            return (suffix == "M").then(|| Ambiguity {
                readings: [counted(count, "minute"), counted(count, "month")],
                spellings: [
                    format!("{count}min"),
                    format!("{}d", count.saturating_mul(DAYS_PER_MONTH)),
                ],
            });
        }
        let bytes = |suffix: &str| count.checked_mul(size(suffix)?);
        if let Some(prefix) = suffix.strip_suffix('b')
            && prefix.starts_with(|c: char| c.is_ascii_uppercase())
        {
            let bytes = bytes(suffix)?;
            return Some(Ambiguity {
                readings: [counted(bytes, "byte"), counted(bytes, "bit")],
                spellings: [format!("{count}{prefix}B"), (bytes / 8).to_string()],
            });
        }
        let prefix = suffix.to_ascii_uppercase();
        let decimal = format!("{prefix}B");
        let binary = format!("{prefix}iB");
        Some(Ambiguity {
            readings: [bytes(&decimal)?, bytes(&binary)?].map(|bytes| counted(bytes, "byte")),
            spellings: [format!("{count}{decimal}"), format!("{count}{binary}")],
        })
    }

    /// Returns a phrase for error messages that shows a value with a suffix.
    pub fn example(self) -> &'static str {
        match self {
            Self::Bytes => "a size such as 10GiB",
            Self::Milliseconds | Self::Minutes | Self::Hours => "a time such as 7d",
            Self::Seconds => "a time such as 2m",
        }
    }
}

/// Splits a value such as `7d` into its number and its suffix. Returns `None` if either is missing.
fn split/*>split_suffix*/(text: &str) -> Option<(i64, &str)> {
    let text = text.trim();
    let (count, suffix) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    Some((count.parse().ok()?, suffix.trim_start()))
}

/// Returns the number of bytes that a suffix such as `MiB` stands for.
fn size/*>size_suffix_bytes*/(suffix: &str) -> Option<i64> {
    let mut sizes = SIZES.iter();
    let (_, bytes) = sizes.find(|(name, _)| name.eq_ignore_ascii_case(suffix))?;
    Some(*bytes)
}

/// Returns the milliseconds that a suffix such as `h` stands for, and its English name.
fn time/*>find_time_suffix*/(suffix: &str) -> Option<(i64, &'static str)> {
    let mut times = TIMES.iter();
    let (_, millis, word) = times.find(|(name, ..)| name.eq_ignore_ascii_case(suffix))?;
    Some((*millis, word))
}

/// Formats a count with its noun: `1 day`, `2 days`.
fn counted/*>format_count*/(count: i64, word: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {word}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_setting_determines_its_unit() {
        let check = |name, unit| assert_eq!(Unit::of_setting(name), unit, "{name}");
        check("retention.ms", Some(Unit::Milliseconds));
        check("log.retention.hours", Some(Unit::Hours));
        check("max.message.bytes", Some(Unit::Bytes));
        check("kafka.request_wait_seconds", Some(Unit::Seconds));
        check("log.scrub_bytes_per_second", Some(Unit::Bytes));
        check("num.partitions", None);
        check("cleanup.policy", None);
    }

    #[test]
    fn both_readings_are_named() {
        let check = |unit: Unit, text, expected: &str| {
            let message = unit.ambiguity(text).map(|both| both.to_string());
            assert_eq!(message.unwrap_or_default(), expected, "{text}");
        };
        let months = "can mean 6 minutes or 6 months: write 6min or 180d";
        check(Unit::Milliseconds, "6M", months);
        check(Unit::Hours, " 6 M", months);
        let bits = "can mean 8000000 bytes or 8000000 bits: write 8MB or 1000000";
        check(Unit::Bytes, "8Mb", bits);
        let bits = "can mean 1024 bytes or 1024 bits: write 1KiB or 128";
        check(Unit::Bytes, "1Kib", bits);
        let powers = "can mean 6000000 bytes or 6291456 bytes: write 6MB or 6MiB";
        check(Unit::Bytes, "6M", powers);
        check(Unit::Bytes, "6m", powers);
        for clear in ["6", "6m", "6MIN", "6MS", "6D", "M", "6G", ""] {
            check(Unit::Milliseconds, clear, "");
        }
        for clear in ["6", "6b", "6B", "6mb", "6MB", "6MiB", "6d", "6Xb", "6Mi"] {
            check(Unit::Bytes, clear, "");
        }
    }

    #[test]
    fn a_parsed_value_is_described_in_words() {
        let check = |unit: Unit, text, words| assert_eq!(unit.reading(text).as_deref(), words);
        check(Unit::Milliseconds, "6M", Some("6 minutes"));
        check(Unit::Hours, "1w", Some("1 week"));
        check(Unit::Bytes, "1KiB", Some("1024 bytes"));
        check(Unit::Hours, "90m", None);
        check(Unit::Bytes, "7", None);
    }

    #[test]
    fn a_number_with_its_unit() {
        let check = |unit: Unit, text, value| assert_eq!(unit.convert(text), value, "{text}");
        check(Unit::Milliseconds, "7d", Some(604_800_000));
        check(Unit::Milliseconds, " 90 m ", Some(5_400_000));
        check(Unit::Hours, "7d", Some(168));
        check(Unit::Hours, "90m", None);
        check(Unit::Seconds, "1500ms", None);
        check(Unit::Bytes, "10GiB", Some(10 << 30));
        check(Unit::Bytes, "10 gb", Some(10_000_000_000));
        check(Unit::Bytes, "9000000000GiB", None);
        // Bare numbers are left to the caller, which has their bounds.
        for other in ["7", "", "d", "-1d", "1.5h", "10G", "7 days"] {
            check(Unit::Milliseconds, other, None);
            check(Unit::Bytes, other, None);
        }
    }
}
