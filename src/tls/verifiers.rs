//! Checks of the other side's certificate against a [`Trust`].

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

use crate::authority::Holder;
use crate::certificate::Certificate;
use crate::provider::provider;
use crate::trust::Trust;
use crate::trust_entry::TrustEntry;

/// Verifies the clients of a listener.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) is_required: bool,
    /// Otherwise only the client's signature of the handshake is checked.
    pub(crate) checks_chain: bool,
    /// The cluster's authority, if the certificates of its members pass too.
    pub(crate) nodes: Option<Trust>,
    trust: Trust,
    issuers: Vec<DistinguishedName>,
    /// None if no entry is an authority.
    authorities: Option<Arc<dyn ClientCertVerifier>>,
}

/// Verifies the servers that a client connects to.
#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) trust: Trust,
    pub(crate) checks_name: bool,
}

impl Clients {
    /// It requires a certificate, and checks the chain.
    pub(crate) fn new(trust: &Trust) -> Self {
        let authorities = WebPkiClientVerifier::builder_with_provider(trust.roots(), provider());
        Self {
            is_required: true,
            checks_chain: true,
            nodes: None,
            trust: trust.clone(),
            issuers: trust.issuers(),
            authorities: authorities.build().ok(),
        }
    }

    fn is_of_member(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> bool {
        let (Some(nodes), Ok(parsed)) = (&self.nodes, ParsedCertificate::try_from(leaf)) else {
            return false;
        };
        let roots = nodes.roots();
        let algorithms = provider().signature_verification_algorithms.all;
        matches!(Holder::of(leaf), Holder::Member(_))
            && verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)
                .is_ok()
    }
}

/// The methods that both kinds of verifier have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            verify_tls12_signature(message, leaf, signature, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            verify_tls13_signature(message, leaf, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            let algorithms = provider().signature_verification_algorithms;
            algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.checks_chain && !self.is_of_member(leaf, now) {
            verify(&self.trust, leaf, now, |_| {
                let authorities = self
                    .authorities
                    .as_ref()
                    .ok_or(CertificateError::UnknownIssuer)?;
                authorities
                    .verify_client_cert(leaf, intermediates, now)
                    .map(drop)
            })?;
        }
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.trust.roots();
        let algorithms = provider().signature_verification_algorithms.all;
        verify(&self.trust, leaf, now, |parsed| {
            verify_server_cert_signed_by_trust_anchor(
                parsed,
                &roots,
                intermediates,
                now,
                algorithms,
            )
        })?;
        if self.checks_name {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

/// An entry of the trust store needs no chain.
fn verify(
    trust: &Trust,
    leaf: &CertificateDer<'_>,
    now: UnixTime,
    check_chain: impl FnOnce(&ParsedCertificate<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(leaf)?;
    if trust.holds(leaf) {
        return Ok(check_dates(leaf, now)?);
    }
    let is_self_issued =
        || TrustEntry::read(leaf).is_some_and(|entry| entry.issuer == entry.subject);
    check_chain(&parsed).map_err(|why| match why {
        // rustls objects that it is an authority's, which is not what keeps it out.
        Error::InvalidCertificate(CertificateError::Other(_)) if is_self_issued() => {
            CertificateError::UnknownIssuer.into()
        }
        why => why,
    })
}

fn check_dates(leaf: &[u8], time: UnixTime) -> Result<(), CertificateError> {
    let certificate = Certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let unix =
        |at: TimestampMs| UnixTime::since_unix_epoch(Duration::from_millis(at.0.unsigned_abs()));
    match (unix(certificate.not_before), unix(certificate.not_after)) {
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
