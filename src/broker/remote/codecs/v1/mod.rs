//! The wire types of feature level 2, which every node of a cluster can decode.

mod errors;
mod requests;
mod responses;
mod segments;
mod transactions;

pub(in crate::remote) use errors::ErrorV1;
pub(in crate::remote) use requests::{RequestV1, TopicSpecV1, nodes_in, nodes_out};
pub(in crate::remote) use responses::{IsrV1, LeaderV1, ResponseV1};
