//! A record as one line of JSON: `consume --format json` prints it, and `produce -f json` reads it.
//!
//! | field | |
//! |---|---|
//! | `topic`, `partition`, `offset` | where the record was read |
//! | `timestamp` | in milliseconds since 1970 |
//! | `key`, `value` | text, or null |
//! | `key_hex`, `value_hex` | replace `key` and `value` for bytes that are not UTF-8 |
//! | `key_json`, `value_json` | replace `key` and `value` for data that a schema has decoded |
//! | `key_schema_id`, `value_schema_id` | the id of that schema, if the registry has reported it |
//! | `key_message`, `value_message` | the Protobuf message, unless it is the schema's first |
//! | `headers` | an ordered list of objects with a key and a value as above; left out if empty |

use std::io::{self, BufRead};

use bytes::Bytes;
use corelog_base::{PartitionIndex, TimestampMs};
use corelog_client::ConsumedRecord;
use corelog_record::KeyOrValue;
use serde_json::{Deserializer, Map, Value, json};

use super::decoded::{DecodedFields, MessageNames};
use super::input_limit::read_bounded;

/// The example of copying a topic, in the help of `produce` and `consume`.
pub(crate) const COPY_HELP: &str = "\
Copy a topic with its partitions, keys, tombstones, headers, timestamps and binary data:
  corelog consume FROM -e --format json | corelog produce TO -f json -q";

type JsonObject = Map<String, Value>;

/// Formats a record as the line that `consume --format json` prints, without its end.
pub(crate) fn format_json_record(record: &ConsumedRecord, decoded: &DecodedFields) -> String {
    let mut object = record_to_json(record);
    for field in decoded {
        object.remove(field.part.name());
        object.remove(&format!("{}_hex", field.part.name()));
        object.extend(
            field.schema_id.map(|id| (format!("{}_schema_id", field.part.name()), id.into())),
        );
        if let Some(message) = &field.message {
            object.insert(format!("{}_message", field.part.name()), json!(message));
        }
    }

    // Insert decoded JSON as text. Parsing it would reorder its keys, and round long numbers.
    let mut line = Value::Object(object).to_string();
    for field in decoded {
        line.pop();
        line += &format!(r#","{}_json":{}}}"#, field.part.name(), field.json);
    }
    line
}

/// Converts a record into an object, with its key and value as they are stored.
fn record_to_json(record: &ConsumedRecord) -> JsonObject {
    let mut object = JsonObject::new();
    object.insert("topic".to_owned(), json!(record.partition.topic));
    object.insert("partition".to_owned(), json!(record.partition.partition.0));
    object.insert("offset".to_owned(), json!(record.offset.0));
    object.insert("timestamp".to_owned(), json!(record.timestamp.0));
    insert_bytes(&mut object, "key", record.key.as_ref());
    insert_bytes(&mut object, "value", record.value.as_ref());

    if !record.headers.is_empty() {
        let headers = record.headers.iter().map(|(key, value)| {
            let mut header = JsonObject::new();
            insert_bytes(&mut header, "key", Some(key));
            insert_bytes(&mut header, "value", value.as_ref());
            Value::Object(header)
        });
        object.insert("headers".to_owned(), headers.collect());
    }

    object
}

/// Whether this line looks like one that [`format_json_record`] has printed.
pub(crate) fn looks_like_consume_output(line: &[u8]) -> bool {
    let record = parse_record(line, 1, &KeyOrValue::BOTH);
    record.is_ok_and(|r| r.topic.is_some() && r.partition.is_some() && r.timestamp.is_some())
}

/// A record that was parsed from one line of JSON. Only the value is required.
#[derive(PartialEq, Eq, Default, Debug)]
pub(crate) struct JsonRecord {
    /// The line number in the input, from 1.
    pub(crate) line: u64,
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) timestamp: Option<TimestampMs>,
    pub(crate) key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Bytes, Option<Bytes>)>,
    pub(crate) messages: MessageNames,
}

/// Parses one JSON record per line, and counts the lines.
#[derive(Default)]
pub(crate) struct JsonRecordReader {
    line: u64,
    /// The parts that a schema will encode. Only they may be given as `key_json` or `value_json`.
    encoded_parts: Vec<KeyOrValue>,
}

impl JsonRecordReader {
    pub(crate) fn new(encoded_parts: Vec<KeyOrValue>) -> Self {
        Self { line: 0, encoded_parts }
    }

    /// Returns the number of the line that was read last, whether valid or not.
    pub(crate) fn line_number(&self) -> u64 {
        self.line
    }

