//! `corelog mirror`: mirrors another cluster, and switches writes between the two.

pub(crate) mod command;
pub(crate) mod histories;
mod membership;
mod recovery;
mod status;
mod switch;
