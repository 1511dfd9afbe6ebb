//! corelog's native protocol: requests that are encoded once and sent again and again, straight to
//! the node and core that lead each partition, and subscriptions at the other end.
//!
//! Topics are found through the native client. The load goes through sockets of its own, and ends
//! where one of them does. Only a run that must outlive a leader goes through the client library:
//! see `Settings::follows_leaders`.

mod consumer;
mod greeting;
mod lane;
mod layout;
mod producer;
mod reader;

pub(crate) use consumer::Consumer;
pub(crate) use lane::Lane;
pub(crate) use layout::Layout;
pub(crate) use producer::Producer;
pub(crate) use reader::Reader;

/// As the broker's log shows it.
const CLIENT_NAME: &str = "corelog-bench";
