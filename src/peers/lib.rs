//! The transport between nodes: frames from a core of one node to a core of another one.
//!
//! [`Peers`] is one core's end. It listens on a port of its own, connects when there is something
//! to send, and tells its [`Receiver`] what has arrived and which nodes can be reached. Frames may
//! be lost, and the sender is told when it is known at once: the protocols above repeat themselves.
//! [`ask`] and [`respond`] are for nodes that look for their cluster. [`AgeKeeper`] finds out whether this node's
//! data directory is a restored copy.
//!
//! With [`MutualTls`], all of this travels within TLS; `credentials.rs` says what each certificate allows.
//!
//! This crate does not know what frames carry. It resolves no names, and passes on no frame of a peer
//! that has not proven that it knows the cluster's secret.

mod age;
mod age_file;
mod age_keeper;
mod credentials;
mod directories;
mod exchange;
mod frame;
mod greet;
mod head;
mod hello;
mod inbox;
mod incoming;
mod ledger;
mod link;
mod mutual_tls;
mod nodes;
mod options;
mod outbox;
mod outgoing;
mod peers;
mod place;
mod pulse;
mod question;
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
