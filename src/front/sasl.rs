//! What the node tells a listener about logins.

use std::time::Duration;

use corelog_auth::{Mechanism, Verifiers};
use corelog_tls::authority::TrustList;

/// The settings of one listener that requires a login.
#[derive(Clone, Debug)]
pub struct Sasl {
    /// Empty where only a node's key logs in.
    pub mechanisms: Vec<Mechanism>,
    pub verifiers: Verifiers,
    /// `connections.max.reauth.ms`: a client must log in again within this time. A token may end the session earlier.
    pub session_max: Option<Duration>,
    /// `connection.failed.authentication.delay.ms`: a refusal is sent after this time.
    pub failure_delay: Duration,
    /// The cluster's authority. A client with the certificate of one of its nodes needs no login.
    pub anchor: Option<TrustList>,
}

impl Default for Sasl {
    fn default() -> Self {
        Self {
            mechanisms: Mechanism::ALL.into(),
            verifiers: Verifiers::default(),
            session_max: None,
            failure_delay: Duration::from_millis(100),
            anchor: None,
        }
    }
}
