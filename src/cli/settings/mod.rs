//! Shows and changes the settings of the cluster, a node or a group at run time.
//!
//! `arguments.rs` has the subcommands that `cluster config` and `group config` share. `scope.rs`
//! sends the requests, and `listing.rs` merges the responses of the nodes.

pub(crate) mod arguments;
pub(crate) mod assignment;
mod keys;
pub(crate) mod listing;
pub(crate) mod scope;
