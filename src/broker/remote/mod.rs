//! The protocol between brokers: Raft messages, requests with their responses, and announcements.
//!
//! Start with `calls.rs`, the table of all calls. `frame.rs` has the decoded messages, and
//! `header.rs` and `codecs` have their encodings.
//!
//! The transport is an implementation of [`BrokerTransport`](crate::BrokerTransport), and may lose
//! any frame. Raft repeats its messages, a request fails at its deadline or with its connection,
//! and leaders are announced again when a node becomes reachable.
//!
//! `tests/released/frames/broker.txt` has each frame as it is sent; `samples` has its value.

mod calls;
mod codecs;
mod define_calls;
mod frame;
mod header;
#[cfg(test)]
mod samples;
mod segments;

pub(crate) use calls::Call;
pub(crate) use codecs::{BUNDLED_MESSAGES_MAX, RaftFrameEncoder};
pub(crate) use frame::{ConditionalAppend, ForwardedRequest, Frame, PeerRequest, PeerResponse};
pub(crate) use segments::{SegmentRequest, SegmentResponse};
