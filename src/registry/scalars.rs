//! Reads JSON's scalars as Confluent does: a number may have quotes, and a string may lack them.

use std::cmp::Ordering;
use std::str::FromStr;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A string that may be given as a number or a flag. It has Java's order, on which GUIDs depend.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Text(pub(crate) String);

/// A number or a flag that may be given as a string.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Parsed<T>(pub(crate) T);

impl Text {
    /// Returns the text of a string, a number or a flag.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::String(text) => Some(Self(text.clone())),
            Value::Number(_) | Value::Bool(_) => Some(Self(value.to_string())),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.encode_utf16().cmp(other.0.encode_utf16())
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Self::from_value(&Value::deserialize(deserializer)?);
        text.ok_or_else(|| D::Error::custom("expected a string, and not null, a list or an object"))
    }
}

impl<'de, T: FromStr> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Text(text) = Text::deserialize(deserializer)?;
        let unexpected = |_| D::Error::custom(format!("unexpected value {text:?}"));
        text.parse().map(Self).map_err(unexpected)
    }
}

/// Reads JSON's null as the default value, because many clients send it for an absent field.
pub(crate) fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
