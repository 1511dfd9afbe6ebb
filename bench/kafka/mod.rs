//! The driver for Kafka's protocol, which works with any compatible broker.
//!
//! corelog-client finds or creates the topic before the run. During the run, uncompressed requests
//! are pre-encoded, so sending one allocates nothing. Only the `client` driver, which survives a
//! leader change, produces through corelog-client.

mod lane/*>produce_codec*/;
mod layout;
mod producer;
mod reader;

pub(crate) use lane::Lane;
pub(crate) use layout::Layout;
pub(crate) use producer::Producer;
pub(crate) use reader::Reader;

/// The client id, which brokers use in their logs and for quotas.
const CLIENT_ID: &str = "corelog-bench";
