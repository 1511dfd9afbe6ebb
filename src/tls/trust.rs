//! The certificates that one side trusts. As in Java, each vouches for itself, and only authorities for others.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{DistinguishedName, RootCertStore};

use crate::certificate::Certificate;
use crate::error::{Error, ErrorKind};
use crate::formats::{self, Request};
use crate::trust_entry::{Role, TrustEntry};

/// Never empty. Cheap to clone.
#[derive(Clone)]
pub struct Trust {
    /// The authorities among the entries. There may be none.
    roots: Arc<RootCertStore>,
    /// In DER.
    entries: Arc<BTreeSet<Vec<u8>>>,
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
        for der in &all {
            let corrupt = |why| Error::format(format!("a certificate is corrupt ({why})"));
            RootCertStore::empty().add(der.clone()).map_err(corrupt)?;
        }
        Self::of(all, certificates).ok_or_else(|| Error::format("there is no certificate"))
    }

    /// The authorities of the operating system, or of `SSL_CERT_FILE`. They are not among [`Trust::certificates`].
    ///
    /// # Errors
    /// The host has none.
    pub fn of_host() -> Result<Self, Error> {
        let all = rustls_native_certs::load_native_certs().certs;
        Self::of(all, Arc::new([])).ok_or_else(|| {
            let text = "this host has no certificate authorities: set ssl.truststore.location";
            Error::new(ErrorKind::Setting, text)
        })
    }

    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    pub fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.roots)
    }

    /// The subjects of the authorities that may have been meant as one client's certificate, sorted.
    pub fn doubtful_authorities(&self) -> Vec<String> {
        let doubtful = self
            .entries
            .iter()
            .filter(|der| role(der) == Role::DoubtfulAuthority);
        let subjects = doubtful.filter_map(|der| Some(Certificate::parse(der).ok()?.subject));
        subjects.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether this very certificate is an entry.
    pub(crate) fn holds(&self, certificate: &[u8]) -> bool {
        self.entries.contains(certificate)
    }

    /// A server names these to its clients. Java's show a certificate only if its chain has one of these issuers.
    pub(crate) fn issuers(&self) -> Vec<DistinguishedName> {
        let entries = self.entries.iter().filter_map(|der| TrustEntry::read(der));
        let names = entries.map(|entry| match entry.role {
            Role::EndEntity => entry.issuer,
            Role::Authority | Role::DoubtfulAuthority => entry.subject,
        });
        names
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(Into::into)
            .collect()
    }

    fn of(all: Vec<CertificateDer<'static>>, certificates: Arc<[Certificate]>) -> Option<Self> {
        let entries: BTreeSet<_> = all.iter().map(|der| der.to_vec()).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(all.into_iter().filter(|der| role(der) != Role::EndEntity));
        (!entries.is_empty()).then(|| Self {
            roots: Arc::new(roots),
            entries: Arc::new(entries),
            certificates,
        })
    }
}

fn role(certificate: &[u8]) -> Role {
    TrustEntry::read(certificate).map_or(Role::EndEntity, |entry| entry.role)
}

impl fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Trust({} authorities)", self.roots.len())
    }
}
