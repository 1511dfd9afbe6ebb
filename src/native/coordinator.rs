//! Requests to the coordinator of a consumer group or of a transactional id.
//!
//! The coordinator's location is cached while the connection to it is open. The connection closes
//! if it breaks, if the other nodes report its node as down, or if a response shows that the
//! coordinator has moved. Nodes don't push coordinator changes, so a caller whose connection or
//! response is overdue repeats FindCoordinator while it waits.

use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_connect::SharedConnection;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{
    FindCoordinatorRequest, FindCoordinatorResponse, KEY_KIND_GROUP, KEY_KIND_TRANSACTION,
};
use corelog_wire::native::{Api, Outbound};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::error::check_code;
use crate::reply::Reply;
use crate::task::run_as_task;
use crate::topics::LeaderCore;
use crate::{Client, Error, Kind};

/// How often a waiting caller checks whether the coordinator has moved.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Finds the coordinator of one group or transactional id, and sends requests to it. Clones share
/// one dedicated connection, so that a heartbeat never queues behind records.
#[derive(Clone)]
pub(crate) struct CoordinatorClient {
    client: Client,
    find_request: FindCoordinatorRequest,
    /// The cached connection to the coordinator.
    slot: SharedConnection<CoordinatorConnection, Error>,
}

/// A connection to a coordinator, with the node and core that it goes to.
#[derive(Clone)]
struct CoordinatorConnection {
    leader: LeaderCore,
    connection: Connection,
}

impl CoordinatorClient {
    pub(crate) fn for_group(client: &Client, group: &str) -> Self {
        Self::new(client, KEY_KIND_GROUP, group)
    }

    pub(crate) fn for_transaction(client: &Client, id: &str) -> Self {
        Self::new(client, KEY_KIND_TRANSACTION, id)
    }

    fn new(client: &Client, kind: u8, key: &str) -> Self {
        let key = key.to_owned();
        Self {
            client: client.clone(),
            find_request: FindCoordinatorRequest { kind, key },
            slot: SharedConnection::default(),
        }
    }

    /// Sends a request to the coordinator, and decodes the response. Makes one attempt. `hold_time`
    /// is how long the request lets the coordinator delay its response.
    ///
    /// Cancel safe: the request may take effect, and a late response is dropped.
    ///
    /// # Errors
    /// Those of `decode` and of the connection. `Unsupported` names a node that is too old.
    pub(crate) async fn call<T>(
        &self,
        request: &(impl Outbound + Sync),
        hold_time: Duration,
        decode: impl FnOnce(&Reply) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let CoordinatorConnection { leader, connection } = self.get_or_connect().await?;
        let (api, _) = request.api_and_error();
        let encode_request = |correlation| request.frame(correlation, 0, Vec::new());
        let reply = tokio::select! {
            biased;
            reply = connection.call_long_poll(api, hold_time, encode_request) => reply,
            moved = self.wait_until_moved(leader, hold_time) => Err(moved),
        };

        let outcome = reply.and_then(|reply| decode(&reply));
        if outcome.as_ref().is_err_and(may_have_moved) {
            // The next call then looks the coordinator up again.
            connection.close(self.moved_error(leader));
        }
        outcome
    }

    /// Returns the shared connection, and opens it if necessary.
    async fn get_or_connect(&self) -> Result<CoordinatorConnection, Error> {
        fn is_usable(cached: &CoordinatorConnection) -> bool {
            !cached.connection.is_closed()
        }

        if let Some(cached) = self.slot.try_get().filter(is_usable) {
            return Ok(cached);
        }

        let this = self.clone();
        let open = async move { this.slot.get_or_open(is_usable, || this.connect()).await };
        run_as_task(self.client.runtime(), Box::pin(open)).await
    }

    /// Finds the coordinator, and opens a connection to it.
    async fn connect(&self) -> Result<CoordinatorConnection, Error> {
        let leader = self.find().await?;
        // Until an election has ended, the nodes may name a coordinator that hangs.
        let connection = tokio::select! {
            open = self.client.open_dedicated(leader) => open?,
            moved = self.wait_until_moved(leader, Duration::ZERO) => return Err(moved),
        };

        tracing::debug!(
            of = self.describe_key(),
            node = leader.node.0,
            "connected to the coordinator"
        );
        Ok(CoordinatorConnection { leader, connection })
    }

    /// Sends one FindCoordinator request, and returns the coordinator's node and core.
    async fn find(&self) -> Result<LeaderCore, Error> {
        let connection = self.client.home_connection().await?;
        let encode_request = |correlation| self.find_request.frame(correlation, 0, Vec::new());
        let reply = connection.call(Api::FindCoordinator, encode_request).await?;

        let response = reply.meta.read::<FindCoordinatorResponse>()?;
        check_code(response.error.to_native(), &response.message, || {
            format!("find the coordinator of {}", self.describe_key())
        })?;

        Ok(LeaderCore {
            node: NodeId(response.node.to_native()),
            core: CoreId(response.core.to_native()),
        })
    }

    /// Polls FindCoordinator, starting after `hold_time`, until it names another core than
    /// `current`. Returns the error for the waiting call. A failed lookup doesn't count as a move.
    async fn wait_until_moved(&self, current: LeaderCore, hold_time: Duration) -> Error {
        sleep(hold_time.saturating_add(RECHECK_INTERVAL)).await;
        // Boxed, because a lookup is rare and its future is large.
        while Box::pin(self.find()).await.unwrap_or(current) == current {
            sleep(RECHECK_INTERVAL).await;
        }
        self.moved_error(current)
    }

    /// Returns the error for calls that are pending when the coordinator moves. It is
    /// `Disconnected`, because they were not rejected and may have taken effect.
    fn moved_error(&self, leader: LeaderCore) -> Error {
        let node = leader.node;
        let name = self.describe_key();
        let context = format!("node {node} no longer serves as the coordinator of {name}");
        Error::new(Kind::Disconnected, context)
    }

    /// Formats the group or the transactional id for messages.
    fn describe_key(&self) -> String {
        match self.find_request.kind {
            KEY_KIND_GROUP => format!("group '{}'", self.find_request.key),
            _ => format!("transactional id '{}'", self.find_request.key),
        }
    }
}

/// Returns whether the coordinator should be looked up again after this error.
fn may_have_moved(error: &Error) -> bool {
    matches!(
        error.kind,
        Kind::Disconnected
            | Kind::Broker(
                ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::REQUEST_TIMED_OUT
            )
    )
}

#[cfg(test)]
#[path = "coordinator_test.rs"]
mod tests;
