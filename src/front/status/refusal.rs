//! Why a viewer gets no answer.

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
