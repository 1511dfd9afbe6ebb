//! Compares a search term with a record's key or value.
//!
//! A viewer copies terms from the page, which indents JSON, hides colour codes and shows binary
//! data in hexadecimal. So a term matches a field as it is stored, and also as it is shown.

use serde_json::Value;

use super::record_field::{
    UNPRINTABLE, as_text, looks_like_json, printable_characters, registry_document,
};

/// The maximum length of a field that is parsed as JSON.
const PARSED_BYTES_MAX: usize = 256 << 10;
/// The minimum length of a text that is also searched as hexadecimal, such as `0a 1b`. Shorter
/// ones, such as `17` or `2026`, would match most large binary values.
const HEX_TERM_BYTES_MIN: usize = 5;
/// The characters around which the page changes the white space of JSON.
const JSON_PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];

/// A key or a text that a viewer searches for, with its other readings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SearchTerm {
    typed: Vec<u8>,
    uppercase: String,
    /// The upper-case text after [`strip_layout`].
    without_layout: String,
    /// The bytes that the term stands for, if it is hexadecimal. Never empty.
    binary: Option<Vec<u8>>,
}

impl SearchTerm {
    pub(crate) fn new(typed: impl Into<Vec<u8>>) -> Self {
        let typed = typed.into();
        let uppercase = String::from_utf8_lossy(&typed).to_uppercase();
        Self {
            without_layout: strip_layout(&uppercase),
            binary: parse_hex(&uppercase),
            uppercase,
            typed,
        }
    }

    /// Returns the most likely bytes of the key, which select the first partition to search.
    pub(super) fn likely_key(&self) -> &[u8] {
        match &self.binary {
            Some(bytes) if self.typed.contains(&b' ') => bytes,
            _ => &self.typed,
        }
    }

    /// Returns whether the term is the entire field, in the same case.
    pub(super) fn equals(&self, field: &[u8]) -> bool {
        if field == self.typed {
            return true;
        }
        let Ok(typed) = str::from_utf8(&self.typed) else {
            return false;
        };

        let is_shown_as_typed = |text: &str| {
            let shown = as_pasted(text);
            shown == typed || is_same_json(&shown, typed)
        };
        if let Some(text) = as_text(field, field.len()) {
            return is_shown_as_typed(text);
        }

        self.binary.as_deref() == Some(field)
            || registry_document(field, field.len()).is_some_and(is_shown_as_typed)
            || (typed.contains(UNPRINTABLE) && as_pasted(&printable_characters(field)) == typed)
    }

    /// Returns whether the field contains the term, ignoring case.
    pub(super) fn occurs_in(&self, field: &[u8]) -> bool {
        if let Some(text) = as_text(field, field.len()) {
            return self.occurs_in_text(text);
        }

        if let Some(bytes) = &self.binary
            && self.typed.len() >= HEX_TERM_BYTES_MIN
            && field.windows(bytes.len()).any(|window| window == bytes)
        {
            return true;
        }
        if let Some(document) = registry_document(field, field.len()) {
            return self.occurs_in_text(document);
        }

        // Binary formats such as Avro have text between their other bytes.
        if self.uppercase.contains(UNPRINTABLE) && self.occurs_in_text(&printable_characters(field))
        {
            return true;
        }
        field.utf8_chunks().any(|run| self.occurs_in_stored_text(run.valid()))
    }

    /// Searches a text that the page shows, with and without its invisible characters.
    fn occurs_in_text(&self, text: &str) -> bool {
        self.occurs_in_stored_text(text)
            || (text.contains(is_invisible) && self.occurs_in_stored_text(&as_pasted(text)))
    }

    /// Searches a text as it is, apart from the layout and the escapes of JSON.
    fn occurs_in_stored_text(&self, text: &str) -> bool {
        // Only a term with punctuation or white space can span a place where the layout differs.
        let ignores_layout = looks_like_json(text)
            && !self.without_layout.is_empty()
            && (self.uppercase.contains(JSON_PUNCTUATION) || self.uppercase != self.without_layout);
        let contains = |text: &str| {
            let text = text.to_uppercase();
            text.contains(&self.uppercase)
                || (ignores_layout && strip_layout(&text).contains(&self.without_layout))
        };

        contains(text) || unescape_json(text).is_some_and(|text| contains(&text))
    }
}

