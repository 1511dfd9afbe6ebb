//! The transport between nodes: it carries frames from a core of one node to a core of another.
//!
//! [`PeerEndpoint`] is one core's endpoint. It listens on its own port, and connects when there is
//! something to send. It notifies its [`FrameReceiver`] of received frames, and of which nodes are
//! reachable. Frames may be lost, so the protocols above retry. A loss that is known at once is
//! returned to the sender.
//!
//! [`send_identity_query`] and [`serve_without_cluster`] are for nodes that are still looking for
//! their cluster. [`DataDirAgeMonitor`] detects whether this node's data directory is a restored
//! backup. With [`MutualTls`], all traffic uses TLS; `credentials.rs` lists what each certificate
//! permits.
//!
//! This crate doesn't interpret frames, and resolves no host names. It delivers no frame from a
//! peer that has not proven that it knows the cluster's secret.
//!
//! A frame arrives at most once. With TLS, a peer acts only as the node that its certificate names.

mod age;
mod age_file;
mod age_monitor;
mod credentials;
mod endpoint;
mod exchange;
mod frame;
mod frame_decoder;
mod handshake;
mod head;
mod hello;
mod identity;
mod incoming;
mod link;
mod liveness;
mod member_registry;
mod mutual_tls;
mod options;
mod outgoing;
mod peer_table;
mod query;
mod query_io;
mod receiver;
#[cfg(test)]
mod recorded_test;
mod refusal;
mod relay;
mod request;
mod route;
mod secret;
mod send_queue;
mod traffic;

pub use age::AgeQuorum;
pub use age_monitor::DataDirAgeMonitor;
pub use credentials::{PeerCredentials, TlsHandshakeFailure, dial_tls, explain_handshake};
pub use endpoint::PeerEndpoint;
pub use head::HEAD_BYTES;
pub use identity::{LocalNode, PeerLocation};
pub use member_registry::{JoinHandler, MemberRegistry};
pub use mutual_tls::{MutualTls, PeerTlsStage, Requester};
pub use options::{CONNECTION_BUFFER_BYTES, TLS_CONNECTION_BYTES, TransportOptions};
pub use outgoing::REDIAL_INTERVAL_MAX;
pub use query::{
    ClusterView, IdentityQuery, Introduction, MemberInfo, MembershipAge, respond_to_query,
    verify_announcement,
};
pub use query_io::{ContactAttempt, send_identity_query, serve_without_cluster};
pub use receiver::{
    DropReason, FrameReceiver, FrameReservation, PeerReachability, ReceivedFrame, SendOutcome,
    TrafficClass,
};
pub use refusal::PeerRefusal;
pub use relay::{RelayMailboxes, connections_between_max};
pub use request::request;
pub use secret::ClusterSecret;
pub use traffic::TrafficCounters;
