//! The errors of settings and of connections.

use std::sync::Arc;
use std::{fmt, io};

use crate::Mismatch;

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

/// Why a connection was not opened, or not logged in. Each client turns it into its own error.
#[derive(Debug)]
pub struct ConnectError {
    pub context: String,
    /// None if another try may succeed.
    pub mismatch: Option<Mismatch>,
    pub source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

impl ConnectError {
    /// The client's security settings don't fit the listener.
    pub fn mismatched(mismatch: Mismatch, context: String) -> Self {
        Self {
            context,
            mismatch: Some(mismatch),
            source: None,
        }
    }

    pub fn of_socket(address: &str, error: io::Error) -> Self {
        Self {
            context: format!("connect to {address}"),
            mismatch: None,
            source: Some(Arc::new(error)),
        }
    }

    /// None unless TLS has refused: see [`Mismatch::of_handshake`].
    pub fn of_tls(address: &str, error: &io::Error) -> Option<Self> {
        let mismatch = Mismatch::of_handshake(error)?;
        let why = format!("connect to {address}: {}", mismatch.cause(error));
        Some(Self::mismatched(mismatch, why))
    }

    pub fn has_no_tls(address: &str) -> Self {
        let why = format!("connect to {address}: the listener doesn't speak TLS");
        Self::mismatched(Mismatch::HasNoTls, why)
    }
}
