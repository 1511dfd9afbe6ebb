//! The handlers of the native APIs. Each decodes its request, calls the broker, and encodes the
//! response.

pub(super) mod fetch;
pub(super) mod find_coordinator;
pub(super) mod heartbeat;
pub(super) mod hello;
pub(super) mod init_producer;
pub(super) mod list_offsets;
pub(super) mod metadata;
mod names;
pub(super) mod offsets;
pub(super) mod produce;
pub(super) mod subscribe;
mod topic_list;
pub(super) mod topics;
pub(super) mod transactions;
pub(super) mod watch;
