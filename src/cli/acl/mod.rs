//! `corelog acl`: manages ACLs and their enforcement.

pub(crate) mod command;
mod enforcement;
mod scope;
