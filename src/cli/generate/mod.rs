//! The commands that write text for other tools: monitoring configuration, shell completions, man
//! pages and the reference.

pub(crate) mod command;
pub(crate) mod completions;
pub(crate) mod man_pages;
pub(crate) mod reference;
