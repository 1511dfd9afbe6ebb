//! A node's TLS with other nodes: its certificate, and how far its cluster has come in turning TLS on.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use corelog_rt::BoxFuture;
use corelog_tls::authority::{Anchor, Holder, TrustList, peer_config, server_config};
use corelog_tls::{Acceptor, Connector, Identity};
use serde::{Deserialize, Serialize};

/// How a node with a certificate talks to others. It accepts TLS at every stage, on the same ports. A node moves on only
/// once all nodes have stored the stage before, and never moves back. So any two nodes can talk, whichever of them
/// restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// It dials without TLS, and may start without its certificate again.
    #[default]
    Off,
    /// It dials without TLS, and doesn't start without its certificate any more.
    Accept,
    /// It dials with TLS, and replaces the connections that it has made without.
    Dial,
    /// It refuses connections without TLS.
    Require,
}

/// Who sends a request: see [`crate::request`].
#[derive(Clone, Copy, Debug)]
pub struct Requester {
    pub address: SocketAddr,
    pub holder: Holder,
}

type Requests = dyn Fn(Requester, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync;

/// All threads of a node share it. Clones are the same.
#[derive(Clone)]
pub struct MutualTls(Arc<Inner>);

struct Inner {
    trusted: TrustList,
    acceptor: Acceptor,
    connector: Connector,
    state: Mutex<State>,
    requests: OnceLock<Box<Requests>>,
}

struct State {
    stage: Stage,
    wanted: Stage,
    plain_links: u32,
    is_forming: bool,
}

/// Counts a connection that a core makes without TLS, from before it is dialed until it has ended.
pub(crate) struct PlainLink(MutualTls);

impl Stage {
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
    pub fn new(anchor: &Anchor, identity: &Identity, stage: Stage) -> Self {
        let trusted = TrustList::of(anchor);
        Self(Arc::new(Inner {
            acceptor: Acceptor::from_config(server_config(&trusted, identity)),
            connector: Connector::from_config(peer_config(&trusted, identity)),
            trusted,
            state: Mutex::new(State {
                stage,
                wanted: stage,
                plain_links: 0,
                is_forming: false,
            }),
            requests: OnceLock::new(),
        }))
    }

    /// New connections show this certificate. Open ones stay, because a closed one would start elections.
    pub fn renew(&self, identity: &Identity) {
        let trusted = &self.0.trusted;
        let client = peer_config(trusted, identity);
        self.0.connector.replace_config(client);
        let server = server_config(trusted, identity);
        self.0.acceptor.replace_config(server);
    }

    pub fn trusted(&self) -> &TrustList {
        &self.0.trusted
    }

    /// Whether this node is about to form a new cluster with others, and has heard of no existing one.
    pub fn is_forming(&self) -> bool {
        self.with(|state| state.is_forming)
    }

    pub fn set_forming(&self, is_forming: bool) {
        self.with(|state| state.is_forming = is_forming);
    }

    pub fn stage(&self) -> Stage {
        self.with(|state| state.stage)
    }

    /// Asks for a stage. It counts only from [`MutualTls::advance`] on.
    pub fn want(&self, stage: Stage) {
        self.with(|state| state.wanted = state.wanted.max(stage));
    }

    /// The stage that was asked for since the last call, if this node isn't there yet.
    pub fn take_wanted(&self) -> Option<Stage> {
        self.with(|state| {
            Some(std::mem::take(&mut state.wanted)).filter(|wanted| *wanted > state.stage)
        })
    }

    /// The caller has stored this stage durably.
    pub fn advance(&self, stage: Stage) {
        self.with(|state| state.stage = state.stage.max(stage));
    }

    /// The connections without TLS that this node's cores have made, or are making. From [`Stage::Dial`] on it only
    /// falls.
    pub fn plain_links(&self) -> u32 {
        self.with(|state| state.plain_links)
    }

    /// Who answers requests. It is called on any thread, and must not block. A reply that takes 2 s is dropped.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn attend(
        &self,
        requests: impl Fn(Requester, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync + 'static,
    ) {
        assert!(self.0.requests.set(Box::new(requests)).is_ok());
    }

    /// None before [`MutualTls::attend`].
    pub(crate) async fn answer(&self, requester: Requester, request: Vec<u8>) -> Option<Vec<u8>> {
        Some(self.0.requests.get()?(requester, request).await)
    }

    pub(crate) fn acceptor(&self) -> &Acceptor {
        &self.0.acceptor
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// None if this node dials with TLS. One lock covers the look and the count: otherwise the node could confirm
    /// [`Stage::Dial`] between the two.
    pub(crate) fn plain_link(&self) -> Option<PlainLink> {
        self.with(|state| {
            let is_plain = state.stage < Stage::Dial;
            state.plain_links += u32::from(is_plain);
            is_plain.then(|| PlainLink(self.clone()))
        })
    }

    fn with<O>(&self, look: impl FnOnce(&mut State) -> O) -> O {
        look(&mut self.0.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for PlainLink {
    fn drop(&mut self) {
        self.0.with(|state| state.plain_links -= 1);
    }
}

impl std::fmt::Debug for MutualTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("MutualTls").field(&self.stage()).finish()
    }
}
