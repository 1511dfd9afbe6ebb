//! The authority's certificate, by which a node's certificate is verified.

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

use super::holder::Holder;
use crate::{Certificate, now, provider};

/// Base64 characters in a line of PEM (RFC 7468).
const PEM_LINE_BYTES: usize = 64;

#[derive(Clone, Debug)]
pub struct Anchor {
    der: CertificateDer<'static>,
    roots: Arc<RootCertStore>,
    not_after: TimestampMs,
}

/// SHA-256 of a certificate. It prints as `openssl x509 -fingerprint -sha256` does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint(pub(super) [u8; 32]);

impl Anchor {
    /// Takes the first certificate of the text.
    ///
    /// # Errors
    /// What is wrong, as the end of a sentence that starts with the file's name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let der = CertificateDer::from_pem_slice(pem).ok();
        der.and_then(Self::from_der)
            .ok_or_else(|| "holds no certificate in PEM".to_owned())
    }

    pub(super) fn from_der(der: CertificateDer<'static>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(der.clone()).ok()?;
        Some(Self {
            not_after: Certificate::parse(&der).ok()?.not_after,
            roots: Arc::new(roots),
            der,
        })
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.der
    }

    pub fn not_after(&self) -> TimestampMs {
        self.not_after
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.der)
    }

    pub fn pem(&self) -> String {
        let text = STANDARD.encode(&self.der);
        let lines = text.as_bytes().chunks(PEM_LINE_BYTES);
        let lines: Vec<_> = lines.map(String::from_utf8_lossy).collect();
        let lines = lines.join("\n");
        format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
    }

    /// Who holds a chain, leaf first, at this moment. It checks one signature.
    pub fn holder(&self, chain: &[CertificateDer<'_>]) -> Holder {
        let now = UnixTime::since_unix_epoch(since_epoch(now()));
        let node = chain.first().and_then(|leaf| self.node(leaf, now).ok());
        node.unwrap_or(Holder::Other)
    }

    /// Refuses all but a node's certificate. The authority signs these itself: an intermediate authority that the
    /// operator has made for clients can't make nodes.
    pub(super) fn node(
        &self,
        leaf: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<Holder, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, &[], now, algorithms)?;
        match Holder::of(leaf) {
            Holder::Other => Err(CertificateError::InvalidPurpose.into()),
            node => Ok(node),
        }
    }
}

/// Zero for a time before 1970.
pub(super) fn since_epoch(at: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(at.0).unwrap_or(0))
}

impl Fingerprint {
    pub(super) fn of(der: &[u8]) -> Self {
        let mut sum = [0; 32];
        sum.copy_from_slice(digest(&SHA256, der).as_ref());
        Self(sum)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02X}")).join(":"))
    }
}
