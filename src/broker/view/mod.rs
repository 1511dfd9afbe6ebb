//! Read-only access to a shard's state, and the routes for clients that are derived from it.

pub(crate) mod routing;
mod shard_view;

pub(crate) use shard_view::View;
