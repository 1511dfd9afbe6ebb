//! Respells the values of options that Java reads or prints, and `protox` refuses. Each result has
//! the lines of its text, so errors name the right ones.

use super::tokens::{is_in_word, split_tokens};
use crate::SchemaError;

/// The length by which a text may grow when the names of its lists are repeated.
const GROWTH_BYTES_MAX: usize = 1 << 20;
/// A number that is too low for a double, and so stands for `-inf`.
const NEGATIVE_INFINITY: &str = "-1e999";

/// Quotes each bare default of bytes, and spells negative infinity as a number.
///
/// Confluent's registry and its serializer for Java print `[default = "abc"]` without the quotes if
/// the field has the type `bytes`.
pub(super) fn respell_constants(text: &str) -> String {
    let mut output = String::new();
    let mut copied_bytes = 0;
    let mut recent_tokens = [""; 4];
    let mut is_field_of_bytes = false;

    for (position, token) in split_tokens(text) {
        output.push_str(&text[copied_bytes..position]);
        copied_bytes = position + token.len();
        if let ([type_name, _, "=", _], "[") = (recent_tokens, token) {
            is_field_of_bytes = type_name == "bytes";
        }

        match (recent_tokens, token) {
            ([.., "[" | ",", "default", "="], _)
                if is_field_of_bytes && token.starts_with(is_in_word) =>
            {
                output.extend(["\"", token, "\""]);
            }
            ([.., name, "="], "-inf" | "-Infinity") if name != "default" => {
                output.push_str(NEGATIVE_INFINITY);
            }
            _ => output.push_str(token),
        }
        recent_tokens = [recent_tokens[1], recent_tokens[2], recent_tokens[3], token];
    }
    output + &text[copied_bytes..]
}

/// Turns each `name = [a, b]` into `name = a` and `name = b`.
///
/// # Errors
/// If the text would grow by more than [`GROWTH_BYTES_MAX`].
pub(super) fn split_lists(text: &str) -> Result<String, SchemaError> {
    let mut output = String::new();
    let mut copied_bytes = 0;
    // The tokens since the start of the statement, or of the option in brackets.
    let mut assignment = Vec::new();
    // The number of open brackets and braces, counted from the start of a list.
    let mut depth = 0_usize;

    for (position, token) in split_tokens(text) {
        output.push_str(&text[copied_bytes..position]);
        copied_bytes = position + token.len();

        match (depth, token) {
            (0, "[") if assignment.last() == Some(&"=") => depth = 1,
            (0, "[" | "," | ";" | "{" | "}") => {
                assignment.clear();
                output.push_str(token);
            }
            (0, _) => {
                assignment.push(token);
                output.push_str(token);
            }
            (1, ",") => {
                output.push(if assignment.first() == Some(&"option") { ';' } else { ',' });
                output.push_str(&assignment.join(" "));
            }
            (1, "]") => {
                assignment.clear();
                depth = 0;
            }
            _ => {
                depth += usize::from(matches!(token, "[" | "{"));
                depth -= usize::from(matches!(token, "]" | "}"));
                output.push_str(token);
            }
        }

        if output.len() > copied_bytes + GROWTH_BYTES_MAX {
            return Err(SchemaError::new("the lists in the options are too long"));
        }
    }
    Ok(output + &text[copied_bytes..])
}
