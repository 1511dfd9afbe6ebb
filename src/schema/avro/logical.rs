//! The logical types that have a readable text: decimals, UUIDs, dates and times.

use apache_avro::{BigDecimal, Decimal, Uuid};
use serde_json::Value;
use time::{Date, Month, OffsetDateTime};

use super::schema::Kind;
use crate::ordered_json::{OrderedJson, OrderedObject};

/// The key of the object that holds a decimal or UUID as bytes. No type can have this name.
pub(super) const RAW_BYTES_KEY: &str = "$bytes";

/// The digits and the bytes of a decimal that has a text. The conversion takes quadratic time.
const DECIMAL_DIGITS_MAX: usize = 1000;
const DECIMAL_BYTES_MAX: usize = 512;

/// The significant digits that every double preserves.
const DOUBLE_DIGITS: usize = 15;

const SECONDS_PER_DAY: i64 = 86_400;

/// The meaning of a number or of bytes. `digits` is the number of decimal places of a second.
#[derive(Clone, Copy)]
pub(super) enum LogicalType {
    Decimal { precision: usize, scale: usize },
    Uuid,
    Date,
    Time { digits: u32 },
    Timestamp { digits: u32 },
    LocalTimestamp { digits: u32 },
}

impl LogicalType {
    /// Returns the logical type of a type. The specification says to ignore an invalid one.
    pub(super) fn of(kind: &Kind, attributes: &OrderedObject) -> Option<Self> {
        Some(match (attributes.get_text("logicalType")?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed { size: 1..=DECIMAL_BYTES_MAX }) => {
                let (precision, scale) = decimal_digits(attributes)?;
                if precision > DECIMAL_DIGITS_MAX {
                    return None;
                }
                Self::Decimal { precision, scale }
            }
            ("uuid", Kind::Fixed { size: 16 }) => Self::Uuid,
            ("date", Kind::Int) => Self::Date,
            ("time-millis", Kind::Int) => Self::Time { digits: 3 },
            ("time-micros", Kind::Long) => Self::Time { digits: 6 },
            ("timestamp-millis", Kind::Long) => Self::Timestamp { digits: 3 },
            ("timestamp-micros", Kind::Long) => Self::Timestamp { digits: 6 },
            ("timestamp-nanos", Kind::Long) => Self::Timestamp { digits: 9 },
            ("local-timestamp-millis", Kind::Long) => Self::LocalTimestamp { digits: 3 },
            ("local-timestamp-micros", Kind::Long) => Self::LocalTimestamp { digits: 6 },
            ("local-timestamp-nanos", Kind::Long) => Self::LocalTimestamp { digits: 9 },
            _ => return None,
        })
    }

    /// Returns what a value must look like, for an error.
    pub(super) fn describe(self) -> String {
        let example =
            |what| format!("a {what} like \"{}\"", self.format_integer(0).unwrap_or_default());
        match self {
            Self::Decimal { precision, scale } => format!(
                "a decimal in quotes, with up to {} digits before the point and {scale} after it",
                precision - scale
            ),
            Self::Uuid => "a UUID".to_owned(),
            Self::Date => example("date"),
            Self::Time { .. } => example("time"),
            Self::Timestamp { .. } | Self::LocalTimestamp { .. } => example("timestamp"),
        }
    }

    /// Returns whether a text is spelled as this type prints it.
    pub(super) fn is_exact(self, text: &str) -> bool {
        let printed = match self.parse_integer(text) {
            Some(number) => self.format_integer(number),
            None => {
                self.parse_bytes(&text.into(), None).and_then(|bytes| self.format_bytes(&bytes))
            }
        };
        printed.as_deref() == Some(text)
    }

    /// Returns the text of a date or time, unless it is outside a day or the years 0 to 9999.
    pub(super) fn format_integer(self, number: i64) -> Option<String> {
        match self {
            Self::Date => format_date(number),
            Self::Time { digits } => format_time(number, digits),
            Self::Timestamp { digits } => Some(format_timestamp(number, digits)? + "Z"),
            Self::LocalTimestamp { digits } => format_timestamp(number, digits),
            Self::Decimal { .. } | Self::Uuid => None,
        }
    }

    /// Returns the number for the text of a date or time. It never rounds.
    pub(super) fn parse_integer(self, text: &str) -> Option<i64> {
        match self {
            Self::Date => parse_date(text),
            Self::Time { digits } => parse_time(text, digits),
            Self::Timestamp { digits } => {
                let (local, offset_seconds) = split_offset(text)?;
                let offset = i128::from(offset_seconds * 10_i64.pow(digits));
                (parse_timestamp(local, digits)? - offset).try_into().ok()
            }
            Self::LocalTimestamp { digits } => parse_timestamp(text, digits)?.try_into().ok(),
            Self::Decimal { .. } | Self::Uuid => None,
        }
    }

    /// Returns the text of a decimal or UUID.
    pub(super) fn format_bytes(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal { scale, .. } if (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()) => {
                let unscaled = Decimal::new(bytes).ok()?.into();
                Some(BigDecimal::new(unscaled, scale.try_into().ok()?).to_plain_string())
            }
            Self::Uuid => Some(Uuid::from_slice(bytes).ok()?.to_string()),
            _ => None,
        }
    }

    /// Returns the bytes of a decimal or UUID. A decimal is padded to `size` bytes.
    pub(super) fn parse_bytes(self, value: &Value, size: Option<usize>) -> Option<Vec<u8>> {
        let Self::Decimal { precision, scale } = self else {
            return Some(Uuid::try_parse(value.as_str()?).ok()?.as_bytes().to_vec());
        };

        let text = decimal_text(value, scale)?;
        let (sign, unsigned) = text.strip_prefix('-').map_or(("", &*text), |rest| ("-", rest));
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        if !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
        if whole.len() > precision - scale || fraction.len() > scale {
            return None;
        }

        let unscaled: BigDecimal = format!("{sign}0{whole}{fraction:0<scale$}").parse().ok()?;
        let bytes = unscaled.into_bigint_and_scale().0.to_signed_bytes_be();
        let sign_byte = if *bytes.first()? < 0x80 { 0 } else { 0xff };
        let padding = vec![sign_byte; size.unwrap_or(0).saturating_sub(bytes.len())];
        Some([padding, bytes].concat())
    }
}

