//! The connection for requests that any node answers: metadata, topics and producer ids.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::{Cluster, Target};
use crate::connection::Connection;
use crate::{Error, Kind, Mismatch};

/// How long an address is tried alone. A node that hangs accepts connections, and would cost the whole connect timeout.
const HEAD_START: Duration = Duration::from_millis(500);

/// Clones share it.
#[derive(Clone)]
pub(crate) struct Front {
    pub(super) cluster: Arc<Cluster>,
    connection: Arc<Mutex<Option<Connection>>>,
}

impl Front {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            connection: Arc::default(),
        }
    }

    /// Connects if the last connection has ended. One try at each address.
    pub(crate) async fn get(&self) -> Result<Connection, Error> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.as_ref().filter(|open| !open.is_ended()) {
            return Ok(open.clone());
        }
        *connection = None;
        let open = self.reach().await?;
        self.cluster.move_home(&open);
        *connection = Some(open.clone());
        Ok(open)
    }

    /// The connection, if it is open and goes to this node.
    pub(super) fn to(&self, node: NodeId) -> Option<Connection> {
        let open = self.connection.try_lock().ok()?.clone();
        open.filter(|open| !open.is_ended() && open.hello().node == node)
    }

    /// The first node that answers.
    async fn reach(&self) -> Result<Connection, Error> {
        let mut last = Error::new(Kind::Invalid, "no bootstrap address was given");
        let mut targets = self.cluster.homes().into_iter();
        let mut tries = JoinSet::new();
        loop {
            if let Some(target) = targets.next() {
                let cluster = Arc::clone(&self.cluster);
                let open = async move {
                    let opened = match &target {
                        Target::Node(node) => cluster.open_any(*node).await,
                        Target::Bootstrap(address) => cluster.dial(address).await,
                    };
                    (target, opened)
                };
                tries.spawn_on(open, &self.cluster.runtime);
            }
            let tried = tokio::select! {
                tried = tries.join_next() => tried,
                () = sleep(HEAD_START), if targets.len() > 0 => continue,
            };
            match tried {
                None => return Err(last),
                Some(Err(_)) => return Err(crate::error::closed()),
                Some(Ok((_, Ok(open)))) => return Ok(open),
                Some(Ok((_, Err(error)))) if error.mismatch() == Some(Mismatch::Credentials) => {
                    return Err(error);
                }
                // The caller knows only the addresses that it gave. A mismatch says more than a broker that is down.
                Some(Ok((Target::Bootstrap(_), Err(error)))) if last.mismatch().is_none() => {
                    last = error;
                }
                Some(Ok(_)) => {}
            }
        }
    }
}
