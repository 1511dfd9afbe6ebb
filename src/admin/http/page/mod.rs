//! The read-only status page: its static files, and the JSON API that its script calls.
//!
//! The files are the same for every viewer and hold no data. The script puts all data into text
//! nodes, and the Content-Security-Policy forbids every other way to insert it.

mod query;
mod routes;

pub(super) use routes::{PageRequest, handle_request};
