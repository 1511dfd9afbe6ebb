//! A client's connections to the nodes' Kafka listeners, one per node.

use std::collections::BTreeMap;

use corelog_base::{NodeId, Random};
use corelog_rt::timeout;
use corelog_simkafka::{Answer, Call, Connection, ErrorCode};

use super::context::{Context, PATIENCE};
use crate::cluster::node::Node;

#[derive(Default)]
pub(super) struct Sessions(BTreeMap<NodeId, Session>);

/// A connection to one process of a node.
pub(super) struct Session {
    connection: Connection,
    node: Node,
    /// Which start of the node that process came from.
    life: u64,
}

impl Sessions {
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(Session::is_up)
    }

    pub(super) fn close(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// The session with the process that runs now, on any of its cores. None if it doesn't listen.
    pub(super) async fn open(&mut self, cx: &Context, node: &Node) -> Option<&Session> {
        if !self.is_up(node.id) {
            self.close(node.id);
            let life = node.is_serving().then(|| node.life())?;
            let opening = Connection::open(&cx.rt, node.address());
            let session = Session {
                connection: timeout(&cx.rt, PATIENCE, opening).await.ok()?.ok()?,
                node: node.clone(),
                life,
            };
            self.0.insert(node.id, session.is_up().then_some(session)?);
        }
        self.0.get(&node.id)
    }

    /// Sends one request and waits for its response. None if none comes in time.
    pub(super) async fn ask<T: 'static>(
        &mut self,
        cx: &Context,
        node: &Node,
        request: impl FnOnce(&Connection) -> Call<T>,
    ) -> Option<Answer<T>> {
        let call = self.open(cx, node).await?.send(request);
        let answer = timeout(&cx.rt, PATIENCE, call).await.ok().flatten();
        if answer.is_none() {
            self.close(node.id);
        }
        answer
    }

    /// Asks some node once. None if it doesn't answer, or has an error that passes.
    pub(super) async fn ask_any<T: 'static>(
        &mut self,
        cx: &Context,
        random: &mut Random,
        request: impl FnOnce(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Option<T> {
        let told = self.ask(cx, &cx.serving_node(random), request).await?.told;
        let check = |code: &ErrorCode| assert!(code.is_retriable(), "a client is told: {code}");
        told.inspect_err(check).ok()
    }
}

impl Session {
    fn is_up(&self) -> bool {
        self.connection.is_up() && self.node.last_moment_of(self.life).is_none()
    }

    /// Sends a request behind all others.
    ///
    /// A response may arrive after its process was killed. It is then dated to before the kill, because the checker
    /// must know that the crash came after the acknowledgement.
    pub(super) fn send<T: 'static>(&self, request: impl FnOnce(&Connection) -> Call<T>) -> Call<T> {
        let call = request(&self.connection);
        let node = self.node.clone();
        let life = self.life;
        Box::pin(async move {
            let Answer { at, told } = call.await?;
            let at = node.last_moment_of(life).map_or(at, |last| last.min(at));
            Some(Answer { at, told })
        })
    }
}
