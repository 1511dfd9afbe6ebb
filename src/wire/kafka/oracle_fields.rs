//! Extracts named fields from the `Debug` output of a message, ours or the `kafka-protocol`
//! crate's.
//!
//! Equal bytes don't reveal two fields of the same type whose names are swapped. The two crates'
//! types share no trait, but both derive `Debug`, and the oracle uses the names of Kafka's schema.

use std::fmt::Debug;

/// The printed values that are ignored, because either side may use them as a default.
const DEFAULT_VALUES: [&str; 4] = ["0", "-1", "\"\"", "00000000-0000-0000-0000-000000000000"];

/// Returns each scalar with the name of its field, sorted. The comparison of bytes checks the order
/// of fields.
///
/// Wrappers are dropped: `Some(TopicName("t"))` becomes `"t"`. Bytes become numbers, whether
/// printed as `[1, 2]` or as `b"\x01\x02"`. Records are skipped, because each side prints them
/// differently. Default values are skipped too, because the sides may differ in a field that the
/// version lacks. Swapped names still show with other values.
pub(crate) fn fields(message: &impl Debug) -> Vec<(String, String)> {
    let mut text = format!("{message:?}");
    // The oracle doesn't know corelog's tagged fields. The comparison of bytes already checks that
    // it preserves them.
    for field in [
        "corelog_health: ",
        "corelog_findings: ",
        "corelog_may_stop: ",
        "corelog_may_stop_all: ",
        "corelog_status: ",
        "corelog_verdict: ",
        "corelog_obstacles: ",
        "corelog_version: ",
        "corelog_now_ms: ",
        "corelog_nodes: ",
        "corelog_copies: ",
        "corelog_reason: ",
        "corelog_pin: ",
        "corelog_prospect: ",
        "corelog_lost: ",
        "corelog_keep_offsets: ",
        "corelog_continues_at: ",
        "corelog_start_empty: ",
        "corelog_loses_nothing: ",
        "corelog_starts_empty_despite_bucket: ",
        "corelog_is_mirrored_in_reverse: ",
        "corelog_wants_coverage: ",
        "corelog_covered: ",
        "corelog_led_elsewhere: ",
        "unknown_tagged_fields: ",
        // This field belongs to a version that the oracle lacks.
        "is_cordoned: ",
    ] {
        text = remove_field(&text, field);
    }

    let mut rest = text.as_str();
    let mut name = "";
    let mut scalars = Vec::new();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => quoted_len(rest),
            'b' if rest.starts_with("b\"") => 1 + quoted_len(&rest[1..]),
            _ if is_word_char(first) => rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        rest = after;

        if is_word_char(first) && after.starts_with(": ") {
            name = token;
        } else if name == "records" {
            continue;
        } else if let Some(quoted) = token.strip_prefix("b\"") {
            let bytes = unescape(&quoted[..quoted.len() - 1]);
            let numbers = bytes.into_iter().map(|b| b.to_string());
            scalars.extend(
                numbers
                    .filter(|b| !DEFAULT_VALUES.contains(&b.as_str()))
                    .map(|b| (name.to_owned(), b)),
            );
        } else if is_scalar(token) && !DEFAULT_VALUES.contains(&token) {
            scalars.push((name.to_owned(), token.to_owned()));
        }
    }

    scalars.sort();
    scalars
}

/// Removes each occurrence of a field from the text, up to the comma or bracket that ends its
/// value.
fn remove_field(text: &str, field: &str) -> String {
    let mut parts = text.split(field);
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut rest = part;
        let mut depth = 0;
        while let Some(first) = rest.chars().next() {
            match first {
                '{' | '[' | '(' => depth += 1,
                '}' | ']' | ')' | ',' if depth == 0 => break,
                '}' | ']' | ')' => depth -= 1,
                _ => {}
            }
            let length = match first {
                '"' => quoted_len(rest),
                _ => first.len_utf8(),
            };
            rest = &rest[length..];
        }
        kept.push_str(rest);
    }

    kept
}

/// Returns whether a token is a value, rather than punctuation or the name of a type, variant or
/// error code.
fn is_scalar(token: &str) -> bool {
    let is_uuid = token.len() == 36 && token.matches('-').count() == 4;
    token == "true" || token.starts_with('"') || token.parse::<i64>().is_ok() || is_uuid
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '-'
}

/// Returns the length of the quoted string at the start of `text`, including both quotes.
fn quoted_len(text: &str) -> usize {
    let mut escaped = false;
    let end = text.char_indices().skip(1).find(|(_, c)| {
        let ends = *c == '"' && !escaped;
        escaped = *c == '\\' && !escaped;
        ends
    });
    end.map_or(text.len(), |(index, _)| index + 1)
}

/// Reverses the escaping that `Debug` applies to a byte string.
fn unescape(text: &str) -> Vec<u8> {
    let mut rest = text.bytes();
    let mut bytes = Vec::new();
    while let Some(byte) = rest.next() {
        let escaped = if byte == b'\\' { rest.next() } else { None };
        bytes.push(match escaped {
            None => byte,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'0') => 0,
            Some(b'x') => {
                let digits: String = rest.by_ref().take(2).map(char::from).collect();
                u8::from_str_radix(&digits, 16).expect("two digits")
            }
            Some(other) => other,
        });
    }

    bytes
}

#[test]
fn fields_of_bytes() {
    #[derive(Debug)]
    #[expect(dead_code, reason = "printed")]
    struct Holds<T> {
        data: T,
        next: i32,
    }

    let data: &[u8] = b"a\"\\\n\0\xff\"";
    let theirs = bytes::Bytes::from_static(data);
    let ours = fields(&Holds { data, next: 1 });
    assert_eq!(ours.len(), 7);
    assert_eq!(ours, fields(&Holds { data: theirs, next: 1 }));
}

#[test]
fn fields_of_a_message() {
    #[derive(Debug)]
    #[expect(dead_code, reason = "printed")]
    struct Inner<'a> {
        port: i32,
        rack: Option<Option<&'a str>>,
    }

    #[derive(Debug)]
    #[expect(dead_code, reason = "printed")]
    struct Outer<'a> {
        nodes: Vec<i32>,
        inner: Vec<Inner<'a>>,
        last: Option<i8>,
        is_last: bool,
    }

    let outer = Outer {
        nodes: vec![7, 8],
        inner: vec![Inner { port: -2, rack: Some(Some("a, \"port\": 3")) }],
        last: None,
        is_last: true,
    };

    let expected = [
        ("is_last", "true"),
        ("nodes", "7"),
        ("nodes", "8"),
        ("port", "-2"),
        ("rack", r#""a, \"port\": 3""#),
    ];
    let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(fields(&outer), expected);
}
