//! The product's Kafka listener on a simulated core.

use std::io;
use std::net::SocketAddr;

use corelog_broker::Broker;
use corelog_front::{Access, Budget, Door, Options, kafka};

use crate::Task;

/// Clones share it. Its tasks end with the process.
#[derive(Clone)]
pub struct Listener(Door);

impl Listener {
    /// Listens on the broker's core, and advertises the same address.
    pub fn open(broker: Broker, at: SocketAddr) -> Task<io::Result<Self>> {
        Self::open_with(broker, at, Access::default())
    }

    /// The same, and nothing is allowed without an ACL.
    pub fn open_enforcing(broker: Broker, at: SocketAddr) -> Task<io::Result<Self>> {
        Self::open_with(broker, at, Access::enforcing([]))
    }

    fn open_with(broker: Broker, at: SocketAddr, access: Access) -> Task<io::Result<Self>> {
        Box::pin(async move {
            let listener = kafka::Listener {
                name: "PLAINTEXT".to_owned(),
                at,
                host: at.ip().to_string(),
                port: at.port(),
            };
            let options = Options {
                access,
                ..Options::default()
            };
            let budget = Budget::new(&options);
            let door = kafka::open(broker, listener, options, budget).await?;
            Ok(Self(door))
        })
    }

    /// Answers the requests that were started, and closes all connections.
    pub fn drain(self) -> Task<()> {
        Box::pin(async move { self.0.drain().await })
    }
}
