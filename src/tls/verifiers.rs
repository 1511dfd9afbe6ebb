//! Verifies the peer's certificate against a [`TrustStore`].

use std::sync::Arc;
use std::time::Duration;

use corelog_base::TimestampMs;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::authority::CertificateHolder;
use crate::certificate::CertificateInfo;
use crate::provider::provider;
use crate::trust::TrustStore;
use crate::trust_entry::TrustEntry;
use crate::version_1::{to_version_3, version_1_provider};

/// Verifies the certificates of a listener's clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    /// Whether a client must present a certificate.
    pub(crate) is_required: bool,
    /// Whether the certificate must be trusted. If false, only the client's handshake signature is
    /// verified.
    pub(crate) checks_chain: bool,
    /// The cluster's authority, if the certificates of member nodes are accepted too.
    pub(crate) cluster_authority: Option<TrustStore>,
    trust: TrustStore,
    /// The issuer names that the certificate request lists.
    issuer_hints: Vec<DistinguishedName>,
    /// Verifies chains against the authorities of the trust store. `None` if no entry is an
    /// authority.
    chain_verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// The same for chains whose leaf has X.509 version 1.
    version_1_chain_verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// Verifies the certificates of the servers that a client connects to.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: TrustStore,
    /// Whether the certificate must name the host that the client connects to.
    pub(crate) checks_host_name: bool,
}

impl ClientVerifier {
    /// Creates a verifier that requires a client certificate and verifies its chain.
    pub(crate) fn new(trust: &TrustStore) -> Self {
        let chain_verifier = |provider| {
            WebPkiClientVerifier::builder_with_provider(trust.roots(), provider).build().ok()
        };
        Self {
            is_required: true,
            checks_chain: true,
            cluster_authority: None,
            trust: trust.clone(),
            issuer_hints: trust.issuer_hints(),
            chain_verifier: chain_verifier(provider()),
            version_1_chain_verifier: chain_verifier(version_1_provider()),
        }
    }

    /// Returns whether this verifier has every trusted certificate of `earlier`.
    pub(crate) fn keeps_trust_of(&self, earlier: &Self) -> bool {
        let keeps_cluster_authority = earlier
            .cluster_authority
            .as_ref()
            .is_none_or(|old| self.cluster_authority.as_ref().is_some_and(|new| new.includes(old)));
        keeps_cluster_authority && self.trust.includes(&earlier.trust)
    }

    /// Returns whether `leaf` is a valid certificate that the cluster's authority issued to a
    /// member node.
    fn is_member_certificate(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> bool {
        let (Some(cluster_authority), Ok(parsed)) =
            (&self.cluster_authority, ParsedCertificate::try_from(leaf))
        else {
            return false;
        };

        let roots = cluster_authority.roots();
        let algorithms = provider().signature_verification_algorithms.all;
        matches!(CertificateHolder::from_certificate(leaf), CertificateHolder::Member(_))
            && verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)
                .is_ok()
    }
}

/// Implements the handshake signature methods that client and server verifiers share.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            let converted = to_version_3(leaf);
            let leaf = converted.as_ref().unwrap_or(leaf);
            verify_tls12_signature(message, leaf, signature, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            let converted = to_version_3(leaf);
            let leaf = converted.as_ref().unwrap_or(leaf);
            verify_tls13_signature(message, leaf, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            let algorithms = provider().signature_verification_algorithms;
            algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuer_hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.checks_chain && !self.is_member_certificate(leaf, now) {
            verify_leaf(&self.trust, leaf, now, || {
                let converted = to_version_3(leaf);
                let (leaf, chain_verifier) = match &converted {
                    Some(converted) => (converted, &self.version_1_chain_verifier),
                    None => (leaf, &self.chain_verifier),
                };
                chain_verifier
                    .as_ref()
                    .ok_or(CertificateError::UnknownIssuer)?
                    .verify_client_cert(leaf, intermediates, now)
                    .map(drop)
            })?;
        }

        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.trust.roots();
        let converted = to_version_3(leaf);
        let (parsed, provider) = match &converted {
            Some(converted) => (ParsedCertificate::try_from(converted)?, version_1_provider()),
            None => (ParsedCertificate::try_from(leaf)?, provider()),
        };
        let algorithms = provider.signature_verification_algorithms.all;

        verify_leaf(&self.trust, leaf, now, || {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                intermediates,
                now,
                algorithms,
            )
        })?;
        if self.checks_host_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

/// Verifies `leaf` with `check_chain`. If `leaf` is itself an entry of the trust store, only its
/// validity period is checked.
fn verify_leaf(
    trust: &TrustStore,
    leaf: &CertificateDer<'_>,
    now: UnixTime,
    check_chain: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    ParsedCertificate::try_from(to_version_3(leaf).as_ref().unwrap_or(leaf))?;

    if trust.contains(leaf) {
        return Ok(check_validity_period(leaf, now)?);
    }

    let is_self_issued =
        || TrustEntry::parse(leaf).is_some_and(|entry| entry.issuer == entry.subject);
    check_chain().map_err(|error| match error {
        // rustls complains that an authority is used as a leaf. The real problem is that the
        // self-signed certificate is not trusted.
        Error::InvalidCertificate(CertificateError::Other(_)) if is_self_issued() => {
            CertificateError::UnknownIssuer.into()
        }
        error => error,
    })
}

/// Checks that the certificate `leaf`, in DER, is valid at `time`.
fn check_validity_period(leaf: &[u8], time: UnixTime) -> Result<(), CertificateError> {
    let certificate = CertificateInfo::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let to_unix_time = |timestamp: TimestampMs| {
        UnixTime::since_unix_epoch(Duration::from_millis(timestamp.0.unsigned_abs()))
    };

    match (to_unix_time(certificate.not_before), to_unix_time(certificate.not_after)) {
        (not_before, _) if time < not_before => {
            Err(CertificateError::NotValidYetContext { time, not_before })
        }
        (_, not_after) if time > not_after => {
            Err(CertificateError::ExpiredContext { time, not_after })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "verifiers_test.rs"]
mod tests;
