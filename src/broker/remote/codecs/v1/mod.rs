//! The wire types of feature level 2, which every node of a cluster can decode.

mod errors;
mod requests;
mod responses;
mod segments;
mod transactions;

pub(in crate::remote) use errors::ErrorV1;
pub(in crate::remote) use requests::{RequestV1, TopicSpecV1, decode_node_ids, encode_node_ids};
pub(in crate::remote) use responses::{IsrUpdateV1, LeaderAnnouncementV1, ResponseV1};
