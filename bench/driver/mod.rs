//! Finds the topic's leaders, and produces and consumes in each protocol.

mod assignment;
pub(crate) mod dispatch;
mod kafka;
mod native;
