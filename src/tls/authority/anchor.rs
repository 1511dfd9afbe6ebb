//! The certificate of the cluster's authority, against which node certificates are verified.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use corelog_base::TimestampMs;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};

use super::holder::CertificateHolder;
use crate::{CertificateInfo, Error, now, provider};

/// The number of base64 characters per line of PEM (RFC 7468).
const PEM_LINE_BYTES: usize = 64;

/// The certificate of the cluster's authority, without its private key. It verifies node
/// certificates.
#[derive(Clone, Debug)]
pub struct TrustAnchor {
    der: CertificateDer<'static>,
    /// A root store that contains only this certificate.
    roots: Arc<RootCertStore>,
    not_after: TimestampMs,
}

/// The SHA-256 digest of a certificate. It is displayed as by `openssl x509 -fingerprint -sha256`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint(pub(super) [u8; 32]);

impl TrustAnchor {
    /// Parses the first certificate in `pem`.
    ///
    /// # Errors
    /// If there is no valid certificate. The message is meant to follow the file's name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let der = CertificateDer::from_pem_slice(pem).ok();
        der.and_then(Self::from_der)
            .ok_or_else(|| Error::invalid_format("holds no certificate in PEM"))
    }

    /// Parses a certificate in DER. Returns `None` if it is malformed.
    pub(super) fn from_der(der: CertificateDer<'static>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(der.clone()).ok()?;
        Some(Self {
            not_after: CertificateInfo::parse(&der).ok()?.not_after,
            roots: Arc::new(roots),
            der,
        })
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Returns the time at which the authority's certificate expires.
    pub fn not_after(&self) -> TimestampMs {
        self.not_after
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::compute(&self.der)
    }

    /// Encodes the certificate as PEM.
    pub fn to_pem(&self) -> String {
        let text = STANDARD.encode(&self.der);
        let lines: Vec<_> =
            text.as_bytes().chunks(PEM_LINE_BYTES).map(String::from_utf8_lossy).collect();
        let lines = lines.join("\n");
        format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
    }

    /// Verifies the first certificate of `chain` at the current time, and returns its holder.
    /// Returns [`CertificateHolder::Other`] unless it is a valid node certificate of this
    /// authority. This costs one signature check.
    pub fn verified_holder(&self, chain: &[CertificateDer<'_>]) -> CertificateHolder {
        let now = UnixTime::since_unix_epoch(since_epoch(now()));
        let holder = chain.first().and_then(|leaf| self.verify_node_certificate(leaf, now).ok());
        holder.unwrap_or(CertificateHolder::Other)
    }

    /// Verifies that `leaf` is a node certificate that this authority signed directly, and returns
    /// its holder.
    ///
    /// Intermediates are not accepted, so an intermediate authority that the operator created for
    /// clients can't issue node certificates.
    pub(super) fn verify_node_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<CertificateHolder, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, &[], now, algorithms)?;
        match CertificateHolder::from_certificate(leaf) {
            CertificateHolder::Other => Err(CertificateError::InvalidPurpose.into()),
            holder => Ok(holder),
        }
    }
}

/// Converts a timestamp to the duration since 1970, or to zero if it is earlier.
pub(super) fn since_epoch(timestamp: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(timestamp.0).unwrap_or(0))
}

impl Fingerprint {
    /// Computes the SHA-256 fingerprint of `der`.
    pub(super) fn compute(der: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, der).as_ref());
        Self(bytes)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| hex::encode_upper([byte])).join(":"))
    }
}