    /// Parses the next record, and skips empty lines. Returns `None` at the end of the input.
    ///
    /// # Errors
    /// If the line is unreadable, too long, or not a valid record.
    pub(crate) fn read_record(
        &mut self,
        input: &mut impl BufRead,
    ) -> io::Result<Option<JsonRecord>> {
        loop {
            self.line += 1;
            let mut bytes = Vec::new();
            if read_bounded(input, |input| input.read_until(b'\n', &mut bytes))? == 0 {
                return Ok(None);
            }

            // Each of several concatenated files may start with a byte order mark.
            let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
            let text = text.trim_ascii_end();
            if !text.is_empty() {
                let record = parse_record(text, self.line, &self.encoded_parts);
                return record.map(Some).map_err(io::Error::other);
            }
        }
    }
}

/// Parses one line of JSON. `line` is its number in the input.
fn parse_record(
    text: &[u8],
    line: u64,
    encoded_parts: &[KeyOrValue],
) -> Result<JsonRecord, String> {
    let value =
        serde_json::from_slice(text).map_err(|error| describe_syntax_error(text, &error))?;
    let Value::Object(mut object) = value else {
        return Err(r#"a record is a JSON object, such as {"key":"k","value":"v"}"#.into());
    };

    let topic = match object.remove("topic") {
        None | Some(Value::Null) => None,
        Some(Value::String(topic)) => Some(topic),
        Some(_) => return Err("topic must be text".into()),
    };

    // The destination topic assigns its own offsets.
    object.remove("offset");
    let partition = take_number(&mut object, "partition", 0, i32::MAX)?;
    let timestamp = take_number(&mut object, "timestamp", i64::MIN, i64::MAX)?;

    let headers = match object.remove("headers") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(headers)) => {
            let numbered = (1..).zip(headers);
            let parsed = numbered
                .map(|(n, h)| parse_header(h).map_err(|reason| format!("header {n}: {reason}")));
            parsed.collect::<Result<_, _>>()?
        }
        Some(_) => {
            return Err(r#"headers must be a list, such as [{"key":"k","value":"v"}]"#.into());
        }
    };

    let mut messages = MessageNames::new();
    for part in KeyOrValue::BOTH {
        // Ids differ between registries, so only the subject on the command line counts.
        object.remove(&format!("{}_schema_id", part.name()));
        move_decoded_field(&mut object, text, part, encoded_parts)?;
        messages.extend(take_message(&mut object, part, encoded_parts)?.map(|name| (part, name)));
    }

    let (key, value) = into_key_and_value(object)?;
    Ok(JsonRecord {
        line,
        topic,
        partition: partition.map(PartitionIndex),
        timestamp: timestamp.map(TimestampMs),
        key,
        value,
        headers,
        messages,
    })
}

/// Removes `key_message` or `value_message`. Returns `None` if it is missing or null.
fn take_message(
    object: &mut JsonObject,
    part: KeyOrValue,
    encoded_parts: &[KeyOrValue],
) -> Result<Option<String>, String> {
    let name = part.name();
    match object.remove(&format!("{name}_message")) {
        None | Some(Value::Null) => Ok(None),
        Some(_) if !encoded_parts.contains(&part) => {
            Err(format!("{name}_message needs a schema: add --{name}-schema SUBJECT"))
        }
        Some(Value::String(message)) => Ok(Some(message)),
        Some(_) => Err(format!("{name}_message must be text")),
    }
}

/// Replaces `key_json` or `value_json` with a `key` or `value` that has its text. `line` is the
/// text of `object`.
fn move_decoded_field(
    object: &mut JsonObject,
    line: &[u8],
    part: KeyOrValue,
    encoded_parts: &[KeyOrValue],
) -> Result<(), String> {
    let name = part.name();
    let json_name = format!("{name}_json");
    if object.remove(&json_name).is_none() {
        let is_json = object.get(name).is_some_and(|field| !field.is_string() && !field.is_null());
        if is_json && encoded_parts.contains(&part) {
            return Err(format!(
                "{name} must be text in quotes, or null: give JSON as {json_name}"
            ));
        }
        return Ok(());
    }

    if !encoded_parts.contains(&part) {
        return Err(format!("{json_name} needs a schema: add --{name}-schema SUBJECT"));
    }
    if object.contains_key(name) || object.contains_key(&format!("{name}_hex")) {
        return Err(format!("it has both {name} and {json_name}: give one"));
    }

    let text = find_field_text(line, &json_name).ok_or("it is not JSON")?;
    object.insert(name.to_owned(), String::from_utf8_lossy(text).into());
    Ok(())
}

