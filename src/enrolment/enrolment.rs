//! The joining side of a join token: a machine requests the authority from a node of the cluster.
//!
//! The handshake only succeeds with a node of the authority that the token names, so the token is
//! never sent to anybody else. `grants.rs` decides what the machine receives. Once it has the
//! authority's key, the machine generates its own key, which never leaves it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use corelog_membership::query::QUERY_INTERVAL;
use corelog_node_error::{Context, Error};
use corelog_peers::{MutualTls, TlsHandshakeFailure};
use corelog_tls::authority::{
    AuthorityKeyRing, JoinToken, JoinTokenError, TrustAnchor, key_holder_client_config,
};
use corelog_tls::{Connector, ExposeSecret, KeyWithChain, SecretString};
use futures_lite::future::or;
use tokio::time::sleep;

use crate::address_proof::{AddressProof, listen_on_reserved_port};
use crate::messages::{JoiningMachine, SecurityReply, SecurityRequest};
use crate::request_sender::{SendError, send_request};

/// How often the log repeats which nodes this node waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The lifetime of the certificate that a machine uses until it is admitted.
pub(super) const APPLICANT_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(600);
/// How often an applicant requests a new short-lived certificate.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// Exchanges a join token for credentials, on a machine that lacks the authority's key.
pub(super) struct TokenEnrolment {
    pub(super) token: JoinToken,
    /// A secret that makes all attempts of this machine count as one use of the token.
    pub(super) secret: SecretString,
    /// The incarnation of the local data directory.
    pub(super) incarnation: u64,
    /// The `host:port` of each node that may accept the token.
    pub(super) peer_names: Vec<String>,
}

/// The credentials that a machine has received for its token.
pub(super) enum GrantedCredentials {
    /// The authority's key, with which the node issues its own certificate.
    Key(AuthorityKeyRing),
    /// A short-lived certificate, and the trusted authorities, of which there is at least one.
    Certificate(KeyWithChain, Vec<TrustAnchor>),
}

impl TokenEnrolment {
    /// Presents the token until a node grants the authority's key or a short-lived certificate.
    ///
    /// # Errors
    /// If the token is rejected, or if retrying can't help.
    pub(super) async fn request_credentials(&self) -> Result<GrantedCredentials, Error> {
        self.send_join(self.machine()).await
    }

    /// Presents the token until a node grants the authority's key. The machine must be a member by
    /// now. Meanwhile it serves its [`AddressProof`] at `listen`, its address for peers.
    pub(super) async fn fetch_key(&self, listen: SocketAddr) -> Result<AuthorityKeyRing, Error> {
        let listener =
            listen_on_reserved_port(listen).with_context(|| format!("listen on {listen}"))?;
        let proof = AddressProof::from_secret(self.secret.expose_secret());
        let machine = JoiningMachine { needs_key: true, ..self.machine() };

        match or(self.send_join(machine), proof.serve(listener)).await? {
            GrantedCredentials::Key(keys) => Ok(keys),
            GrantedCredentials::Certificate(..) => {
                Err("a member has sent a certificate, and not the authority's key".into())
            }
        }
    }

    /// Renews the short-lived certificate periodically. Returns only when the token is rejected.
    pub(super) async fn renew_until_refused(&self, tls: &MutualTls) -> Error {
        loop {
            sleep(RENEW_INTERVAL).await;
            match self.request_credentials().await {
                Ok(GrantedCredentials::Certificate(identity, trusted)) => {
                    tls.trusted().replace(trusted);
                    tls.set_identity(&identity);
                }
                // The machine has just been admitted, and will learn that soon.
                Ok(GrantedCredentials::Key(_)) => {}
                Err(error) => return error,
            }
        }
    }

    /// Returns how this machine identifies itself in a join request.
    fn machine(&self) -> JoiningMachine {
        JoiningMachine {
            secret: self.secret.expose_secret().to_owned(),
            incarnation: self.incarnation,
            needs_key: false,
        }
    }

    /// Sends the join request to each node in turn, until one replies or retrying can't help.
    async fn send_join(&self, machine: JoiningMachine) -> Result<GrantedCredentials, Error> {
        if self.peer_names.is_empty() {
            return Err("the token needs a node to join: name one with --join HOST:9292".into());
        }

        let connector =
            Connector::from_config(key_holder_client_config(vec![self.token.authority()], None));
        let request = SecurityRequest::Join {
            token: self.token.encode().expose_secret().to_owned(),
            machine: Some(machine),
        };

        let mut next_log_at = Instant::now();
        loop {
            let mut failures = Vec::new();
            for name in &self.peer_names {
                match send_request(name, &connector, &request).await {
                    Ok(reply) => return parse_join_reply(&self.token, name, reply),
                    Err(error) => failures.push((name, error)),
                }
            }

            if let Some(error) = permanent_failure(&failures) {
                return Err(error.into());
            }

            if Instant::now() >= next_log_at {
                let details: Vec<_> =
                    failures.iter().map(|(name, error)| format!("{name} ({error})")).collect();
                tracing::info!("waits for a node that accepts its token: {}", details.join(", "));
                next_log_at = Instant::now() + LOG_INTERVAL;
            }
            sleep(QUERY_INTERVAL).await;
        }
    }
}

/// Extracts the credentials from the reply of the node `name`, and checks that they include the
/// authority that the token names.
fn parse_join_reply(
    token: &JoinToken,
    name: &str,
    reply: SecurityReply,
) -> Result<GrantedCredentials, Error> {
    let granted = match reply {
        SecurityReply::Refused(reason) => {
            return Err(reason).with_context(|| format!("{name} refuses this node"));
        }
        SecurityReply::Authority { pem } => {
            let keys = AuthorityKeyRing::from_pem(pem.as_bytes()).ok();
            keys.filter(|keys| keys.recognizes(token.authority())).map(GrantedCredentials::Key)
        }
        SecurityReply::Certificate { pem, trusted } => {
            let trusted: Vec<_> =
                trusted.iter().flat_map(|pem| TrustAnchor::from_pem(pem.as_bytes())).collect();
            let has_token_authority =
                trusted.iter().any(|anchor| anchor.fingerprint() == token.authority());
            let identity = KeyWithChain::from_pem(pem.as_bytes(), None).ok();
            identity
                .filter(|_| has_token_authority)
                .map(|identity| GrantedCredentials::Certificate(identity, trusted))
        }
        _ => None,
    };

    granted.ok_or_else(|| format!("{name} has not sent the authority that the token names").into())
}

/// Returns a message if retrying can't help: a node has another authority, or no node has TLS. A
/// node that is not started may still accept the token later.
fn permanent_failure(failures: &[(&String, SendError)]) -> Option<String> {
    let failed_with =
        |failure| failures.iter().filter(move |(_, error)| error.handshake == Some(failure));
    if let Some((name, _)) = failed_with(TlsHandshakeFailure::UnknownAuthority).next() {
        return Some(format!("this node can't join {name}: {}", JoinTokenError::WrongAuthority));
    }

    let (name, _) = failures.first()?;
    (failed_with(TlsHandshakeFailure::NotTls).count() == failures.len()).then(|| {
        format!(
            "this node can't join {name} by a token, because that node has no certificate. Restart the node of the \
             machine where `corelog security init` has run, and name that one in --join"
        )
    })
}
