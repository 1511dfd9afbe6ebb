//! Times and sizes as people write them: `7d`, `10GiB`.

use std::fmt;

/// What a number is counted in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    Bytes,
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
}

/// In bytes. Short forms such as `G` are left out: some programs take them for 1000 MB, others for
/// 1024.
const SIZES: &[(&str, i64)] = &[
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

/// In milliseconds, and in words.
const TIMES: &[(&str, i64, &str)] = &[
    ("ms", 1, "millisecond"),
    ("s", 1000, "second"),
    ("min", 60_000, "minute"),
    ("m", 60_000, "minute"),
    ("h", 3_600_000, "hour"),
    ("d", 86_400_000, "day"),
    ("w", 604_800_000, "week"),
];

/// The two readings of a text such as `6M`. It is shown as the end of a sentence about that text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ambiguity {
    /// In words, such as `6 minutes`.
    readings: [String; 2],
    /// How to write each reading, such as `6min`.
    spellings: [String; 2],
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other] = &self.readings;
        let [first, second] = &self.spellings;
        write!(f, "can mean {one} or {other}: write {first} or {second}")
    }
}

impl Unit {
    /// What the value of a setting is counted in, by the end of its name: `retention.ms`,
    /// `log.journal_file_bytes`.
    pub fn of_setting(name: &str) -> Option<Self> {
        let name = name.strip_suffix("_per_second").unwrap_or(name);
        let last = name.rsplit(['.', '_']).next()?;
        Some(match last {
            "bytes" => Self::Bytes,
            "ms" => Self::Milliseconds,
            "seconds" => Self::Seconds,
            "minutes" => Self::Minutes,
            "hours" => Self::Hours,
            _ => return None,
        })
    }

    /// A number with a unit, such as `7d`, in this unit. None if it has none, if that is another kind of
    /// unit, or if no whole number of this unit is as much. Case is ignored, so `6M` is six minutes: ask
    /// [`Unit::ambiguity`] first where a person can still be asked.
    pub fn convert(self, text: &str) -> Option<i64> {
        let (count, suffix) = split(text)?;
        let (each, own) = match self {
            Self::Bytes => (size(suffix)?, 1),
            Self::Milliseconds => (time(suffix)?.0, 1),
            Self::Seconds => (time(suffix)?.0, 1000),
            Self::Minutes => (time(suffix)?.0, 60_000),
            Self::Hours => (time(suffix)?.0, 3_600_000),
        };
        let all = count.checked_mul(each)?;
        (all % own == 0).then_some(all / own)
    }

    /// What [`Unit::convert`] makes of a text, in words: `6 minutes`, `1024 bytes`.
    pub fn reading(self, text: &str) -> Option<String> {
        let number = self.convert(text)?;
        let (count, suffix) = split(text)?;
        Some(match self {
            Self::Bytes => counted(number, "byte"),
            _ => counted(count, time(suffix)?.1),
        })
    }

    /// Both readings, if people mean different things by this text: minutes or months by `6M`, bytes or bits by
    /// `10Gb`, powers of 1000 or of 1024 by `10G`.
    pub fn ambiguity(self, text: &str) -> Option<Ambiguity> {
        let (count, suffix) = split(text)?;
        if self != Self::Bytes {
            return (suffix == "M").then(|| Ambiguity {
                readings: [counted(count, "minute"), counted(count, "month")],
                spellings: [
                    format!("{count}min"),
                    format!("{}d", count.saturating_mul(30)),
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

    /// How it may be written beside a bare number.
    pub fn example(self) -> &'static str {
        match self {
            Self::Bytes => "a size such as 10GiB",
            Self::Milliseconds | Self::Minutes | Self::Hours => "a time such as 7d",
            Self::Seconds => "a time such as 2m",
        }
    }
}

/// The number, and the unit behind it as it is written.
fn split(text: &str) -> Option<(i64, &str)> {
    let text = text.trim();
    let (count, suffix) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    Some((count.parse().ok()?, suffix.trim_start()))
}

fn size(suffix: &str) -> Option<i64> {
    let mut sizes = SIZES.iter();
    let (_, bytes) = sizes.find(|(name, _)| name.eq_ignore_ascii_case(suffix))?;
    Some(*bytes)
}

fn time(suffix: &str) -> Option<(i64, &'static str)> {
    let mut times = TIMES.iter();
    let (_, millis, word) = times.find(|(name, ..)| name.eq_ignore_ascii_case(suffix))?;
    Some((*millis, word))
}

fn counted(count: i64, word: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {word}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_says_what_its_value_is_counted_in() {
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
            let found = unit.ambiguity(text).map(|both| both.to_string());
            assert_eq!(found.unwrap_or_default(), expected, "{text}");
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
    fn what_is_understood_is_said_in_words() {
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
        // Bare numbers are read by whoever knows their bounds.
        for other in ["7", "", "d", "-1d", "1.5h", "10G", "7 days"] {
            check(Unit::Milliseconds, other, None);
            check(Unit::Bytes, other, None);
        }
    }
}
