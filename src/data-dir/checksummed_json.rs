//! Small JSON files with a checksum, so that a start detects a flipped bit even if the file still
//! parses.
//!
//! The field `crc32c` has 8 hex digits. It is the checksum of the rest of the object, written with
//! sorted keys and without spaces. Files from builds without this field are read unchecked.

use std::fmt;
use std::io;
use std::path::Path;

use corelog_cluster::FEATURE_LEVEL_MAX;
use corelog_rt::Runtime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const CHECKSUM_FIELD: &str = "crc32c";

/// The reason why a checksummed file of the data directory can't be used.
///
/// It displays as the rest of a sentence that begins with the file's name.
#[derive(Debug)]
pub enum FileError {
    /// The operating system failed to read the file.
    Unreadable(io::Error),
    /// The file has a wrong checksum, is not the expected JSON, or has an invalid field.
    Corrupt(io::Error),
    /// The cluster id in `node.json` can't be parsed.
    InvalidClusterId,
    /// The file's format is newer than this release can read.
    UnsupportedVersion { version: u32, version_max: u32 },
    /// The data has a higher feature level than this release supports.
    UnsupportedFeatureLevel(u16),
}

impl FileError {
    /// Returns [`FileError::Corrupt`] for a field with an invalid value.
    pub(crate) fn invalid_field(reason: &str) -> Self {
        Self::Corrupt(io::Error::new(io::ErrorKind::InvalidData, reason))
    }

    /// Returns whether the file is intact, but only a newer release of corelog can use it.
    pub(crate) fn needs_newer_release(&self) -> bool {
        matches!(self, Self::UnsupportedVersion { .. } | Self::UnsupportedFeatureLevel(_))
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(source) => write!(f, "cannot be read ({source})"),
            Self::Corrupt(source) => write!(f, "is corrupt ({source})"),
            Self::InvalidClusterId => f.write_str("has no cluster id"),
            Self::UnsupportedVersion { version, version_max } => write!(
                f,
                "has version {version}, and this program reads versions up to {version_max}: \
                 start the newer version of corelog that wrote it"
            ),
            Self::UnsupportedFeatureLevel(level) => write!(
                f,
                "has feature level {level}, and this program supports levels up \
                 to {FEATURE_LEVEL_MAX}: start the newer version of corelog that wrote it"
            ),
        }
    }
}

impl std::error::Error for FileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Unreadable(source) | Self::Corrupt(source) => Some(source),
            _ => None,
        }
    }
}

/// Serializes `stored` as a JSON object, and adds the checksum field.
pub(crate) fn encode_checksummed<T: Serialize>(stored: &T) -> io::Result<Vec<u8>> {
    let mut value = serde_json::to_value(stored)?;
    let crc = checksum(&value);
    if let Value::Object(fields) = &mut value {
        fields.insert(CHECKSUM_FIELD.to_owned(), Value::String(crc));
    }
    Ok(serde_json::to_vec(&value)?)
}

/// Parses a JSON object, and verifies its checksum if it has one.
///
/// # Errors
/// If the bytes are not the expected object, or the checksum doesn't match.
pub(crate) fn decode_checksummed<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let mut value: Value = serde_json::from_slice(bytes)?;
    let stored_crc = value.as_object_mut().and_then(|fields| fields.remove(CHECKSUM_FIELD));
    if stored_crc.is_some_and(|stored_crc| stored_crc != Value::String(checksum(&value))) {
        let reason = "its checksum does not match";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }

    Ok(serde_json::from_value(value)?)
}

/// Decodes a checksummed file with a `version` field, and distinguishes a newer format from
/// corruption.
///
/// # Errors
/// If the file is corrupt, or its version is above `version_max`.
pub fn decode_versioned<T: DeserializeOwned>(
    bytes: &[u8],
    version_max: u32,
) -> Result<T, FileError> {
    /// The one field that all versions of a file have.
    #[derive(serde::Deserialize)]
    struct Versioned {
        version: u32,
    }

    // Read the version by itself first, because a newer file may not parse as `T`.
    let Versioned { version } = decode_checksummed(bytes).map_err(FileError::Corrupt)?;
    if version > version_max {
        return Err(FileError::UnsupportedVersion { version, version_max });
    }

    decode_checksummed(bytes).map_err(FileError::Corrupt)
}

/// Durably replaces the file `name` in `dir` with `stored` as checksummed JSON.
pub async fn write_checksummed<T: Serialize>(
    rt: &Runtime,
    dir: &Path,
    name: &str,
    stored: &T,
) -> io::Result<()> {
    rt.write_small(&dir.join(name), encode_checksummed(stored)?).await
}

/// Returns the CRC-32C of the compact JSON text, in hex. The text is canonical, because a `Value`
/// sorts its keys.
fn checksum(value: &Value) -> String {
    format!("{:08x}", corelog_base::crc32c(value.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Stored {
        version: u32,
        names: Vec<String>,
    }

    #[test]
    fn no_flipped_bit_changes_the_decoded_value() {
        let stored =
            Stored { version: 1, names: vec!["533c5d990de72598".to_owned(), "x".to_owned()] };
        let bytes = encode_checksummed(&stored).unwrap();
        assert_eq!(decode_checksummed::<Stored>(&bytes).unwrap(), stored);

        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = decode_checksummed::<Stored>(&flipped) {
                assert_eq!(read, stored, "bit {bit}");
            }
        }
    }

    #[test]
    fn a_file_without_a_checksum_is_read() {
        let read: Stored = decode_checksummed(b"{\"version\":1,\"names\":[]}").unwrap();
        assert_eq!(read.version, 1);
    }
}
