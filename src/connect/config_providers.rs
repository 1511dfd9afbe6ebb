//! Resolves the placeholders of Kafka's config providers (KIP-297), which keep secrets out of a
//! settings file.

use std::path::Path;

use corelog_auth::{Property, parse_properties};

use crate::SecurityError;
use crate::properties::{file_error, read_text};

/// Replaces each `${NAME:…}` whose NAME the file declares in `config.providers.NAME.class`. Other
/// text is unchanged.
pub(crate) fn resolve_placeholders(
    value: &str,
    file: &[Property],
) -> Result<String, SecurityError> {
    let mut resolved = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((placeholder, after)) = after.split_once('}')
    {
        let declared = placeholder.split_once(':').and_then(|(name, reference)| {
            Some((last_value(file, &format!("config.providers.{name}.class"))?, reference))
        });

        resolved += before;
        resolved += &match declared {
            Some((class, reference)) => resolve_reference(class, reference)?,
            None => format!("${{{placeholder}}}"),
        };
        rest = after;
    }

    Ok(resolved + rest)
}

/// Returns the value of the last entry for `key`, which overrides earlier ones.
fn last_value<'a>(file: &'a [Property], key: &str) -> Option<&'a str> {
    let entry = file.iter().rfind(|entry| entry.name == key)?;
    Some(&entry.value)
}

/// Reads a value as the config provider `class` does. `reference` is a variable's name, or
/// `PATH:KEY`.
fn resolve_reference(class: &str, reference: &str) -> Result<String, SecurityError> {
    // Kafka ends the path at the first colon. If no such path exists, split at the last colon, so
    // that a path may contain one.
    let at_first_colon = reference.split_once(':').filter(|(path, _)| Path::new(path).exists());

    match (class.rsplit('.').next(), at_first_colon.or(reference.rsplit_once(':'))) {
        (Some("EnvVarConfigProvider"), _) => std::env::var(reference.trim_start_matches(':'))
            .map_err(|_| {
                SecurityError::new(format!("the environment variable {reference} is not set"))
            }),
        (Some("FileConfigProvider"), Some((path, key))) => {
            let file = read_text(Path::new(path))?;
            let entry = parse_properties(&file.text).into_iter().rfind(|entry| entry.name == key);
            let entry =
                entry.ok_or_else(|| SecurityError::new(format!("{path} has no key '{key}'")))?;
            let checked = file.check_value(&entry.value, entry.line);
            checked.map(|()| entry.value).map_err(|error| file_error(Path::new(path), error))
        }
        (Some("DirectoryConfigProvider"), Some((directory, name))) => {
            let path = Path::new(directory).join(name);
            let text = read_text(&path)?.into_value().map_err(|error| file_error(&path, error))?;
            Ok(text.trim_end_matches('\n').to_owned())
        }
        _ => Err(SecurityError::new(format!(
            "'{reference}' can't be looked up with {class}: use EnvVarConfigProvider with a NAME, or FileConfigProvider or \
             DirectoryConfigProvider with PATH:KEY"
        ))),
    }
}
