//! Decides whether a reader's logical type gives a writer's numbers and bytes another meaning.
//!
//! A record doesn't contain its scale or its unit, and a reader applies its own. So with a scale of
//! 4 instead of 2, it reads 12.50 as 0.1250.

use std::fmt;

use super::logical::{LogicalType, decimal_digits};
use super::schema::{AvroType, Kind};

/// Returns why the reader would misread or refuse values of a type that it matches, if it would.
pub(super) fn find_misreading(reader: &AvroType, writer: &AvroType) -> Option<String> {
    use Meaning::{BigDecimal, Decimal, UuidText};

    let (read, written) = (Meaning::of(reader), Meaning::of(writer));
    let is_preserved = match (read, written) {
        (Some(Decimal { precision, scale }), Some(Decimal { precision: used, scale: written })) => {
            precision >= used && scale == written
        }
        (Some(read), Some(written)) => read == written,
        // These don't accept every string or all bytes. The others only give a unit to a number.
        (Some(read), None) => !matches!(read, Decimal { .. } | BigDecimal | UuidText),
        // The promotion of bytes to a string is meant for text.
        (None, Some(Decimal { .. } | BigDecimal)) => !matches!(reader.kind, Kind::String),
        (None, _) => true,
    };
    if is_preserved {
        return None;
    }

    let describe = |meaning: Option<Meaning>, plain: &AvroType| {
        meaning.map_or_else(|| plain.describe(), |meaning| meaning.to_string())
    };
    let (read, written) = (describe(read, reader), describe(written, writer));
    Some(format!("the reader's {read} would misread or refuse values of the writer's {written}"))
}

/// What the values of a primitive or fixed type stand for.
#[derive(Clone, Copy, PartialEq)]
enum Meaning {
    Decimal {
        precision: usize,
        scale: usize,
    },
    BigDecimal,
    UuidText,
    UuidBytes,
    /// A date, a time or a duration, by the name of its logical type, which has the unit.
    Temporal(&'static str),
}

/// Debezium's temporal types, each with its unit in the words of Avro's logical types. Debezium
/// names them in `connect.name`, and sets no logical type.
const DEBEZIUM_TYPES: [(&str, &str); 9] = [
    ("Date", "date"),
    ("Time", "time-millis"),
    ("MicroTime", "time-micros"),
    ("NanoTime", "time-nanos"),
    ("Timestamp", "timestamp-millis"),
    ("MicroTimestamp", "timestamp-micros"),
    ("NanoTimestamp", "timestamp-nanos"),
    ("MicroDuration", "duration-micros"),
    ("NanoDuration", "duration-nanos"),
];

impl Meaning {
    fn of(avro_type: &AvroType) -> Option<Self> {
        let attributes = &avro_type.attributes;
        match (attributes.get_text("logicalType"), &avro_type.kind) {
            (Some("decimal"), Kind::Bytes | Kind::Fixed { .. }) => {
                let (precision, scale) = decimal_digits(attributes)?;
                Some(Self::Decimal { precision, scale })
            }
            (Some("big-decimal"), Kind::Bytes) => Some(Self::BigDecimal),
            (Some("uuid"), Kind::String) => Some(Self::UuidText),
            (Some("duration"), Kind::Fixed { size: 12 }) => Some(Self::Temporal("duration")),
            (None, Kind::Int | Kind::Long) => {
                let name =
                    attributes.get_text("connect.name")?.strip_prefix("io.debezium.time.")?;
                let known = DEBEZIUM_TYPES.iter().find(|(known, _)| *known == name);
                known.map(|&(_, unit)| Self::Temporal(unit))
            }
            _ => avro_type.logical_type.map(Self::from),
        }
    }
}

impl From<LogicalType> for Meaning {
    fn from(logical_type: LogicalType) -> Self {
        Self::Temporal(match logical_type {
            LogicalType::Decimal { precision, scale } => return Self::Decimal { precision, scale },
            LogicalType::Uuid => return Self::UuidBytes,
            LogicalType::Date => "date",
            LogicalType::Time { digits: 3 } => "time-millis",
            LogicalType::Time { .. } => "time-micros",
            LogicalType::Timestamp { digits: 3 } => "timestamp-millis",
            LogicalType::Timestamp { digits: 6 } => "timestamp-micros",
            LogicalType::Timestamp { .. } => "timestamp-nanos",
            LogicalType::LocalTimestamp { digits: 3 } => "local-timestamp-millis",
            LogicalType::LocalTimestamp { digits: 6 } => "local-timestamp-micros",
            LogicalType::LocalTimestamp { .. } => "local-timestamp-nanos",
        })
    }
}

impl fmt::Display for Meaning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            Self::BigDecimal => f.write_str("big-decimal"),
            Self::UuidText | Self::UuidBytes => f.write_str("uuid"),
            Self::Temporal(name) => f.write_str(name),
        }
    }
}
