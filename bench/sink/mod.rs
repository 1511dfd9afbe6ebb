//! A fake broker for both protocols, against which the load generator itself is measured.

pub(crate) mod broker;
mod native;
