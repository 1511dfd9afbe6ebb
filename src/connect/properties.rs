//! Kafka's `client.properties`, as Java's clients and kcat read it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use corelog_auth::{ExposeSecret, Property, SecretString, parse_properties};
use corelog_base::{DecodedText, TextError};

use crate::{SecurityError, config_providers, keys};

/// The size limit of a settings, password or token file. It ends the read of a device such as
/// `/dev/zero`.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The settings of a client, in Java's or librdkafka's spelling. `Debug` doesn't show the values.
#[derive(Clone, Default, Debug)]
pub struct Properties(BTreeMap<String, SecretString>);

impl Properties {
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads a file in UTF-8, or in UTF-16 with a byte order mark. A relative path in it is looked
    /// up beside the file first, and then in the working directory.
    ///
    /// # Errors
    /// If it can't be read, or has a misspelt security key or a value that is not UTF-8.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, SecurityError> {
        let path = path.as_ref();
        let file = read_text(path)?;
        let parsed = Self::parse_checked(&file.text, &|value, line| file.check_value(value, line));
        let mut settings = parsed.map_err(|error| file_error(path, error))?;

        for (_, value) in settings.0.iter_mut().filter(|(key, _)| keys::is_path_key(key)) {
            let sibling = path.with_file_name(value.expose_secret());
            if sibling.is_file() {
                *value = sibling.to_string_lossy().into_owned().into();
            }
        }
        Ok(settings)
    }

    /// Parses the text of a file. Keys for other programs, such as `acks`, are ignored.
    ///
    /// # Errors
    /// If a security key is misspelt, or a placeholder has no value.
    pub fn parse(text: &str) -> Result<Self, SecurityError> {
        Self::parse_checked(text, &|_, _| Ok(()))
    }

    /// Parses the text of a file, and passes each key and each used value to `check`, with its
    /// line.
    fn parse_checked(
        text: &str,
        check: &dyn Fn(&str, usize) -> Result<(), TextError>,
    ) -> Result<Self, SecurityError> {
        let entries = parse_properties(text);
        let is_librdkafka = |entry: &Property| keys::LIBRDKAFKA_KEYS.contains(&entry.name.as_str());
        let is_for_kcat = entries.iter().any(is_librdkafka);

        let mut settings = Self::new();
        let mut lines = (1..).zip(text.lines());
        for entry in &entries {
            let key = entry.name.as_str();
            let check =
                |text| check(text, entry.line).map_err(|e| SecurityError::new(e.to_string()));
            check(key)?;
            if !keys::is_supported(key) {
                check_unsupported_key(entry)?;
                continue;
            }

            // kcat has no escapes and no quotes, so a password keeps its backslashes.
            let is_literal =
                is_librdkafka(entry) || is_for_kcat && keys::COMMON_KEYS.contains(&key);
            let line = lines.find(|(number, _)| *number == entry.line);
            let literal = line.and_then(|(_, line)| line.split_once('='));
            let value = match literal {
                Some((name, value))
                    if is_literal && is_credential_key(key) && name.trim() == key =>
                {
                    value.trim()
                }
                _ => &entry.value,
            };

            check(value)?;
            match config_providers::resolve_placeholders(value, &entries) {
                // A client that uses no registry must not fail because of these keys.
                Err(_) if keys::REGISTRY_KEYS.contains(&key) => settings.set(key, value),
                resolved => settings.set(key, resolved?),
            };
        }

        Ok(settings)
    }

    /// Sets a key, and removes its alternative: `sasl.password` replaces `sasl.password.file`, for
    /// example.
    pub fn set(&mut self, key: &str, value: impl Into<String>) -> &mut Self {
        let replaced = match key {
            "sasl.mechanism" => "sasl.mechanisms",
            "sasl.mechanisms" => "sasl.mechanism",
            "sasl.password" => "sasl.password.file",
            "sasl.password.file" => "sasl.password",
            "ssl.ca.location" => "ssl.truststore.location",
            "ssl.truststore.location" => "ssl.ca.location",
            _ => key,
        };

        self.0.remove(replaced);
        self.0.insert(key.to_owned(), value.into().into());
        self
    }

    /// Returns the comma-separated value of `bootstrap.servers`.
    pub fn bootstrap(&self) -> Option<&str> {
        self.get_any(&["bootstrap.servers", "metadata.broker.list"])
    }

    /// Returns the value of `client.id`.
    pub fn client_id(&self) -> Option<&str> {
        self.get("client.id")
    }

    /// Returns the comma-separated value of `schema.registry.url`.
    pub fn registry_urls(&self) -> Option<&str> {
        self.get("schema.registry.url")
    }

    /// Returns the `USER:PASSWORD` of `basic.auth.user.info`, which is a schema registry's login.
    pub fn registry_login(&self) -> Option<SecretString> {
        self.get("basic.auth.user.info").map(Into::into)
    }

    /// Returns the value of `security.protocol`.
    pub fn protocol(&self) -> Option<&str> {
        self.get("security.protocol")
    }

    /// Returns the value of `key`. An empty value counts as unset, because templates leave unused
    /// keys empty.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.get_raw(key).filter(|value| !value.is_empty())
    }

    /// Returns the value of `key`, even if it is empty.
    pub(crate) fn get_raw(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(ExposeSecret::expose_secret)
    }

    /// Returns the value of the first of `keys` that is set.
    pub(crate) fn get_any(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().find_map(|key| self.get(key))
    }

    /// Iterates over the non-empty settings. It skips [`keys::URLENCODE_KEY`], which templates set
    /// whatever the login is.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .keys()
            .filter(|key| *key != keys::URLENCODE_KEY)
            .filter_map(|key| Some((key.as_str(), self.get(key)?)))
    }

    /// Fails if [`Properties::set`] has added an unsupported key.
    pub(crate) fn check_keys(&self) -> Result<(), SecurityError> {
        let Some(key) = self.0.keys().find(|key| !keys::is_supported(key)) else {
            return Ok(());
        };
        Err(SecurityError::new(match keys::suggest_key(key) {
            Some(suggestion) => {
                format!("there is no client setting '{key}': did you mean {suggestion}?")
            }
            None => format!(
                "'{key}' has no effect: only bootstrap.servers, client.id, security.protocol, ssl.*, sasl.*, \
                 schema.registry.url and basic.auth.user.info are read"
            ),
        }))
    }
}

