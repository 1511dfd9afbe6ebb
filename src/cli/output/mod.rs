//! Prints results and errors. All text is escaped, because names come from clients.

pub(crate) mod error;
pub(crate) mod failures;
pub(crate) mod print;
pub(crate) mod screen;
pub(crate) mod stdout_writer;
pub(crate) mod terminal;
