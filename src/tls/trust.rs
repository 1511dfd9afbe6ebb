//! The trust store of a client or a server.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{DistinguishedName, RootCertStore};

use crate::certificate::CertificateInfo;
use crate::error::{Error, ErrorKind};
use crate::formats::{self, StoreRequest};
use crate::trust_entry::{TrustEntry, TrustRole};

/// A non-empty set of trusted certificates. Cheap to clone.
///
/// As in Java, each entry is trusted itself, but only an authority extends that trust to the
/// certificates that it signs.
#[derive(Clone)]
pub struct TrustStore {
    /// The authorities among the entries. There may be none.
    roots: Arc<RootCertStore>,
    /// All trusted certificates, in DER.
    entries: Arc<BTreeSet<Vec<u8>>>,
    /// The entries that could be parsed. Empty for the host's trust store.
    certificates: Arc<[CertificateInfo]>,
}

impl TrustStore {
    /// Creates a trust store from the certificates in `pem`.
    ///
    /// # Errors
    /// The same as for [`TrustStore::from_der`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let contents = formats::parse_store(pem, StoreRequest::Certificates { password: None })?;
        Self::from_der(contents.certificates)
    }

    /// Creates a trust store from certificates in DER.
    ///
    /// # Errors
    /// If there is no certificate, or one is corrupt.
    pub fn from_der(encoded: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        // Public bundles have old roots that only rustls can parse. They are trusted, but not
        // listed.
        let certificates =
            encoded.iter().filter_map(|der| CertificateInfo::parse(der).ok()).collect();

        for der in &encoded {
            let corrupt =
                |error| Error::invalid_format(format!("a certificate is corrupt ({error})"));
            RootCertStore::empty().add(der.clone()).map_err(corrupt)?;
        }

        Self::from_entries(encoded, certificates)
            .ok_or_else(|| Error::invalid_format("there is no certificate"))
    }

    /// Loads the authorities of the operating system, or of `SSL_CERT_FILE`.
    /// [`TrustStore::certificates`] doesn't list them.
    ///
    /// # Errors
    /// If the host has none.
    pub fn from_system() -> Result<Self, Error> {
        let encoded = rustls_native_certs::load_native_certs().certs;
        Self::from_entries(encoded, Arc::new([])).ok_or_else(|| {
            let message = "this host has no certificate authorities: set ssl.truststore.location";
            Error::new(ErrorKind::Setting, message)
        })
    }

    /// Returns the names and dates of the entries that could be parsed.
    pub fn certificates(&self) -> &[CertificateInfo] {
        &self.certificates
    }

    /// Returns the entries that are authorities, as a root store for rustls.
    pub fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.roots)
    }

    /// Returns the sorted subjects of the entries that act as authorities, but may have been
    /// intended as a single client's certificate.
    pub fn ambiguous_authorities(&self) -> Vec<String> {
        let ambiguous =
            self.entries.iter().filter(|der| trust_role(der) == TrustRole::AmbiguousAuthority);
        let subjects = ambiguous.filter_map(|der| Some(CertificateInfo::parse(der).ok()?.subject));
        subjects.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns whether exactly this certificate, in DER, is an entry.
    pub(crate) fn contains(&self, certificate: &[u8]) -> bool {
        self.entries.contains(certificate)
    }

    /// Returns whether each entry of `other` is also an entry of this store.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.entries.is_superset(&other.entries)
    }

    /// Returns the issuer names that a server sends in its certificate request. A Java client
    /// presents a certificate only if its chain has one of these issuers.
    pub(crate) fn issuer_hints(&self) -> Vec<DistinguishedName> {
        let entries = self.entries.iter().filter_map(|der| TrustEntry::parse(der));
        let names = entries.map(|entry| match entry.role {
            TrustRole::EndEntity => entry.issuer,
            TrustRole::Authority | TrustRole::AmbiguousAuthority => entry.subject,
        });
        names.collect::<BTreeSet<_>>().into_iter().map(Into::into).collect()
    }

    /// Creates a trust store from `encoded` certificates and their parsed forms. Returns `None` if
    /// there is no entry.
    fn from_entries(
        encoded: Vec<CertificateDer<'static>>,
        certificates: Arc<[CertificateInfo]>,
    ) -> Option<Self> {
        let entries: BTreeSet<_> = encoded.iter().map(|der| der.to_vec()).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            encoded.into_iter().filter(|der| trust_role(der) != TrustRole::EndEntity),
        );

        (!entries.is_empty()).then(|| Self {
            roots: Arc::new(roots),
            entries: Arc::new(entries),
            certificates,
        })
    }
}

/// Returns the role of a certificate in a trust store. A malformed one counts as an end entity.
fn trust_role(certificate: &[u8]) -> TrustRole {
    TrustEntry::parse(certificate).map_or(TrustRole::EndEntity, |entry| entry.role)
}

impl fmt::Debug for TrustStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Trust({} authorities)", self.roots.len())
    }
}
