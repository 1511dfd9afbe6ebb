//! JSON that keeps the order of its keys and the digits of its numbers, and is printed as Java's
//! Jackson prints it. Confluent's registry stores that spelling, and hashes it for a GUID.

use std::collections::HashMap;
use std::fmt::Write;

use serde_json::{Map, Value};

use crate::SchemaError;
use crate::json_text::parse_json;

/// A JSON value as it was written, without its spacing.
#[derive(Clone)]
pub(crate) enum OrderedJson {
    /// A null, a boolean or a string.
    Scalar(Value),
    Number(String),
    Array(Vec<Self>),
    Object(OrderedObject),
}

/// The members of an object. Each key occurs once.
#[derive(Clone, Default)]
pub(crate) struct OrderedObject(Vec<(String, OrderedJson)>);

/// The Java type as which a number with a point or an exponent is printed.
#[derive(Clone, Copy)]
pub(crate) enum FractionStyle {
    /// `1.50` becomes `1.5`, and `1e3` becomes `1000.0`.
    Double,
    /// `1.50` stays, and `1e3` becomes `1E+3`.
    BigDecimal,
}

impl OrderedJson {
    /// Parses JSON of at most 127 levels. A repeated key has its first place and its last value.
    /// `what` names the text in the error.
    pub(crate) fn parse(text: &str, what: &str) -> Result<Self, SchemaError> {
        parse_json(text.as_bytes(), what)?;
        let json = ValidJsonReader { rest: text }.read_value();
        json.ok_or_else(|| SchemaError(format!("{what} can't be read as JSON")))
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Scalar(value) => value.as_str(),
            _ => None,
        }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Scalar(value) => value.clone(),
            Self::Number(text) => text.parse().map_or(Value::Null, Value::Number),
            Self::Array(items) => items.iter().map(Self::to_value).collect(),
            Self::Object(object) => object.to_map().into(),
        }
    }

    /// Returns the text, without spaces.
    pub(crate) fn print(&self, style: FractionStyle) -> String {
        let mut output = String::new();
        self.push_to(&mut output, style);
        output
    }

    fn push_to(&self, output: &mut String, style: FractionStyle) {
        match self {
            Self::Scalar(Value::String(text)) => push_string(output, text),
            Self::Scalar(value) => _ = write!(output, "{value}"),
            Self::Number(text) => {
                output.push_str(respell_number(text, style).as_deref().unwrap_or(text));
            }
            Self::Array(items) => {
                output.push('[');
                for (index, item) in items.iter().enumerate() {
                    output.extend((index > 0).then_some(','));
                    item.push_to(output, style);
                }
                output.push(']');
            }
            Self::Object(object) => {
                output.push('{');
                for (index, (key, value)) in object.0.iter().enumerate() {
                    output.extend((index > 0).then_some(','));
                    push_string(output, key);
                    output.push(':');
                    value.push_to(output, style);
                }
                output.push('}');
            }
        }
    }
}

impl From<&str> for OrderedJson {
    fn from(text: &str) -> Self {
        Self::Scalar(text.into())
    }
}

impl FromIterator<Self> for OrderedJson {
    fn from_iter<I: IntoIterator<Item = Self>>(items: I) -> Self {
        Self::Array(Vec::from_iter(items))
    }
}

impl OrderedObject {
    pub(crate) fn get(&self, key: &str) -> Option<&OrderedJson> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, value)| value)
    }

    /// Returns the value of a key, if that is a string.
    pub(crate) fn get_text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a member whose key is new.
    pub(crate) fn push(&mut self, key: &str, value: impl Into<OrderedJson>) {
        self.0.push((key.to_owned(), value.into()));
    }

    /// Appends members whose keys are new.
    pub(crate) fn push_all(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    /// Returns the members that have none of these keys.
    pub(crate) fn without(&self, keys: &[&str]) -> Self {
        Self(self.0.iter().filter(|(key, _)| !keys.contains(&key.as_str())).cloned().collect())
    }

    pub(crate) fn to_map(&self) -> Map<String, Value> {
        self.0.iter().map(|(key, value)| (key.clone(), value.to_value())).collect()
    }
}

/// Returns the length of the string literal with which `text` begins, or of all of `text` if the
/// literal has no end.
pub(crate) fn string_literal_bytes(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return position + 1;
        }
        is_escaped = !is_escaped && byte == b'\\';
    }
    text.len()
}

/// The reader of a text whose syntax and depth are checked already. `serde_json` would lose the
/// digits of its numbers.
struct ValidJsonReader<'a> {
    rest: &'a str,
}