/// Returns whether the value of `key` is a user name, a password or a secret.
fn is_credential_key(key: &str) -> bool {
    [".password", ".secret", ".username"].iter().any(|suffix| key.ends_with(suffix))
}

/// Fails for a misspelt security key or a revocation list. Ignoring those would make the connection
/// less secure than the file specifies.
fn check_unsupported_key(entry: &Property) -> Result<(), SecurityError> {
    let line = entry.line;
    let key = &entry.name;
    if key == "ssl.crl.location" && !entry.value.is_empty() {
        let message = format!("line {line}: revocation lists are not supported: remove {key}");
        return Err(SecurityError::new(message));
    }

    match keys::suggest_key(key).filter(|_| keys::is_security_key(key)) {
        Some(suggestion) => Err(SecurityError::new(format!(
            "line {line}: there is no client setting '{key}': did you mean {suggestion}?"
        ))),
        None => Ok(()),
    }
}

/// Reads and decodes a file of less than 1 MiB.
pub(crate) fn read_text(path: &Path) -> Result<DecodedText, SecurityError> {
    let failed = |message: String| SecurityError::new(format!("{} {message}", path.display()));
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| failed(format!("can't be read: {error}")))?;

    if bytes.len() as u64 == FILE_BYTES_MAX {
        return Err(failed("is too large: it has 1 MiB or more".to_owned()));
    }
    DecodedText::decode(&bytes, path).map_err(|error| file_error(path, error))
}

/// Creates an error about the content of a file.
pub(crate) fn file_error(path: &Path, reason: impl Display) -> SecurityError {
    SecurityError::new(format!("{}: {reason}", path.display()))
}

/// Reads the first line of a file, without its line ending. Fails if that line is empty.
pub(crate) fn read_secret(path: &Path) -> Result<SecretString, SecurityError> {
    match read_text(path)?.first_line().map_err(|error| file_error(path, error))? {
        "" => Err(SecurityError::new(format!("the first line of {} is empty", path.display()))),
        line => Ok(line.into()),
    }
}
