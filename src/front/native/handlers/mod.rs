//! One file an API: read, ask the broker, write.

pub(super) mod fetch;
pub(super) mod find_coordinator;
pub(super) mod heartbeat;
pub(super) mod hello;
pub(super) mod init_producer;
pub(super) mod list_offsets;
mod map;
pub(super) mod metadata;
mod names;
pub(super) mod offsets;
pub(super) mod produce;
pub(super) mod subscribe;
pub(super) mod topics;
pub(super) mod transactions;
pub(super) mod watch;
