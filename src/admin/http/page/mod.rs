//! The status page: its files, and the JSON that its script asks for. It changes nothing.
//!
//! The files are the same for every viewer and hold no data. The script puts all data into text nodes, and the
//! Content-Security-Policy forbids every other way.

mod query;
mod routes;

pub(super) use routes::{Visit, answer};
