//! `corelog schema`: manages the subjects of a schema registry.

pub(crate) mod command;
mod export;
mod flags;
mod import;
mod register;
mod settings;
mod subjects;
