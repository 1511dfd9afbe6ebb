//! One shared connection per core, opened on first use.

use std::sync::Arc;

use corelog_base::CoreId;
use corelog_wire::native::Api;
use tokio::task::JoinSet;

use super::cluster::{Cluster, Target};
use crate::Error;
use crate::connection::Connection;
use crate::topics::Leader;

/// The connections that short calls share, one per core. Producers and consumers have their own, so
/// that their responses don't queue behind each other.
#[derive(Clone, Default)]
pub(crate) struct Pool/*>ConnectionPool*/(Arc<corelog_connect::Pool<Leader, Connection, Error>>);

impl Pool {
    /// Returns the connection to `leader`. Opens a new one if it has closed or the core's address
    /// has changed.
    pub(crate) async fn get(&self, cluster: &Cluster, leader: Leader) -> Result<Connection, Error> {
        // A core may have another port after a restart. The old connection is then replaced.
        let is_usable = |connection: &Connection| {
            !connection.is_ended()
                && cluster
                    .address(leader)
                    .is_ok_and(|address| address == connection.address())
        };
        let slot = self.0.slot(leader);
        slot.get(is_usable, || cluster.open(leader)).await
    }

    /// Returns a connection to the first node that responds and supports `api`. All nodes are tried
    /// concurrently, because one may hang.
    pub(crate) async fn any_with/*>any_supporting*/(&self, cluster: &Arc<Cluster>, api: Api) -> Option<Connection> {
        let mut attempts = JoinSet::new();
        for target in cluster.homes() {
            if let Target::Node(node) = target {
                let pool = self.clone();
                let shared = Arc::clone(cluster);
                let core = CoreId(0);
                let attempt = async move { pool.get(&shared, Leader { node, core }).await };
                attempts.spawn_on(attempt, &cluster.runtime);
            }
        }
        while let Some(finished) = attempts.join_next().await {
            if let Ok(Ok(connection)) = finished
                && connection.hello().version(api).is_ok()
            {
                return Some(connection);
            }
        }
        None
    }
}
