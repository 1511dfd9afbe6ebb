//! The one error of this crate.

use std::fmt;

/// Security settings that can't be used. The text names the setting or the file, and says what to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecurityError(String);

impl SecurityError {
    pub(crate) fn new(text: impl fmt::Display) -> Self {
        Self(text.to_string())
    }
}

impl fmt::Display for SecurityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SecurityError {}

impl From<corelog_tls::Error> for SecurityError {
    fn from(error: corelog_tls::Error) -> Self {
        Self::new(error)
    }
}
