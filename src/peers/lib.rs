//! The transport between nodes: it carries frames from a core of one node to a core of another.
//!
//! [`Peers`] is one core's endpoint. It listens on its own port, and connects when there is
//! something to send. It notifies its [`Receiver`] of received frames, and of which nodes are
//! reachable. Frames may be lost, so the protocols above retry. A loss that is known at once is
//! returned to the sender.
//!
//! [`ask`] and [`respond`] are for nodes that are still looking for their cluster. [`AgeKeeper`]
//! detects whether this node's data directory is a restored backup. With [`MutualTls`], all traffic
//! uses TLS; `credentials.rs` lists what each certificate permits.
//!
//! This crate doesn't interpret frames, and resolves no host names. It delivers no frame from a
//! peer that has not proven that it knows the cluster's secret.

mod age;
mod age_file;
mod age_keeper/*>age_monitor*/;
mod credentials;
mod directories/*>member_registry*/;
mod exchange/*>query_io*/;
mod frame;
mod greet/*>handshake*/;
mod head;
mod hello;
mod inbox/*>frame_decoder*/;
mod incoming;
mod ledger/*>traffic*/;
mod link;
mod mutual_tls;
mod nodes/*>peer_table*/;
mod options;
mod outbox/*>send_queue*/;
mod outgoing;
mod peers/*>endpoint*/;
mod place/*>identity*/;
mod pulse/*>liveness*/;
mod question/*>query*/;
mod receiver;
#[cfg(test)]
mod recorded_test;
mod refusal;
mod relay;
mod request;
mod route;
mod secret;

pub use age::Quorum;
pub use age_keeper::AgeKeeper;
pub use credentials::{Credentials, HandshakeFailure, dial_tls, explain_handshake};
pub use directories::{Callers, Directories};
pub use exchange::{Knock, ask, respond};
pub use head::HEAD_BYTES;
pub use ledger::Counts;
pub use mutual_tls::{MutualTls, Requester, Stage};
pub use options::{CONNECTION_BYTES, Options, TLS_CONNECTION_BYTES};
pub use outgoing::REDIAL_MAX;
pub use peers::Peers;
pub use place::{Me, Place};
pub use question::{ClusterView, History, Introduction, MemberInfo, Question, answer, caller};
pub use receiver::{Dropped, Frame, Held, Lane, Reach, Receiver, Sent};
pub use refusal::Refusal;
pub use relay::{Relays, connections_between};
pub use request::request;
pub use secret::Secret;
