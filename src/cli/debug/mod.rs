//! `corelog debug bundle`: collects what a bug report needs into one JSON file.
//!
//! `cluster_sections.rs` and `host_sections.rs` collect the sections, and any of them may fail.
//! They never fetch records, or read a data directory's logs. Brokers hide their secrets, and
//! `redaction.rs` checks every section again.

mod bundle;
mod cluster_sections;
pub(crate) mod command;
mod host_sections;
mod redaction;
mod sources;
