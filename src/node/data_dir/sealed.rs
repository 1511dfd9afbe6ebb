//! Small JSON files that a start believes: a flipped bit that still parses must not be believed.
//!
//! The field `crc32c`, 8 hex digits, is the sum of the object without it, written with its keys in
//! order and without spaces. Files of builds that had no such field are read without a check.

use std::fmt;
use std::io;
use std::path::Path;

use corelog_cluster::LEVEL;
use corelog_rt::Runtime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const FIELD: &str = "crc32c";

/// The reason why a checksummed file of the data directory can't be used.
///
/// It displays as the rest of a sentence that begins with the file's name.
#[derive(Debug)]
pub(crate) enum FileError {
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
        matches!(
            self,
            Self::UnsupportedVersion { .. } | Self::UnsupportedFeatureLevel(_)
        )
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(source) => write!(f, "cannot be read ({source})"),
            Self::Corrupt(source) => write!(f, "is corrupt ({source})"),
            Self::InvalidClusterId => f.write_str("has no cluster id"),
            Self::UnsupportedVersion {
                version,
                version_max,
            } => write!(
                f,
                "has version {version}, and this program reads versions up to {version_max}: \
                 start the newer version of corelog that wrote it"
            ),
            Self::UnsupportedFeatureLevel(level) => write!(
                f,
                "says that this data has feature level {level}, and this program knows levels up \
                 to {LEVEL}: start the newer version of corelog that wrote it"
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

/// The object's text, with its sum.
pub(crate) fn seal<T: Serialize>(stored: &T) -> io::Result<Vec<u8>> {
    let mut value = serde_json::to_value(stored)?;
    let sum = sum(&value);
    if let Value::Object(fields) = &mut value {
        fields.insert(FIELD.to_owned(), Value::String(sum));
    }
    Ok(serde_json::to_vec(&value)?)
}

/// # Errors
/// Text that is no such object, or whose sum is another one.
pub(crate) fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let mut value: Value = serde_json::from_slice(bytes)?;
    let found = value
        .as_object_mut()
        .and_then(|fields| fields.remove(FIELD));
    if found.is_some_and(|found| found != Value::String(sum(&value))) {
        let why = "its checksum does not match";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(serde_json::from_value(value)?)
}

/// As [`unseal`], of a file that has a version: one of a newer program is told from damage.
///
/// # Errors
/// If the file is corrupt, or its version is above `newest`.
pub(crate) fn unseal_at<T: DeserializeOwned>(bytes: &[u8], newest: u32) -> Result<T, FileError> {
    #[derive(serde::Deserialize)]
    struct Versioned {
        version: u32,
    }
    let Versioned { version } = unseal(bytes).map_err(FileError::Corrupt)?;
    if version > newest {
        return Err(FileError::UnsupportedVersion {
            version,
            version_max: newest,
        });
    }
    unseal(bytes).map_err(FileError::Corrupt)
}

/// Replaces a file of the directory by a sealed object. Durable when it returns.
pub(crate) async fn write<T: Serialize>(
    rt: &Runtime,
    dir: &Path,
    name: &str,
    stored: &T,
) -> io::Result<()> {
    rt.write_small(&dir.join(name), seal(stored)?).await
}

/// Keys are in order: the map of a `Value` is sorted.
fn sum(value: &Value) -> String {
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
    fn no_flipped_bit_is_believed() {
        let stored = Stored {
            version: 1,
            names: vec!["533c5d990de72598".to_owned(), "x".to_owned()],
        };
        let bytes = seal(&stored).unwrap();
        assert_eq!(unseal::<Stored>(&bytes).unwrap(), stored);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = unseal::<Stored>(&flipped) {
                assert_eq!(read, stored, "bit {bit}");
            }
        }
    }

    #[test]
    fn a_file_without_a_sum_is_read() {
        let read: Stored = unseal(b"{\"version\":1,\"names\":[]}").unwrap();
        assert_eq!(read.version, 1);
    }
}
