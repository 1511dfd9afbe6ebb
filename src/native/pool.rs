//! One connection to each core that leads, made when it is first needed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Mutex as AsyncMutex;

use crate::Error;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::topics::Leader;

type Slot = Arc<AsyncMutex<Option<Connection>>>;

/// Producers and consumers have connections of their own, so that an answer waits behind no other's.
#[derive(Default)]
pub(crate) struct Pool(Mutex<BTreeMap<Leader, Slot>>);

impl Pool {
    pub(crate) async fn get(&self, cluster: &Cluster, leader: Leader) -> Result<Connection, Error> {
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(slots.entry(leader).or_default())
        };
        let mut slot = slot.lock().await;
        // A core's port may be another after a restart: then the old address is left behind.
        let address = cluster.address(leader)?;
        if let Some(open) = slot.as_ref()
            && !open.is_ended()
            && open.address() == address
        {
            return Ok(open.clone());
        }
        *slot = None;
        let open = cluster.open(leader).await?;
        *slot = Some(open.clone());
        Ok(open)
    }
}
