//! The authorities whose certificates one side accepts.

use std::fmt;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::certificate::Certificate;
use crate::error::{Error, ErrorKind};
use crate::formats::{self, Request};

/// Never empty. Cheap to clone.
#[derive(Clone)]
pub struct Trust {
    roots: Arc<RootCertStore>,
    certificates: Arc<[Certificate]>,
}

impl Trust {
    /// # Errors
    /// As [`Trust::from_der`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let contents = formats::read(pem, Request::Certificates { password: None })?;
        Self::from_der(contents.certificates)
    }

    /// # Errors
    /// There is no certificate, or one is corrupt.
    pub fn from_der(all: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        // Public bundles have old roots that only rustls reads. They are trusted, and not listed.
        let certificates = all.iter().filter_map(|der| Certificate::parse(der).ok());
        let certificates = certificates.collect();
        let mut roots = RootCertStore::empty();
        for der in all {
            let corrupt = |why| Error::format(format!("a certificate is corrupt ({why})"));
            roots.add(der).map_err(corrupt)?;
        }
        if roots.is_empty() {
            return Err(Error::format("there is no certificate"));
        }
        let roots = Arc::new(roots);
        Ok(Self {
            roots,
            certificates,
        })
    }

    /// The authorities of the operating system, or of `SSL_CERT_FILE`. They are not among [`Trust::certificates`].
    ///
    /// # Errors
    /// The host has none.
    pub fn of_host() -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            let text = "this host has no certificate authorities: set ssl.truststore.location";
            return Err(Error::new(ErrorKind::Setting, text));
        }
        Ok(Self {
            roots: Arc::new(roots),
            certificates: Arc::new([]),
        })
    }

    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    pub fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.roots)
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Trust({} authorities)", self.roots.len())
    }
}