impl ValidJsonReader<'_> {
    fn read_value(&mut self) -> Option<OrderedJson> {
        if self.take('[') {
            let mut items = Vec::new();
            while !self.take(']') {
                items.push(self.read_value()?);
            }
            return Some(OrderedJson::Array(items));
        }
        if self.take('{') {
            return self.read_members().map(OrderedJson::Object);
        }

        let token_bytes = if self.rest.starts_with('"') {
            string_literal_bytes(self.rest)
        } else {
            let is_end = |next| is_separator(next) || matches!(next, ']' | '}');
            self.rest.find(is_end).unwrap_or(self.rest.len())
        };
        let (token, rest) = self.rest.split_at(token_bytes);
        self.rest = rest;

        Some(match serde_json::from_str::<Value>(token).ok()? {
            Value::Number(_) => OrderedJson::Number(token.to_owned()),
            scalar => OrderedJson::Scalar(scalar),
        })
    }

    fn read_members(&mut self) -> Option<OrderedObject> {
        let mut members: Vec<(String, OrderedJson)> = Vec::new();
        let mut index_by_key = HashMap::new();
        while !self.take('}') {
            let key = self.read_value()?.as_str()?.to_owned();
            let value = self.read_value()?;
            let index = *index_by_key.entry(key.clone()).or_insert(members.len());
            match members.get_mut(index) {
                Some(member) => member.1 = value,
                None => members.push((key, value)),
            }
        }
        Some(OrderedObject(members))
    }

    /// Skips the separators, and then `bracket`. Returns whether that was there.
    fn take(&mut self, bracket: char) -> bool {
        self.rest = self.rest.trim_start_matches(is_separator);
        let Some(rest) = self.rest.strip_prefix(bracket) else { return false };
        self.rest = rest;
        true
    }
}

fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || matches!(character, ',' | ':')
}

fn push_string(output: &mut String, text: &str) {
    output.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => output.extend(['\\', character]),
            '\u{8}' => output.push_str("\\b"),
            '\t' => output.push_str("\\t"),
            '\n' => output.push_str("\\n"),
            '\u{c}' => output.push_str("\\f"),
            '\r' => output.push_str("\\r"),
            '\0'..='\u{1f}' => _ = write!(output, "\\u{:04X}", u32::from(character)),
            _ => output.push(character),
        }
    }
    output.push('"');
}

/// Returns Java's spelling of a number, or `None` if the number stays as it is.
fn respell_number(text: &str, style: FractionStyle) -> Option<String> {
    match style {
        _ if !text.contains(['.', 'e', 'E']) => (text == "-0").then(|| "0".to_owned()),
        FractionStyle::Double => spell_double(text.parse().ok()?),
        FractionStyle::BigDecimal => spell_big_decimal(text),
    }
}

/// Follows the specification of `Double.toString`.
fn spell_double(number: f64) -> Option<String> {
    let with_point =
        |digits: &str| format!("{digits}{}", if digits.contains('.') { "" } else { ".0" });
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return Some(with_point(&number.to_string()));
    }

    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(format!("{}E{exponent}", with_point(digits)))
}

/// Follows the specification of `BigDecimal.toString`.
fn spell_big_decimal(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all_digits = format!("{whole}{fraction}");
    let (sign, digits) = match all_digits.trim_start_matches(['-', '0']) {
        "" => ("", "0"),
        digits => (if whole.starts_with('-') { "-" } else { "" }, digits),
    };

    let scale = i64::try_from(fraction.len()).ok()? - i64::from(exponent.parse::<i32>().ok()?);
    let first_digit_exponent = i64::try_from(digits.len()).ok()? - 1 - scale;
    let with_point = |(whole, fraction): (&str, &str)| {
        format!("{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." })
    };
    if scale < 0 || first_digit_exponent < -6 {
        return Some(format!("{}E{first_digit_exponent:+}", with_point(digits.split_at(1))));
    }

    let scale = usize::try_from(scale).ok()?;
    let padded = "0".repeat((scale + 1).saturating_sub(digits.len())) + digits;
    Some(with_point(padded.split_at(padded.len() - scale)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn print(text: &str, style: FractionStyle) -> String {
        OrderedJson::parse(text, "the text").unwrap().print(style)
    }

    #[test]
    fn numbers_get_the_spellings_of_java() {
        for (written, double, big_decimal) in [
            ("-0", "0", "0"),
            ("18446744073709551616", "18446744073709551616", "18446744073709551616"),
            ("1.50", "1.5", "1.50"),
            ("-0.0", "-0.0", "0.0"),
            ("1e0", "1.0", "1"),
            ("1e3", "1000.0", "1E+3"),
            ("-12.5E+6", "-1.25E7", "-1.25E+7"),
            ("10000000.0", "1.0E7", "10000000.0"),
            ("0.001", "0.001", "0.001"),
            ("1e-06", "1.0E-6", "0.000001"),
            ("0.00000012", "1.2E-7", "1.2E-7"),
        ] {
            assert_eq!(print(written, FractionStyle::Double), double);
            assert_eq!(print(written, FractionStyle::BigDecimal), big_decimal);
        }
    }

    #[test]
    fn keys_keep_their_order_and_strings_get_few_escapes() {
        let written =
            r#" { "z": 1, "a": [ {}, [], null, true ], "z": "\u00e9\/\u001f\u0008\\\"]" } "#;
        let expected = r#"{"z":"é/\u001F\b\\\"]","a":[{},[],null,true]}"#;
        assert_eq!(print(written, FractionStyle::Double), expected);
    }
}
