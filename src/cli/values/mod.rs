//! Parses the values of arguments. Each kind has one parser, so all commands accept the same
//! spellings.

pub(crate) mod address;
pub(crate) mod datetime;
pub(crate) mod names;
pub(crate) mod nodes;
pub(crate) mod offsets;
pub(crate) mod quantity;
pub(crate) mod selection;
