//! `corelog user`: manages SCRAM users, and prints the settings for their clients.

pub(crate) mod command;
mod settings;