/// Returns the precision and the scale of a decimal, if they are valid.
pub(super) fn decimal_digits(attributes: &OrderedObject) -> Option<(usize, usize)> {
    let to_count = |json: &OrderedJson| usize::try_from(json.to_value().as_u64()?).ok();
    let precision = to_count(attributes.get("precision")?)?;
    let scale = attributes.get("scale").map_or(Some(0), to_count)?;
    (precision >= scale.max(1)).then_some((precision, scale))
}

/// Returns the digits of a string or number, unless the JSON parser may have changed one of the
/// number's first `scale` decimal places.
fn decimal_text(value: &Value, scale: usize) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => {
            let text = number.as_f64()?.to_string();
            let whole = text.trim_start_matches(['-', '0']).split('.').next()?;
            (whole.len() + scale <= DOUBLE_DIGITS).then_some(text)
        }
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn format_date(days: i64) -> Option<String> {
    let midnight = OffsetDateTime::from_unix_timestamp(days.checked_mul(SECONDS_PER_DAY)?).ok()?;
    let (year, month, day) = midnight.to_calendar_date();
    (0..=9999).contains(&year).then(|| format!("{year:04}-{:02}-{day:02}", u8::from(month)))
}

fn format_time(ticks: i64, digits: u32) -> Option<String> {
    let (seconds, fraction) = (ticks / 10_i64.pow(digits), ticks % 10_i64.pow(digits));
    if ticks < 0 || seconds >= SECONDS_PER_DAY {
        return None;
    }

    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let width = usize::try_from(digits).ok()?;
    Some(format!("{hour:02}:{minute:02}:{second:02}.{fraction:0width$}"))
}

fn format_timestamp(ticks: i64, digits: u32) -> Option<String> {
    let ticks_per_day = SECONDS_PER_DAY * 10_i64.pow(digits);
    let date = format_date(ticks.div_euclid(ticks_per_day))?;
    Some(format!("{date}T{}", format_time(ticks.rem_euclid(ticks_per_day), digits)?))
}

/// Returns the days since 1970.
fn parse_date(text: &str) -> Option<i64> {
    let [year, month, day] = parse_numbers(text, '-', [4, 2, 2])?;
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    Some(date.midnight().assume_utc().unix_timestamp() / SECONDS_PER_DAY)
}

/// Returns the ticks since midnight.
fn parse_time(text: &str, digits: u32) -> Option<i64> {
    let (clock, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let [hour, minute, second] = parse_numbers(clock, ':', [2, 2, 2])?;
    let width = usize::try_from(digits).ok()?;
    let significant = fraction.trim_end_matches('0');
    if hour > 23 || minute > 59 || second > 59 || !is_digits(fraction) || significant.len() > width
    {
        return None;
    }

    let ticks: i64 = format!("{significant:0<width$}").parse().ok()?;
    Some((hour * 3600 + minute * 60 + second) * 10_i64.pow(digits) + ticks)
}

/// Returns the ticks since 1970, for a text without an offset.
fn parse_timestamp(text: &str, digits: u32) -> Option<i128> {
    let (date, time) = text.split_once(['T', ' '])?;
    let midnight = i128::from(parse_date(date)? * SECONDS_PER_DAY) * 10_i128.pow(digits);
    Some(midnight + i128::from(parse_time(time, digits)?))
}

/// Splits `Z` or `+02:00` off a timestamp, and returns that offset in seconds.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix('Z') {
        return Some((local, 0));
    }

    let (local, offset) = text.rsplit_once(['+', '-'])?;
    let [hours @ 0..24, minutes @ 0..60] = parse_numbers(offset, ':', [2, 2])? else { return None };
    let sign = if text.contains('+') { 1 } else { -1 };
    Some((local, sign * (hours * 3600 + minutes * 60)))
}

/// Returns the numbers between separators, if each has its given number of digits.
fn parse_numbers<const N: usize>(
    text: &str,
    separator: char,
    widths: [usize; N],
) -> Option<[i64; N]> {
    let mut parts = text.splitn(N, separator);
    let mut numbers = [0; N];
    for (number, width) in numbers.iter_mut().zip(widths) {
        *number =
            parts.next().filter(|part| part.len() == width && is_digits(part))?.parse().ok()?;
    }
    Some(numbers)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
