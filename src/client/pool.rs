//! Connections to the brokers of a cluster, one a broker, made when first needed.

use corelog_base::NodeId;

use crate::session::Dialer;
use crate::{Broker, Connection, Error};

/// A set of connections. Those who poll long have their own, so that nobody waits behind them.
#[derive(Debug, Default)]
pub(crate) struct Pool(corelog_connect::Pool<NodeId, Connection, Error>);

impl Pool {
    /// The connection to a broker. One that has ended, or leads to an address that the broker has
    /// left, is replaced.
    pub(crate) async fn get(
        &self,
        dialer: Dialer<'_>,
        broker: &Broker,
    ) -> Result<Connection, Error> {
        let (slot, address) = (self.0.slot(broker.node), broker.address());
        let is_usable = |open: &Connection| !open.is_ended() && open.address() == address;
        slot.get(is_usable, || dialer.open(&address)).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    use super::*;
    use crate::network::Tcp;
    use crate::{Options, Security};

    #[tokio::test]
    async fn callers_of_a_broker_that_hangs_share_one_try() {
        // Connections are made, and nobody answers.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = Broker {
            node: NodeId(1),
            host: "127.0.0.1".to_owned(),
            port: silent.local_addr().unwrap().port().into(),
            rack: None,
        };
        let options = Options {
            request_timeout: Duration::from_millis(500),
            ..Options::default()
        };
        let pool = Arc::new(Pool::default());
        let mut callers = JoinSet::new();
        for _ in 0..100 {
            let (pool, broker, options) = (Arc::clone(&pool), broker.clone(), options.clone());
            callers.spawn(async move {
                let dialer = Dialer {
                    network: &Tcp,
                    options: &options,
                    security: &Security::plaintext(),
                };
                pool.get(dialer, &broker).await.is_err()
            });
        }
        assert!(callers.join_all().await.into_iter().all(|failed| failed));
        let (silent, mut tries) = (silent.into_std().unwrap(), 0);
        while silent.accept().is_ok() {
            tries += 1;
        }
        assert_eq!(tries, 1);
    }
}
