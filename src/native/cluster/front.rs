//! The connection for requests that any node can serve: metadata, topics and producer ids.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::{Cluster, Target};
use crate::connection::Connection;
use crate::{Error, Kind, Mismatch};

/// How long one address is tried before the next is tried in parallel. A hung node accepts
/// connections, and would otherwise cost the whole connect timeout.
const HEAD_START/*>CONNECT_HEAD_START*/: Duration = Duration::from_millis(500);

/// The connection to the home node, for requests that any node can serve. It reconnects on demand,
/// and clones share it.
#[derive(Clone)]
pub(crate) struct Front/*>HomeConnection*/ {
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

    /// Returns the connection. If it has closed, connects to a new home node, with one attempt per
    /// address.
    pub(crate) async fn get/*>get_or_connect*/(&self) -> Result<Connection, Error> {
        let mut slot = self.connection.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_ended()) {
            return Ok(connection.clone());
        }
        *slot = None;
        let connection = self.reach().await?;
        self.cluster.move_home(&connection);
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Returns the connection if it is open and goes to `node`. Never waits.
    pub(super) fn to/*>if_connected_to*/(&self, node: NodeId) -> Option<Connection> {
        let connection = self.connection.try_lock().ok()?.clone();
        connection.filter(|connection| !connection.is_ended() && connection.hello().node == node)
    }

    /// Tries the candidate nodes with staggered starts, and returns the first connection that
    /// succeeds.
    async fn reach/*>connect_to_first*/(&self) -> Result<Connection, Error> {
        let mut last_error = Error::new(Kind::Invalid, "no bootstrap address was given");
        let mut targets = self.cluster.homes().into_iter();
        let mut attempts = JoinSet::new();
        loop {
            if let Some(target) = targets.next() {
                let cluster = Arc::clone(&self.cluster);
                let attempt = async move {
                    let opened = match &target {
                        Target::Node(node) => cluster.open_any(*node).await,
                        Target::Bootstrap(address) => cluster.dial(address).await,
                    };
                    (target, opened)
                };
                attempts.spawn_on(attempt, &self.cluster.runtime);
            }
            let finished = tokio::select! {
                finished = attempts.join_next() => finished,
                () = sleep(HEAD_START), if targets.len() > 0 => continue,
            };
            match finished {
                None => return Err(last_error),
                Some(Err(_)) => return Err(crate::error::closed()),
                Some(Ok((_, Ok(connection)))) => return Ok(connection),
                Some(Ok((_, Err(error)))) if error.mismatch() == Some(Mismatch::Credentials) => {
                    return Err(error);
                }
                // Report only errors of bootstrap addresses, which are the ones that the
                // application knows. A security mismatch is more informative than a broker that is
                // down, so it is kept.
                Some(Ok((Target::Bootstrap(_), Err(error)))) if last_error.mismatch().is_none() => {
                    last_error = error;
                }
                Some(Ok(_)) => {}
            }
        }
    }
}
