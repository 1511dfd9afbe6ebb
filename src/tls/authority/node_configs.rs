//! The configurations of rustls between nodes: TLS 1.3, and only certificates of nodes.
//!
//! Host names aren't checked, because nodes move. The greeting compares the certificate with the node id instead. No
//! session is resumed, so each connection shows a certificate that is valid then.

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

use super::anchor::{Anchor, Fingerprint};
use super::holder::Holder;
use super::trust_list::TrustList;
use crate::{Identity, provider};

/// For a port for peers. A machine that comes with a token has no certificate yet, so the handshake needs none. The
/// caller must look at [`super::Holder::of`] before it answers anything else.
pub fn server_config(trusted: &TrustList, identity: &Identity) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let mut config = builder
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(Arc::new(Callers(trusted.clone())))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified_key())));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

/// For a node that dials another one.
pub fn peer_config(trusted: &TrustList, identity: &Identity) -> ClientConfig {
    dialing(Callees::Peers(trusted.clone()), Some(identity))
}

/// To send a request to a node that has the key of one of these authorities. Nodes send its certificate behind their own.
pub fn client_config(authorities: Vec<Fingerprint>, identity: Option<&Identity>) -> ClientConfig {
    dialing(Callees::KeyHolders(authorities), identity)
}

fn dialing(callees: Callees, identity: Option<&Identity>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let builder = builder
        .expect("the provider has TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(callees));
    let mut config = match identity.map(Identity::certified_key) {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config
}

/// Verifies who connects to this node.
#[derive(Debug)]
struct Callers(TrustList);

/// Verifies the nodes that this one dials.
#[derive(Debug)]
enum Callees {
    Peers(TrustList),
    /// Requests carry tokens and keys, which no applicant may see.
    KeyHolders(Vec<Fingerprint>),
}

/// The methods that both kinds of verifier have.
macro_rules! signatures {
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

impl ClientCertVerifier for Callers {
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
        self.0.node(leaf, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

impl ServerCertVerifier for Callees {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::Peers(trusted) => {
                trusted.node(leaf, now)?;
            }
            Self::KeyHolders(named) => {
                let authority = others
                    .iter()
                    .find(|der| named.contains(&Fingerprint::of(der)));
                let anchor = authority.and_then(|der| Anchor::from_der(der.clone().into_owned()));
                let anchor = anchor.ok_or(CertificateError::UnknownIssuer)?;
                if anchor.node(leaf, now)? == Holder::Applicant {
                    return Err(Error::General("it waits for its admission".into()));
                }
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}
