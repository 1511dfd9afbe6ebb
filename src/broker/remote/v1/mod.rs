//! Version 1 of what brokers ask and answer. Frozen: a change is a new version beside it.

mod answers;
mod errors;
mod questions;
mod segments;
mod transactions;

pub(super) use answers::{AnswerV1, IsrV1, LeaderV1};
pub(super) use errors::ErrorV1;
pub(super) use questions::{QuestionV1, TopicSpecV1, nodes_in, nodes_out};
