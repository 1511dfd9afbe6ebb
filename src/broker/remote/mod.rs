//! What brokers of a cluster say to each other beyond a core's own mesh: Raft messages, requests and
//! their answers, and who leads.
//!
//! The transport belongs to whoever implements [`Peers`]; here is only what the frames mean. A frame
//! may be lost at any time: Raft repeats its messages, a request ends with its deadline or with the
//! connection, and leaderships are told again once a node is reachable again.
//!
//! `tests/released/frames/broker.txt` has each frame as releases wrote it; `samples` has its value.

mod bulletin;
mod file;
mod forwarded;
mod frame;
mod inspect;
mod mirror;
mod report;
#[cfg(test)]
mod samples;
mod segments;
mod v1;
mod v2;
mod v3;
mod witness;

pub(crate) use bulletin::Bulletin;
pub(crate) use forwarded::Forwarded;
pub(crate) use frame::{Answer, Frame, Question};
pub(crate) use segments::{SegmentPart, SegmentPiece};