/// Returns a field of a valid JSON object as it was written, with all digits of its numbers.
fn find_field_text<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    // Skips one of `{`, `:` and `,`. Returns the next value, its text, and the text after it.
    let next_value = |text: &'a [u8]| {
        let text = text.trim_ascii_start().get(1..)?.trim_ascii_start();
        let mut values = Deserializer::from_slice(text).into_iter::<Value>();
        let value = values.next()?.ok()?;
        Some((value, text.split_at_checked(values.byte_offset())?))
    };

    let mut rest = object;
    loop {
        let (field_name, (_, after_name)) = next_value(rest)?;
        let (_, (field_text, after_field)) = next_value(after_name)?;
        if field_name == name {
            return Some(field_text);
        }
        rest = after_field;
    }
}

/// Returns the error message for a line that is not valid JSON.
fn describe_syntax_error(text: &[u8], error: &serde_json::Error) -> String {
    if std::str::from_utf8(text).is_err() {
        return "it is not UTF-8: if it is Latin-1 (Notepad calls it ANSI), add --encoding latin-1"
            .into();
    }

    // The parser has seen one line only, so its own line number would mislead.
    let reason = error.to_string();
    let reason = reason.split(" at line ").next().unwrap_or_default();
    format!(
        "it is not JSON ({reason} at column {}): give one record per line, as 'corelog consume TOPIC \
         --format json' prints them",
        error.column()
    )
}

/// Parses one element of `headers` into its key and value.
fn parse_header(header: Value) -> Result<(Bytes, Option<Bytes>), String> {
    let Value::Object(object) = header else {
        return Err(r#"it must be an object, such as {"key":"k","value":"v"}"#.into());
    };
    let (key, value) = into_key_and_value(object)?;
    Ok((key.ok_or("it has no key")?, value))
}

/// Extracts the key and the value, which must be the only fields left in `object`.
///
/// An unknown field or a missing value is an error. Otherwise a misspelt name would drop a key, or
/// write a tombstone.
fn into_key_and_value(mut object: JsonObject) -> Result<(Option<Bytes>, Option<Bytes>), String> {
    let has_value = object.contains_key("value") || object.contains_key("value_hex");
    let key = take_bytes(&mut object, "key")?;
    let value = take_bytes(&mut object, "value")?;

    match object.keys().next() {
        Some(name) => Err(format!(
            "the field {name:?} is unknown. To store whole lines as values, leave out -f json"
        )),
        None if has_value => Ok((key, value)),
        None => Err(r#"it has no value: write "value":null for a null value"#.into()),
    }
}

/// Removes the integer field `name`. Returns `None` if it is missing or null. `max` must be the
/// largest value of `N`, because only the conversion checks it.
fn take_number<N>(object: &mut JsonObject, name: &str, min: N, max: N) -> Result<Option<N>, String>
where
    N: TryFrom<i64> + PartialOrd + std::fmt::Display,
{
    let Some(value) = object.remove(name).filter(|value| !value.is_null()) else {
        return Ok(None);
    };
    match value.as_i64().and_then(|number| N::try_from(number).ok()) {
        Some(number) if number >= min => Ok(Some(number)),
        _ => Err(format!("{name} must be a whole number from {min} to {max}")),
    }
}

/// Inserts `bytes` under `name` as text or null, or under `{name}_hex` if they are not UTF-8.
fn insert_bytes(object: &mut JsonObject, name: &str, bytes: Option<&Bytes>) {
    let Some(bytes) = bytes else {
        object.insert(name.to_owned(), Value::Null);
        return;
    };

    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), json!(text)),
        Err(_) => object.insert(format!("{name}_hex"), json!(hex::encode(bytes))),
    };
}

/// Removes and decodes a field that [`insert_bytes`] has written. Returns `None` if it is missing
/// or null.
fn take_bytes(object: &mut JsonObject, name: &str) -> Result<Option<Bytes>, String> {
    match (object.remove(name), object.remove(&format!("{name}_hex"))) {
        (Some(_), Some(_)) => Err(format!("it has both {name} and {name}_hex: give one")),
        (None | Some(Value::Null), None) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(text.into())),
        (Some(_), None) => Err(format!("{name} must be text in quotes, or null")),
        (None, Some(digits)) => match digits.as_str().and_then(|text| hex::decode(text).ok()) {
            Some(bytes) => Ok(Some(bytes.into())),
            None => Err(format!("{name}_hex must be text with two hex digits per byte")),
        },
    }
}

#[cfg(test)]
#[path = "json_test.rs"]
mod tests;
