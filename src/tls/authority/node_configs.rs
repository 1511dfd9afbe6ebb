//! The rustls configurations for connections between nodes: only TLS 1.3, and only node
//! certificates.
//!
//! Host names aren't checked, because nodes change their addresses. Instead, the greeting of the
//! peer protocol compares the certificate with the node id. Sessions are never resumed, so each
//! connection presents a currently valid certificate.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    PeerIncompatible, ServerConfig, SignatureScheme,
};

use super::anchor::{Fingerprint, TrustAnchor};
use super::holder::CertificateHolder;
use super::trust_list::TrustList;
use crate::{KeyWithChain, provider};

/// Builds the TLS configuration of the listener for other nodes.
///
/// The client certificate is optional, because a machine that joins with a token has none yet. The
/// caller must check [`super::CertificateHolder::from_certificate`] before it serves any other
/// request.
pub fn peer_server_config(trusted: &TrustList, identity: &KeyWithChain) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let mut config = builder
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(Arc::new(InboundPeerVerifier(trusted.clone())))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified_key())));

    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

/// Builds the TLS configuration with which a node connects to other nodes.
pub fn peer_client_config(trusted: &TrustList, identity: &KeyWithChain) -> ClientConfig {
    build_client_config(OutboundPeerVerifier::Peers(trusted.clone()), Some(identity))
}

/// Builds the TLS configuration for a request to a node that has the key of one of `authorities`.
///
/// Fingerprints are sufficient, because a node sends the authority's certificate after its own.
pub fn key_holder_client_config(
    authorities: Vec<Fingerprint>,
    identity: Option<&KeyWithChain>,
) -> ClientConfig {
    build_client_config(OutboundPeerVerifier::KeyHolders(authorities), identity)
}

/// Builds a TLS 1.3 client configuration without session resumption and SNI.
fn build_client_config(
    verifier: OutboundPeerVerifier,
    identity: Option<&KeyWithChain>,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let builder = builder
        .expect("the provider has TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let mut config = match identity.map(KeyWithChain::certified_key) {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };

    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config
}

/// Verifies the node certificates of incoming connections.
#[derive(Debug)]
struct InboundPeerVerifier(TrustList);

/// Verifies the certificate of a node to which this process connects.
#[derive(Debug)]
enum OutboundPeerVerifier {
    /// Accepts every node certificate of a trusted authority.
    Peers(TrustList),
    /// Accepts node certificates of the authorities with these fingerprints, except those of
    /// applicants. The requests carry tokens and keys, which an applicant must not see.
    KeyHolders(Vec<Fingerprint>),
}

/// Implements the handshake signature methods that client and server verifiers share.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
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

impl ClientCertVerifier for InboundPeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_node_certificate(leaf, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl ServerCertVerifier for OutboundPeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::Peers(trusted) => {
                trusted.verify_node_certificate(leaf, now)?;
            }
            Self::KeyHolders(fingerprints) => {
                let authority = intermediates
                    .iter()
                    .find(|der| fingerprints.contains(&Fingerprint::compute(der)));
                let anchor =
                    authority.and_then(|der| TrustAnchor::from_der(der.clone().into_owned()));
                let anchor = anchor.ok_or(CertificateError::UnknownIssuer)?;
                if anchor.verify_node_certificate(leaf, now)? == CertificateHolder::Applicant {
                    return Err(Error::General(
                        "the node is not admitted to the cluster yet".into(),
                    ));
                }
            }
        }

        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}
