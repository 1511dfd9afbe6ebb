//! Finds a configuration file whose content has another format than its name requires, and names
//! the command that corrects it.
//!
//! Each function gets the file's `entries` as properties, and its `pairs` as TOML. They only refuse
//! a file, and never decide how it is read. Each error begins with a line number.

use std::path::Path;

use corelog_auth::Property;
use corelog_base::{DecodedText, quote_path};

use super::NodeSettings;
use super::kafka::is_kafka_setting;
use super::sources::RawSetting;

const DATA_KEY: &str = "data";

/// Checks that a properties file is not TOML, whose sections, comments, brackets and escapes would
/// get another meaning. `pairs` is `None` if the file is not valid TOML.
pub(super) fn check_properties_file(
    entries: &[Property],
    pairs: Option<&[RawSetting]>,
    file: &DecodedText,
    path: &Path,
) -> Result<(), String> {
    let differs = |entry: &Property, pairs: &[RawSetting]| {
        let value = toml_value(pairs, entry);
        value.is_none() || value != Some(&entry.value) && !is_plain_number(&entry.value)
    };
    let is_toml = |entry: &&Property| is_section(entry) || pairs.is_some_and(|p| differs(entry, p));
    let Some(Property { line, .. }) = entries.iter().find(is_toml) else {
        return Ok(());
    };

    let edit = edit_command(entries, pairs.unwrap_or_default(), file);
    let edit = edit.map(|(_, command)| command + " && ").unwrap_or_default();
    Err(format!(
        "line {line} is TOML, and has another meaning in a properties file. Correct it, or give the \
         file's new name after you have run: {edit}mv {old} {old}.toml",
        old = quote_path(path)
    ))
}

/// Checks that a TOML file has no name of Kafka's outside the section `broker`, and that its `data`
/// leaves no data behind.
pub(super) fn check_toml_file(
    entries: &[Property],
    pairs: &[RawSetting],
    file: &DecodedText,
) -> Result<(), String> {
    // Releases before 0.2.0 read some TOML files as properties, and so took the quotes and the
    // comment of a line as a part of the path.
    let has_data = |dir: &str| Path::new(dir).join("node.json").exists();
    if let Some(entry) = entries.iter().find(|entry| entry.name == DATA_KEY)
        && let Some(meant) = toml_value(pairs, entry)
        && has_data(&entry.value)
        && !has_data(meant)
    {
        return Err(format!(
            "line {}: this broker's data is in a folder whose name has the quotes and the comment of \
             this line. Stop the broker, and run: mv -T {} {}",
            entry.line,
            quote_path(Path::new(&entry.value)),
            quote_path(Path::new(meant))
        ));
    }

    match edit_command(entries, pairs, file) {
        Some((entry, command)) if !is_misplaced(entry) => Err(format!(
            "line {}: TOML would change the digits of {}, so put them in quotes. Run: {command}",
            entry.line, entry.name
        )),
        Some((Property { line, name, .. }, command)) => Err(format!(
            "line {line}: {name} is a Kafka setting, which TOML has in the section broker, as \
             broker.{name}. Run: {command}"
        )),
        None => Ok(()),
    }
}

/// Returns the sentence that follows a TOML syntax error if the file has Kafka's names.
pub(super) fn properties_hint(entries: &[Property], path: &Path) -> Option<String> {
    let has_kafka_name = entries.iter().any(|entry| is_kafka_setting(&entry.name));
    (has_kafka_name && !entries.iter().any(is_section)).then(|| {
        format!(
            ". A file of Kafka's needs the ending .properties. Give its new name after you have \
             run: mv {old} {old}.properties",
            old = quote_path(path)
        )
    })
}

/// Returns an entry that needs a change in a TOML file with Kafka's names and without sections, and
/// the command that moves those names to the section `broker` and keeps the digits of numbers.
fn edit_command<'a>(
    entries: &'a [Property],
    pairs: &[RawSetting],
    file: &DecodedText,
) -> Option<(&'a Property, String)> {
    if entries.iter().any(is_section) || !entries.iter().any(|e| is_kafka_setting(&e.name)) {
        return None;
    }

    let mut first_misplaced = None;
    let mut first_number = None;
    let mut edits = Vec::new();
    for entry in entries {
        let Some(value) = toml_value(pairs, entry) else {
            continue;
        };

        if is_misplaced(entry) {
            first_misplaced.get_or_insert(entry);
            edits.push(format!(r"{}s/^\s*/broker./", entry.line));
        }
        // TOML would turn a rack named `1.10` into `1.1`.
        if is_plain_number(&entry.value) && *value != entry.value {
            first_number.get_or_insert(entry);
            edits.push(format!(r#"{}s/=\s*(\S+)/= "\1"/"#, entry.line));
        }
    }

    Some((first_misplaced.or(first_number)?, file.sed_command(&edits.join(";"))))
}

/// Returns whether TOML has the name of `entry` only in the section `broker`.
fn is_misplaced(entry: &Property) -> bool {
    is_kafka_setting(&entry.name) && !NodeSettings::is_known_key(&entry.name)
}

/// Returns the value that TOML has under the name of `entry`.
fn toml_value<'a>(pairs: &'a [RawSetting], entry: &Property) -> Option<&'a String> {
    pairs.iter().find(|pair| pair.name == entry.name).map(|pair| &pair.value)
}

fn is_section(entry: &Property) -> bool {
    entry.name.starts_with('[')
}

/// Returns whether a value is a number without TOML's comments and separators.
fn is_plain_number(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_digit()) && !value.contains(['#', '_', '"', '\''])
}
