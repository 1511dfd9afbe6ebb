//! Pools of connections, with one connection per broker that is opened on first use.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corelog_base::NodeId;
use tokio::time::Instant;

use crate::connection::session::Dialer;
use crate::{Broker, Connection, Error};

/// The most connection pools that a client keeps for reuse.
const IDLE_POOLS_MAX: usize = 8;
/// How long an idle pool may be reused. A firewall may have dropped older connections.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// A pool with one connection per broker. A caller that long-polls has its own pool, so that no
/// other request waits behind it.
#[derive(Debug, Default)]
pub(crate) struct BrokerConnections(
    corelog_connect::SharedConnectionPool<NodeId, Connection, Error>,
);

impl BrokerConnections {
    /// Returns the connection to `broker`. Opens a new one if there is none, if it is closed, or if
    /// the broker's address has changed.
    pub(crate) async fn get(
        &self,
        dialer: Dialer<'_>,
        broker: &Broker,
    ) -> Result<Connection, Error> {
        let slot = self.0.slot(broker.node);
        let address = broker.address();
        let is_usable =
            |connection: &Connection| !connection.is_closed() && connection.address() == address;
        slot.get_or_open(is_usable, || dialer.open(&address)).await
    }
}

/// The connection pools of finished calls, kept for reuse. A call has its pool to itself, so it
/// never waits behind another.
#[derive(Debug, Default)]
pub(crate) struct IdleConnectionPools(Mutex<Vec<(BrokerConnections, Instant)>>);

impl IdleConnectionPools {
    /// Takes the pool that was used last, or makes an empty one.
    pub(crate) fn take(&self) -> BrokerConnections {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, since)| since.elapsed() < IDLE_TIME_MAX);
        idle.pop().map(|(pool, _)| pool).unwrap_or_default()
    }

    /// Keeps a pool for reuse, unless enough are idle. It must have no request in flight.
    pub(crate) fn put_back(&self, pool: BrokerConnections) {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < IDLE_POOLS_MAX {
            idle.push((pool, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    use super::*;
    use crate::connection::network::TcpNetwork;
    use crate::{ClientOptions, Security};

    #[tokio::test]
    async fn callers_of_a_broker_that_hangs_share_one_try() {
        // The kernel accepts connections, but nothing reads from them.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = Broker {
            node: NodeId(1),
            host: "127.0.0.1".to_owned(),
            port: silent.local_addr().unwrap().port().into(),
            rack: None,
        };
        let options = ClientOptions {
            request_timeout: Duration::from_millis(500),
            ..ClientOptions::default()
        };

        let pool = Arc::new(BrokerConnections::default());
        let mut callers = JoinSet::new();
        for _ in 0..100 {
            let pool = Arc::clone(&pool);
            let broker = broker.clone();
            let options = options.clone();
            callers.spawn(async move {
                let dialer = Dialer {
                    network: &TcpNetwork,
                    options: &options,
                    security: &Security::plaintext(),
                };
                pool.get(dialer, &broker).await.is_err()
            });
        }
        assert!(callers.join_all().await.into_iter().all(|failed| failed));

        let silent = silent.into_std().unwrap();
        let mut tries = 0;
        while silent.accept().is_ok() {
            tries += 1;
        }
        assert_eq!(tries, 1);
    }
}
