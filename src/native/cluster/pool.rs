//! One connection to each core that leads, made when it is first needed.

use std::sync::Arc;

use corelog_base::CoreId;
use corelog_wire::native::Api;
use tokio::task::JoinSet;

use super::cluster::{Cluster, Target};
use crate::Error;
use crate::connection::Connection;
use crate::topics::Leader;

/// Producers and consumers have connections of their own, so that an answer waits behind no other's.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<corelog_connect::Pool<Leader, Connection, Error>>);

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

    /// To the first node that answers and has this API. All are tried at once, because one may hang.
    pub(crate) async fn any_with(&self, cluster: &Arc<Cluster>, api: Api) -> Option<Connection> {
        let mut tries = JoinSet::new();
        for target in cluster.homes() {
            if let Target::Node(node) = target {
                let pool = self.clone();
                let shared = Arc::clone(cluster);
                let core = CoreId(0);
                let open = async move { pool.get(&shared, Leader { node, core }).await };
                tries.spawn_on(open, &cluster.runtime);
            }
        }
        while let Some(tried) = tries.join_next().await {
            if let Ok(Ok(open)) = tried
                && open.hello().version(api).is_ok()
            {
                return Some(open);
            }
        }
        None
    }
}
