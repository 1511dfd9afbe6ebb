//! The SASL settings of a listener.

use std::time::Duration;

use corelog_auth::{CredentialVerifiers, SaslMechanism};
use corelog_tls::authority::TrustList;

/// The settings of one listener that requires a login.
#[derive(Clone, Debug)]
pub struct SaslOptions {
    /// The enabled mechanisms. Empty if only a node's key can log in.
    pub mechanisms: Vec<SaslMechanism>,
    /// Verifies the credentials that are not stored in the metadata, such as tokens.
    pub verifiers: CredentialVerifiers,
    /// The time within which a client must log in again (`connections.max.reauth.ms`). A token may
    /// end the session earlier.
    pub session_max: Option<Duration>,
    /// The delay before a failed login is answered (`connection.failed.authentication.delay.ms`).
    pub failure_delay: Duration,
    /// The cluster's certificate authority. A client with the certificate of one of its nodes needs
    /// no SASL login.
    pub cluster_authority: Option<TrustList>,
}

impl Default for SaslOptions {
    fn default() -> Self {
        Self {
            mechanisms: SaslMechanism::ALL.into(),
            verifiers: CredentialVerifiers::default(),
            session_max: None,
            failure_delay: Duration::from_millis(100),
            cluster_authority: None,
        }
    }
}
