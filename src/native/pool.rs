//! One connection to each core that leads, made when it is first needed.

use crate::Error;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::topics::Leader;

/// Producers and consumers have connections of their own, so that an answer waits behind no other's.
#[derive(Default)]
pub(crate) struct Pool(corelog_connect::Pool<Leader, Connection, Error>);

impl Pool {
    pub(crate) async fn get(&self, cluster: &Cluster, leader: Leader) -> Result<Connection, Error> {
        // A core's port may be another after a restart: then the old address is left behind.
        let is_usable = |open: &Connection| {
            !open.is_ended()
                && cluster
                    .address(leader)
                    .is_ok_and(|now| now == open.address())
        };
        let slot = self.0.slot(leader);
        slot.get(is_usable, || cluster.open(leader)).await
    }
}
