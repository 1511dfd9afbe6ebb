//! Placeholders of Kafka's config providers (KIP-297), which keep secrets out of a file of settings.

use std::path::Path;

use corelog_auth::{Property, properties};

use crate::SecurityError;
use crate::properties::text_of;

/// Replaces each `${NAME:…}` whose NAME the file declares in `config.providers.NAME.class`. Other text stays as it is.
pub(crate) fn resolve(value: &str, file: &[Property]) -> Result<String, SecurityError> {
    let mut resolved = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((placeholder, after)) = after.split_once('}')
    {
        let declared = placeholder.split_once(':').and_then(|(name, place)| {
            Some((
                last(file, &format!("config.providers.{name}.class"))?,
                place,
            ))
        });
        resolved += before;
        resolved += &match declared {
            Some((class, place)) => look_up(class, place)?,
            None => format!("${{{placeholder}}}"),
        };
        rest = after;
    }
    Ok(resolved + rest)
}

fn last<'a>(file: &'a [Property], key: &str) -> Option<&'a str> {
    let entry = file.iter().rfind(|entry| entry.name == key)?;
    Some(&entry.value)
}

fn look_up(class: &str, place: &str) -> Result<String, SecurityError> {
    // Kafka ends the path at the first colon. A path that has one is understood too.
    let first = place
        .split_once(':')
        .filter(|(path, _)| Path::new(path).exists());
    match (class.rsplit('.').next(), first.or(place.rsplit_once(':'))) {
        (Some("EnvVarConfigProvider"), _) => {
            std::env::var(place.trim_start_matches(':')).map_err(|_| {
                SecurityError::new(format!("the environment variable {place} is not set"))
            })
        }
        (Some("FileConfigProvider"), Some((path, key))) => {
            let entries = properties(&text_of(Path::new(path))?);
            let value = last(&entries, key).map(str::to_owned);
            value.ok_or_else(|| SecurityError::new(format!("{path} has no key '{key}'")))
        }
        (Some("DirectoryConfigProvider"), Some((directory, name))) => {
            let text = text_of(&Path::new(directory).join(name))?;
            Ok(text.trim_end_matches('\n').to_owned())
        }
        _ => Err(SecurityError::new(format!(
            "'{place}' can't be looked up with {class}: use EnvVarConfigProvider with a NAME, or FileConfigProvider or \
             DirectoryConfigProvider with PATH:KEY"
        ))),
    }
}
