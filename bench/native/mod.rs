//! The driver for corelog's native protocol. Producers send pre-encoded requests straight to the
//! node and core that lead each partition. Consumers use subscriptions.
//!
//! The native client library looks up the topic. The load goes through the benchmark's own sockets,
//! which don't reconnect. Only a run that must survive a leader change goes through the library:
//! see `Settings::follows_leaders`.

mod consumer;
mod greeting/*>connection*/;
mod lane/*>produce_codec*/;
mod layout;
mod producer;
mod reader;

pub(crate) use consumer::Consumer;
pub(crate) use lane::Lane;
pub(crate) use layout::Layout;
pub(crate) use producer::Producer;
pub(crate) use reader::Reader;

/// The client's name, as shown in the broker's log.
const CLIENT_NAME: &str = "corelog-bench";
