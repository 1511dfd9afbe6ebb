//! What a reader of any format is asked for, and what it gives.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use secrecy::SecretString;

use crate::error::{Error, ErrorKind};

/// In the order of the store.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    /// Keys and certificates. Where only one password is given, it serves for both.
    Keys {
        store_password: Option<&'a SecretString>,
        key_password: Option<&'a SecretString>,
    },
    /// Keys stay encrypted.
    Certificates { password: Option<&'a SecretString> },
}

impl Contents {
    pub(crate) fn extend(&mut self, other: Self) {
        self.keys.extend(other.keys);
        self.certificates.extend(other.certificates);
    }
}

impl<'a> Request<'a> {
    pub(super) fn wants_keys(self) -> bool {
        matches!(self, Self::Keys { .. })
    }

    pub(super) fn store_password(self) -> Option<&'a SecretString> {
        match self {
            Self::Keys {
                store_password,
                key_password,
            } => store_password.or(key_password),
            Self::Certificates { password } => password,
        }
    }

    pub(super) fn key_password(self) -> Option<&'a SecretString> {
        match self {
            Self::Keys {
                store_password,
                key_password,
            } => key_password.or(store_password),
            Self::Certificates { .. } => None,
        }
    }

    /// A checksum that depends on the password can't tell a wrong password from a changed file.
    pub(super) fn store_is_locked(self) -> Error {
        let setting = match self {
            Self::Keys { .. } => "ssl.keystore.password",
            Self::Certificates { .. } => "ssl.truststore.password",
        };
        let text = match self.store_password() {
            Some(_) => format!("the password is wrong, or the file is corrupt: check {setting}"),
            None => format!("the store has a password: set {setting}"),
        };
        Error::new(ErrorKind::Password, text)
    }

    pub(super) fn key_is_locked(self) -> Error {
        let text = match self.key_password() {
            Some(_) => "the password of the key is wrong: check ssl.key.password",
            None => "the key is encrypted: set ssl.key.password",
        };
        Error::new(ErrorKind::Password, text)
    }
}
