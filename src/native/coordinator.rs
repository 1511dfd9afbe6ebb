//! Calls to the coordinator of a group or of a transactional id.
//!
//! The coordinator is known for as long as the connection to it is open. The connection ends if it breaks, if the other
//! nodes say that its node is down, or if an answer says that the coordinator has moved. Nodes push no changes of
//! coordinators, so a caller whose connection or answer is overdue asks for the coordinator again while it waits.

use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_connect::Slot;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{
    FindCoordinatorRequest, FindCoordinatorResponse, GROUP, TRANSACTION,
};
use corelog_wire::native::{Api, Outbound};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::error::check;
use crate::reply::Reply;
use crate::topics::Leader;
use crate::{Client, Error, Kind};

/// How often a waiting caller asks whether the coordinator has moved.
const RECHECK: Duration = Duration::from_millis(250);

/// Clones share one connection of their own, so that a heartbeat waits behind no records.
#[derive(Clone)]
pub(crate) struct Coordinator {
    client: Client,
    wanted: FindCoordinatorRequest,
    slot: Slot<Found, Error>,
}

#[derive(Clone)]
struct Found {
    leader: Leader,
    connection: Connection,
}

impl Coordinator {
    pub(crate) fn of_group(client: &Client, group: &str) -> Self {
        Self::new(client, GROUP, group)
    }

    pub(crate) fn of_transaction(client: &Client, id: &str) -> Self {
        Self::new(client, TRANSACTION, id)
    }

    fn new(client: &Client, kind: u8, key: &str) -> Self {
        let key = key.to_owned();
        Self {
            client: client.clone(),
            wanted: FindCoordinatorRequest { kind, key },
            slot: Slot::default(),
        }
    }

    /// One try. `held` is how long the request lets the coordinator hold its answer.
    ///
    /// Cancel-safe: the request may have its effect, and a late answer goes nowhere. A call that is neither polled nor
    /// dropped may hold up the calls of clones.
    ///
    /// # Errors
    /// Those of `read` and of the connection. `Unsupported` names a node that is too old.
    pub(crate) async fn call<T>(
        &self,
        request: &(impl Outbound + Sync),
        held: Duration,
        read: impl FnOnce(&Reply) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_usable = |found: &Found| !found.connection.is_ended();
        let Found { leader, connection } = self.slot.get(is_usable, || self.connect()).await?;
        let (api, _) = request.outcome();
        let asked = |correlation| request.frame(correlation, 0, Vec::new());
        let reply = tokio::select! {
            biased;
            reply = connection.call_held(api, held, asked) => reply,
            moved = self.until_moved(leader, held) => Err(moved),
        };
        let outcome = reply.and_then(|reply| read(&reply));
        if outcome.as_ref().is_err_and(may_be_elsewhere) {
            connection.end(self.left(leader));
        }
        outcome
    }

    async fn connect(&self) -> Result<Found, Error> {
        let leader = self.find().await?;
        // Until an election has ended, the nodes may name a coordinator that hangs.
        let connection = tokio::select! {
            open = self.client.open(leader) => open?,
            moved = self.until_moved(leader, Duration::ZERO) => return Err(moved),
        };
        tracing::debug!(
            of = self.name(),
            node = leader.node.0,
            "connected to the coordinator"
        );
        Ok(Found { leader, connection })
    }

    async fn find(&self) -> Result<Leader, Error> {
        let front = self.client.front_with(Api::FindCoordinator).await?;
        let asked = |correlation| self.wanted.frame(correlation, 0, Vec::new());
        let reply = front.call(Api::FindCoordinator, asked).await?;
        let response = reply.meta.read::<FindCoordinatorResponse>()?;
        check(response.error.to_native(), &response.message, || {
            format!("find the coordinator of {}", self.name())
        })?;
        Ok(Leader {
            node: NodeId(response.node.to_native()),
            core: CoreId(response.core.to_native()),
        })
    }

    /// Ends once a node names another coordinator. A failed search says nothing against the present one.
    async fn until_moved(&self, from: Leader, held: Duration) -> Error {
        sleep(held.saturating_add(RECHECK)).await;
        // Boxed, because a search is rare and its future is large.
        while Box::pin(self.find()).await.unwrap_or(from) == from {
            sleep(RECHECK).await;
        }
        self.left(from)
    }

    /// For calls that wait: they were not refused, and may have had their effect.
    fn left(&self, leader: Leader) -> Error {
        let node = leader.node;
        let name = self.name();
        let context = format!("node {node} no longer serves as the coordinator of {name}");
        Error::new(Kind::Disconnected, context)
    }

    fn name(&self) -> String {
        match self.wanted.kind {
            GROUP => format!("group '{}'", self.wanted.key),
            _ => format!("transactional id '{}'", self.wanted.key),
        }
    }
}

/// A node that is too old is never asked, so it could not say that the coordinator has moved.
fn may_be_elsewhere(error: &Error) -> bool {
    matches!(
        error.kind,
        Kind::Disconnected
            | Kind::Unsupported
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
