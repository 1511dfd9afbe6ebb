//! The node's own files in the data directory: who it is, who the other members are, and which journal belongs to
//! which core. Logs are the business of `corelog-log`. Nothing here opens a socket.

pub(crate) mod blocking;
pub(crate) mod empty_folders;
pub(crate) mod foreign;
pub(crate) mod identity;
pub(crate) mod member;
pub(crate) mod permissions;
pub(crate) mod placement;
pub(crate) mod power_loss;
pub(crate) mod removal;
pub(crate) mod sealed;
