//! `corelog topic`: creates, inspects, changes and deletes topics.

mod bucket_preview;
pub(crate) mod command;
mod details;
mod list;
mod trim;
