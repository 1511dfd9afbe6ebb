//! Why a viewer gets no answer.

use corelog_base::NodeId;

/// Each has a sentence for the viewer.
#[derive(Debug)]
pub(crate) enum Refusal {
    Invalid(String),
    Forbidden(String),
    NotFound(String),
    Throttled(String),
    Unavailable(String),
}

impl Refusal {
    /// Core 0 has not run an errand.
    pub(super) fn of_core(node: NodeId, why: &str) -> Self {
        Self::Unavailable(format!("ask core 0 of node {node}: {why}"))
    }

    pub(super) fn unavailable(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }

    pub(crate) fn why(&self) -> &str {
        let (Self::Invalid(why)
        | Self::Forbidden(why)
        | Self::NotFound(why)
        | Self::Throttled(why)
        | Self::Unavailable(why)) = self;
        why
    }
}
