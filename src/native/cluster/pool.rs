//! One shared connection per core, opened on first use.

use std::sync::Arc;

use super::cluster::ClusterView;
use crate::Error;
use crate::connection::Connection;
use crate::topics::LeaderCore;

/// The connections that short calls share, one per core. Producers and consumers have their own, so
/// that their responses don't queue behind each other.
#[derive(Clone, Default)]
pub(crate) struct ConnectionPool(
    Arc<corelog_connect::SharedConnectionPool<LeaderCore, Connection, Error>>,
);

impl ConnectionPool {
    /// Returns the connection to `leader`. Opens a new one if it has closed or the core's address
    /// has changed.
    pub(crate) async fn get(
        &self,
        cluster: &ClusterView,
        leader: LeaderCore,
    ) -> Result<Connection, Error> {
        // A core may have another port after a restart. The old connection is then replaced.
        let is_usable = |connection: &Connection| {
            !connection.is_closed()
                && cluster.address(leader).is_ok_and(|address| address == connection.address())
        };
        let slot = self.0.slot(leader);
        slot.get_or_open(is_usable, || cluster.connect_to_core(leader)).await
    }
}
