//! A node's TLS with other nodes: its certificate, and its progress in turning TLS on.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use corelog_rt::BoxFuture;
use corelog_tls::authority::{
    CertificateHolder, TrustAnchor, TrustList, peer_client_config, peer_server_config,
};
use corelog_tls::{Acceptor, Connector, KeyWithChain};
use serde::{Deserialize, Serialize};

/// A step in turning on TLS between nodes.
///
/// A node with a certificate accepts TLS at every stage, on the same ports. It advances only once
/// all nodes have stored the previous stage, and never goes back. So any two nodes can connect,
/// whichever of them restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerTlsStage {
    /// The node dials without TLS, and may still restart without its certificate.
    #[default]
    Off,
    /// The node dials without TLS, and no longer starts without its certificate.
    Accept,
    /// The node dials with TLS, and replaces its outgoing plaintext connections.
    Dial,
    /// The node refuses connections without TLS.
    Require,
}

/// The sender of a security request. See [`crate::request()`].
#[derive(Clone, Copy, Debug)]
pub struct Requester {
    pub address: SocketAddr,
    /// The identity in the sender's certificate, or [`CertificateHolder::Other`] without one.
    pub holder: CertificateHolder,
}

/// Turns the body of a security request into the body of its reply.
type RequestHandler = dyn Fn(Requester, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync;

/// A node's TLS state for peer connections: its certificate, the trusted authorities and its
/// [`PeerTlsStage`]. Clones share the state across threads.
#[derive(Clone)]
pub struct MutualTls(Arc<MutualTlsInner>);

/// The state that all clones of a [`MutualTls`] share.
struct MutualTlsInner {
    trusted: TrustList,
    acceptor: Acceptor,
    connector: Connector,
    state: Mutex<RolloutState>,
    request_handler: OnceLock<Box<RequestHandler>>,
}

/// This node's progress in turning on TLS.
struct RolloutState {
    /// The stage in effect, which is stored durably.
    stage: PeerTlsStage,
    /// The stage that an operator has requested, which may not be stored yet.
    requested_stage: PeerTlsStage,
    /// The number of outgoing plaintext connections, open or being dialed.
    plain_links: u32,
    /// Whether this node is about to form a new cluster.
    is_forming: bool,
}

/// Counts one outgoing plaintext connection, from before it is dialed until the guard is dropped.
pub(crate) struct PlaintextGuard(MutualTls);

impl PeerTlsStage {
    /// Returns the stage's name in JSON and in the output of commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Dial => "dial",
            Self::Require => "require",
        }
    }
}

impl MutualTls {
    /// Creates the state of a node that presents `identity`, and trusts the authority `anchor`.
    pub fn new(anchor: &TrustAnchor, identity: &KeyWithChain, stage: PeerTlsStage) -> Self {
        let trusted = TrustList::new(anchor);
        Self(Arc::new(MutualTlsInner {
            acceptor: Acceptor::from_config(peer_server_config(&trusted, identity)),
            connector: Connector::from_config(peer_client_config(&trusted, identity)),
            trusted,
            state: Mutex::new(RolloutState {
                stage,
                requested_stage: stage,
                plain_links: 0,
                is_forming: false,
            }),
            request_handler: OnceLock::new(),
        }))
    }

    /// Replaces the certificate for new connections. Open ones stay, because closing them would
    /// start elections.
    pub fn set_identity(&self, identity: &KeyWithChain) {
        let trusted = &self.0.trusted;
        let client = peer_client_config(trusted, identity);
        self.0.connector.replace_config(client);
        let server = peer_server_config(trusted, identity);
        self.0.acceptor.replace_config(server);
    }

    /// Returns the trusted authorities, which the caller may replace.
    pub fn trusted(&self) -> &TrustList {
        &self.0.trusted
    }

    /// Returns whether this node is about to form a new cluster with others, and has found no
    /// existing one.
    pub fn is_forming(&self) -> bool {
        self.with(|state| state.is_forming)
    }

    pub fn set_forming(&self, is_forming: bool) {
        self.with(|state| state.is_forming = is_forming);
    }

    pub fn stage(&self) -> PeerTlsStage {
        self.with(|state| state.stage)
    }

    /// Requests a stage. It takes effect only with [`MutualTls::advance`].
    pub fn request_stage(&self, stage: PeerTlsStage) {
        self.with(|state| state.requested_stage = state.requested_stage.max(stage));
    }

    /// Returns the stage that was requested since the last call, unless this node has reached it.
    pub fn take_requested_stage(&self) -> Option<PeerTlsStage> {
        self.with(|state| {
            Some(std::mem::take(&mut state.requested_stage))
                .filter(|requested| *requested > state.stage)
        })
    }

    /// Puts a later stage into effect. The caller must have stored it durably.
    pub fn advance(&self, stage: PeerTlsStage) {
        self.with(|state| state.stage = state.stage.max(stage));
    }

    /// Returns the number of outgoing plaintext connections, open or being dialed. From
    /// [`PeerTlsStage::Dial`] on, it only falls.
    pub fn plain_links(&self) -> u32 {
        self.with(|state| state.plain_links)
    }

    /// Sets the handler of security requests. The handler is called on any thread, and must not
    /// block. A reply that takes 2 s is dropped.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_request_handler(
        &self,
        handler: impl Fn(Requester, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync + 'static,
    ) {
        assert!(self.0.request_handler.set(Box::new(handler)).is_ok());
    }

    /// Runs the handler, and returns its reply. `None` before [`MutualTls::set_request_handler`].
    pub(crate) async fn handle_request(
        &self,
        requester: Requester,
        request: Vec<u8>,
    ) -> Option<Vec<u8>> {
        Some(self.0.request_handler.get()?(requester, request).await)
    }

    pub(crate) fn acceptor(&self) -> &Acceptor {
        &self.0.acceptor
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// Counts a new plaintext connection, or returns `None` if this node dials with TLS. One lock
    /// covers the check and the count. Otherwise the node could confirm [`PeerTlsStage::Dial`]
    /// between the two.
    pub(crate) fn try_dial_plaintext(&self) -> Option<PlaintextGuard> {
        self.with(|state| {
            let is_plain = state.stage < PeerTlsStage::Dial;
            state.plain_links += u32::from(is_plain);
            is_plain.then(|| PlaintextGuard(self.clone()))
        })
    }

    fn with<O>(&self, visit: impl FnOnce(&mut RolloutState) -> O) -> O {
        visit(&mut self.0.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for PlaintextGuard {
    fn drop(&mut self) {
        self.0.with(|state| state.plain_links -= 1);
    }
}

impl std::fmt::Debug for MutualTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("MutualTls").field(&self.stage()).finish()
    }
}
