//! A client's connections to the nodes' Kafka listeners, one per node.

use std::collections::BTreeMap;

use corelog_base::{NodeId, Random};
use corelog_rt::timeout;
use corelog_simkafka::{Answer, Call, Connection, ErrorCode};

use super::context::{Context, PATIENCE};
use crate::cluster::node::Node;

/// A client's open Kafka connections, at most one per node.
#[derive(Default)]
pub(super) struct Sessions/*>NodeConnections*/(BTreeMap<NodeId, Session>);

/// A connection to one process of a node.
pub(super) struct Session/*>NodeConnection*/ {
    connection: Connection,
    node: Node,
    /// The start of the node whose process accepted the connection.
    life/*>generation*/: u64,
}

impl Sessions {
    /// Returns whether there is an open connection to the node's current process.
    pub(super) fn is_up/*>is_connected*/(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(Session::is_up)
    }

    pub(super) fn close(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Returns the connection to the node's current process, and connects to any of its cores if
    /// necessary. Returns `None` if that fails.
    pub(super) async fn open/*>connect*/(&mut self, cx: &Context, node: &Node) -> Option<&Session> {
        if !self.is_up(node.id) {
            self.close(node.id);
            let generation = node.is_serving().then(|| node.life())?;
            let opening = Connection::open(&cx.rt, node.address());
            let session = Session {
                connection: timeout(&cx.rt, PATIENCE, opening).await.ok()?.ok()?,
                node: node.clone(),
                life: generation,
            };
            self.0.insert(node.id, session.is_up().then_some(session)?);
        }
        self.0.get(&node.id)
    }

    /// Sends one request and waits for its response. If none arrives in time, closes the connection
    /// and returns `None`.
    pub(super) async fn ask/*>call*/<T: 'static>(
        &mut self,
        cx: &Context,
        node: &Node,
        request: impl FnOnce(&Connection) -> Call<T>,
    ) -> Option<Answer<T>> {
        let call = self.open(cx, node).await?.send(request);
        let response = timeout(&cx.rt, PATIENCE, call).await.ok().flatten();
        if response.is_none() {
            self.close(node.id);
        }
        response
    }

    /// Sends one request to a random node. Returns `None` if no response arrives or the error is
    /// retriable. Panics on any other error.
    pub(super) async fn ask_any/*>call_any_node*/<T: 'static>(
        &mut self,
        cx: &Context,
        random: &mut Random,
        request: impl FnOnce(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Option<T> {
        let result = self.ask(cx, &cx.serving_node(random), request).await?.told;
        let assert_retriable = |code: &ErrorCode| assert!(code.is_retriable(), "unexpected error: {code}");
        result.inspect_err(assert_retriable).ok()
    }
}

impl Session {
    /// Returns whether the connection is open and its process still runs.
    fn is_up/*>is_connected*/(&self) -> bool {
        self.connection.is_up() && self.node.last_moment_of(self.life).is_none()
    }

    /// Sends a request without waiting for the responses to earlier ones.
    ///
    /// A response may arrive after its process was killed. It is then dated to before the kill, because the checker
    /// must know that the crash came after the acknowledgement.
    pub(super) fn send<T: 'static>(&self, request: impl FnOnce(&Connection) -> Call<T>) -> Call<T> {
        let call = request(&self.connection);
        let node = self.node.clone();
        let generation = self.life;
        Box::pin(async move {
            let Answer { at: time, told: result } = call.await?;
            let time = node.last_moment_of(generation).map_or(time, |last_alive| last_alive.min(time));
            Some(Answer { at: time, told: result })
        })
    }
}
