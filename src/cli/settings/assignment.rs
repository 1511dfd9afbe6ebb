//! Parses the keys and values of `config set`, with their units.

use corelog_client::ConfigChange;

use crate::output::error::CommandError;
use crate::output::print::print_stderr;
use crate::output::terminal::escape_line;
use crate::topic::command::{key_value_pairs, parse_setting, print_conversion_notes};
use crate::values::quantity::parse_size;

/// The endings of the keys whose unit is bytes per second.
const RATE_KEY_SUFFIXES: [&str; 2] = [".throttled.rate", ".bytes.per.second"];

/// Parses `KEY VALUE`, or any number of `KEY=VALUE`. Prints how each unit was read.
pub(super) fn parse_assignments(words: &[String]) -> Result<Vec<ConfigChange>, CommandError> {
    let assignments = match words {
        [key, value] if !key.contains('=') => vec![format!("{key}={value}")],
        _ => words.to_vec(),
    };

    let mut changes = Vec::new();
    for assignment in &assignments {
        let Some((key, _)) = assignment.split_once('=') else {
            return Err(CommandError::usage(
                "give one setting as KEY VALUE, or each of several as KEY=VALUE",
            ));
        };
        let invalid = |reason| CommandError::usage(escape_line(&format!("{key}: {reason}")));

        let setting = [parse_setting(assignment).map_err(invalid)?];
        print_conversion_notes(&setting);
        for (key, value) in key_value_pairs(&setting) {
            let value = convert_rate(&key, value).map_err(invalid)?;
            changes.push(ConfigChange::Set(key, value));
        }
    }
    Ok(changes)
}

/// Parses bytes per second, such as `50MB` or `50MB/s`.
pub(crate) fn parse_rate(text: &str) -> Result<usize, String> {
    let text = text.trim();
    parse_size(text.strip_suffix("/s").unwrap_or(text))
}

/// Converts the value of a rate with a unit into a plain number. Other values stay unchanged.
fn convert_rate(key: &str, value: String) -> Result<String, String> {
    let is_rate = RATE_KEY_SUFFIXES.iter().any(|suffix| key.ends_with(suffix));
    if !is_rate || value.parse::<i64>().is_ok() {
        return Ok(value);
    }

    let rate = parse_rate(&value)?;
    print_stderr(&format!("{key}={value} is read as {rate} bytes per second"));
    Ok(rate.to_string())
}
