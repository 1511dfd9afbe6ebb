//! The forms in which the status page shows a record's key, value or header.

use serde_json::{Value, json};

/// Stands for a byte or a control character among the characters of binary data.
pub(super) const UNPRINTABLE: char = '·';

/// Returns the first `bytes_max` bytes of a field as JSON: as `text` if possible, and otherwise as
/// `hex`. Binary data may also have a `schema_id`, and a JSON `document` or its `characters`.
pub(super) fn field_json(bytes: Option<&[u8]>, bytes_max: usize) -> Value {
    let Some(bytes) = bytes else {
        return Value::Null;
    };

    let is_truncated = bytes.len() > bytes_max;
    if let Some(text) = as_text(bytes, bytes_max) {
        return json!({ "text": text, "bytes": bytes.len(), "is_cut": is_truncated });
    }

    let prefix = &bytes[..bytes.len().min(bytes_max)];
    let pairs: Vec<String> = prefix.chunks(1).map(hex::encode).collect();
    let mut field = json!({ "hex": pairs.join(" "), "bytes": bytes.len(), "is_cut": is_truncated });
    if let Some((schema_id, _)) = split_registry_header(bytes) {
        field["schema_id"] = schema_id.into();
    }

    let characters = printable_characters(prefix);
    if let Some(document) = registry_document(bytes, bytes_max) {
        field["document"] = document.into();
    } else if characters.contains(char::is_alphanumeric) {
        field["characters"] = characters.into();
    }
    field
}

/// Returns the first `bytes_max` bytes if they are UTF-8 without control characters other than
/// white space and colour codes.
pub(super) fn as_text(bytes: &[u8], bytes_max: usize) -> Option<&str> {
    let prefix = &bytes[..bytes.len().min(bytes_max)];
    let text = match str::from_utf8(prefix) {
        // The truncation has split the last character.
        Err(error) if bytes.len() > bytes_max && error.error_len().is_none() => {
            str::from_utf8(&prefix[..error.valid_up_to()]).ok()?
        }
        text => text.ok()?,
    };

    let is_plain = |c: char| !c.is_control() || matches!(c, '\n' | '\r' | '\t' | '\x1b');
    // Check escapes in the full bytes, because the last code may extend beyond the prefix.
    let mut escapes = text.match_indices('\x1b');
    let is_text = text.chars().all(is_plain)
        && escapes.all(|(position, _)| is_colour_code(&bytes[position..]));
    is_text.then_some(text)
}

/// Returns the JSON behind a schema registry's header, as far as it lies within the first
/// `bytes_max` bytes of the field.
pub(super) fn registry_document(bytes: &[u8], bytes_max: usize) -> Option<&str> {
    let (_, payload) = split_registry_header(bytes)?;
    let header_bytes = bytes.len() - payload.len();
    as_text(payload, bytes_max.saturating_sub(header_bytes)).filter(|text| looks_like_json(text))
}

/// Returns whether the text begins like a JSON object or array.
pub(super) fn looks_like_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

/// Returns the characters in binary data, such as the strings of Avro and Protobuf, with
/// [`UNPRINTABLE`] for everything else.
pub(super) fn printable_characters(bytes: &[u8]) -> String {
    let printable = |c: char| if c.is_control() { UNPRINTABLE } else { c };
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.extend(chunk.valid().chars().map(printable));
        text.extend(std::iter::repeat_n(UNPRINTABLE, chunk.invalid().len()));
    }
    text
}

/// Splits a field in a schema registry's wire format into the schema's id and the payload. The
/// header is a zero byte and a big-endian id of four bytes.
///
/// Other data may begin alike, so only positive ids count. That excludes the most common binary
/// keys, which are small integers.
fn split_registry_header(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = u32::from_be_bytes(*id);
    if payload.is_empty() || id.cast_signed() <= 0 {
        return None;
    }
    Some((id, payload))
}

/// Returns whether the bytes start with a terminal's escape code for a colour, or for erasing the
/// rest of the line, which `grep` adds.
fn is_colour_code(bytes: &[u8]) -> bool {
    let rest = bytes.strip_prefix(b"\x1b[").unwrap_or_default();
    let final_byte = rest.iter().find(|byte| !matches!(byte, b'0'..=b';'));
    matches!(final_byte, Some(b'm' | b'K'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_is_shown_as_text() {
        let red = "\x1b[1;31mno\x1b[m";
        assert_eq!(field_json(Some(red.as_bytes()), 99)["text"], red);
        assert_eq!(field_json(Some(red.as_bytes()), 3)["text"], "\x1b[1");
        assert_eq!(field_json(Some(b"<b>\n"), 9)["text"], "<b>\n");
        assert_eq!(field_json(Some(b"\x1b["), 9)["hex"], "1b 5b");
        assert_eq!(field_json(Some(b"a\xc3"), 9)["hex"], "61 c3");

        let cut = json!({ "text": "a", "bytes": 3, "is_cut": true });
        assert_eq!(field_json(Some("aü".as_bytes()), 2), cut);
        assert_eq!(field_json(None, 9), Value::Null);
    }

    #[test]
    fn binary_data_has_its_characters_and_its_schema_id() {
        let avro = field_json(Some(b"\0\0\0\x01\x02\x06ann\xff"), 99);
        assert_eq!(avro["schema_id"], 258);
        assert_eq!(avro["characters"], "······ann·");
        assert_eq!(field_json(Some(b"\0\x7f\xff\xff\xff\x02"), 99)["schema_id"], i32::MAX);

        let document = b"\0\0\0\0\x07{\"a\":1}";
        assert_eq!(field_json(Some(document), 99)["document"], "{\"a\":1}");
        assert_eq!(field_json(Some(document), 8)["document"], "{\"a");

        let number = json!({ "hex": "00 00 00 00 00 00 00 11", "bytes": 8, "is_cut": false });
        assert_eq!(field_json(Some(&17_u64.to_be_bytes()), 99), number);
    }
}