/// Returns whether this is a control character, one without a width, or one that turns the
/// direction of a line.
fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        || matches!(c, '\u{061c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Returns the text that results from copying a field from the page into its form. Colour codes
/// are gone, line ends are spaces, and invisible characters are spelt as by `plain` in `parts.js`.
fn as_pasted(text: &str) -> String {
    let mut pasted = String::new();
    let mut is_in_colour_code = false;
    for c in text.chars() {
        match c {
            _ if is_in_colour_code => is_in_colour_code = !matches!(c, 'm' | 'K'),
            '\x1b' => is_in_colour_code = true,
            '\n' => pasted.push(' '),
            _ if c != '\t' && is_invisible(c) => pasted += &format!("\\u{:04x}", u32::from(c)),
            _ => pasted.push(c),
        }
    }
    pasted
}

/// Removes the white space at both ends and around JSON's punctuation. It does so within strings
/// too, because a fragment of JSON doesn't reveal where they begin.
fn strip_layout(text: &str) -> String {
    let mut stripped = String::new();
    for piece in text.split_inclusive(JSON_PUNCTUATION) {
        let token = piece.trim_end_matches(JSON_PUNCTUATION);
        stripped.extend([token.trim(), &piece[token.len()..]]);
    }
    stripped
}

/// Returns whether both texts are JSON that differs only in the white space outside its strings.
fn is_same_json(left: &str, right: &str) -> bool {
    if !looks_like_json(right) || strip_layout(left) != strip_layout(right) {
        return false;
    }

    let parse = |text| serde_json::from_str::<Value>(text).ok();
    parse(left).is_some_and(|value| Some(value) == parse(right))
}

/// Re-encodes a JSON text without its Unicode escapes, which some writers use for every letter
/// beyond ASCII. Returns `None` if the text has no such escape, is too long, or is not JSON.
fn unescape_json(text: &str) -> Option<String> {
    if text.len() > PARSED_BYTES_MAX || !text.contains("\\u") {
        return None;
    }
    Some(serde_json::from_str::<Value>(text).ok()?.to_string())
}

/// Parses one or more pairs of hexadecimal digits, with or without white space between the pairs.
fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let words: Result<Vec<_>, _> = text.split_whitespace().map(hex::decode).collect();
    let bytes = words.ok()?.concat();
    if bytes.is_empty() { None } else { Some(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_as_the_page_shows_it() {
        let cases: &[(&[u8], &str, bool)] = &[
            (br#"{"price":19.90}"#, r#""price": 19.90"#, true),
            (br#"{"a" : [1, 2]}"#, r#"  "a": [     1,     2   ]"#, true),
            (br#"{"a": 1}"#, r#""a":1"#, true),
            (br#"{"a":"\u00fc"}"#, r#""a": "Ü""#, true),
            (br#"{"a":"newyork"}"#, "new york", false),
            (br#"{"a":1}"#, " ", false),
            (b"a:1", "a: 1", false),
            (b"\x1b[31mERROR\x1b[0m disk\nfull", "error disk full", true),
            ("a\u{202e}b".as_bytes(), "a\\u202eb", true),
            (b"\0\0\0\0\x07{\"a\":1}", r#""a": 1"#, true),
            (b"\x06ann\xff\x08book", "ann··book", true),
            (b"\0\xff\x17", "FF 17", true),
            (b"\0\xff\x17", "17", false),
            (b"abc", "61 62", false),
        ];
        for (field, term, expected) in cases {
            assert_eq!(SearchTerm::new(*term).occurs_in(field), *expected, "{term}");
        }
    }

    #[test]
    fn a_key_is_found_as_the_page_shows_it() {
        let cases: &[(&[u8], &str, bool)] = &[
            (b"\0\x11", "00 11", true),
            (b"\0\x11", "0011", true),
            (b"00 11", "00 11", true),
            (b"\0\0\x11", "00 11", false),
            (b"A", "41", false),
            (b"A", "a", false),
            (b"\x06ann", "·ann", true),
            (br#"{"id":"a,b"}"#, r#"{   "id": "a,b" }"#, true),
            (br#"{"id":"a,b"}"#, r#"{"id":"a, b"}"#, false),
            (b"\0\0\0\0\x07{\"id\":1}", r#"{ "id": 1 }"#, true),
        ];
        for (field, term, expected) in cases {
            assert_eq!(SearchTerm::new(*term).equals(field), *expected, "{term}");
        }
    }
}
