//! The errors of the status service.

use corelog_base::NodeId;

use crate::core_calls::CoreCallError;

/// Why a request to the status service has failed. Each variant holds a message for the viewer.
#[derive(Debug)]
pub(crate) enum StatusError {
    /// A parameter is missing or malformed (HTTP 400).
    Invalid(String),
    /// The ACLs or the request's origin don't allow it (HTTP 403).
    Forbidden(String),
    /// The topic, partition, group or endpoint does not exist (HTTP 404).
    NotFound(String),
    /// The viewer has exceeded a quota (HTTP 429).
    Throttled(String),
    /// The node can't serve the request at present (HTTP 503).
    Unavailable(String),
}

impl StatusError {
    /// Returns the error for a request to which core 0 of `node` has not replied.
    pub(super) fn core_unavailable(node: NodeId, error: CoreCallError) -> Self {
        Self::Unavailable(format!("query core 0 of node {node}: {error}"))
    }

    /// Returns the error for a partition index that a topic with `count` partitions lacks.
    pub(super) fn no_such_partition(count: i32) -> Self {
        Self::NotFound(format!("the topic has the partitions 0 to {}", count - 1))
    }

    pub(super) fn unavailable(message: impl ToString) -> Self {
        Self::Unavailable(message.to_string())
    }

    /// Returns the message for the viewer.
    pub(crate) fn message(&self) -> &str {
        let (Self::Invalid(message)
        | Self::Forbidden(message)
        | Self::NotFound(message)
        | Self::Throttled(message)
        | Self::Unavailable(message)) = self;
        message
    }
}
