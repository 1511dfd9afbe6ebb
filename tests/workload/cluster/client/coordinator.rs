//! Finds the coordinator of a group or of a transactional id, and sends requests to it.

use corelog_base::Random;
use corelog_simkafka::{Call, Connection, ErrorCode};

use super::context::Context;
use super::sessions::Sessions;
use crate::cluster::node::Node;

/// The group id or the transactional id whose coordinator a client needs.
pub(super) enum Subject/*>CoordinatorKey*/ {
    Group(String),
    Transactions/*>TransactionalId*/(String),
}

/// Sends requests to the coordinator of one group or transactional id, and finds it again when it
/// moves.
pub(super) struct Coordinator/*>CoordinatorClient*/ {
    cx: Context,
    subject/*>key*/: Subject,
    random: Random,
    sessions: Sessions,
    /// The node that responded to the last request, if it reported no error.
    known/*>cached_node*/: Option<Node>,
}

impl Coordinator {
    pub(super) fn new(cx: &Context, key: Subject, random: &mut Random) -> Self {
        Self {
            cx: cx.clone(),
            subject: key,
            random: Random::new(random.next_u64()),
            sessions: Sessions::default(),
            known: None,
        }
    }

    /// Sends a request once. Returns `None` if a client would retry; the request may or may not
    /// have taken effect.
    pub(super) async fn ask/*>send_once*/<T: 'static>(
        &mut self,
        request: impl FnOnce(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Option<Result<T, ErrorCode>> {
        let node = self.find().await?;
        let result = self.sessions.ask(&self.cx, &node, request).await?.told;
        // The next connection may lead to another core.
        if self.random.chance(50) {
            self.sessions.close(node.id);
        }
        self.known = result.is_ok().then_some(node);
        match result {
            Err(code) if self.cx.is_passing(code) => None,
            result => Some(result),
        }
    }

    /// Retries a request until it succeeds or fails with an error that is not retriable.
    pub(super) async fn insist/*>send_with_retries*/<T: 'static>(
        &mut self,
        request: impl Fn(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Result<T, ErrorCode> {
        loop {
            match self.ask(&request).await {
                Some(result) => return result,
                None => self.cx.rest(&mut self.random).await,
            }
        }
    }

    /// Chooses the node for the next request: the cached coordinator, the result of
    /// FindCoordinator, or sometimes a random node. Returns `None` if FindCoordinator fails.
    async fn find/*>find_node*/(&mut self) -> Option<Node> {
        let cx = &self.cx;
        let cached_node = self.known.take();
        let random_node = cx.serving_node(&mut self.random);
        // A former coordinator must also get requests after its successor has taken over.
        if cx.nodes.len() > 1 && self.random.chance(100) {
            return Some(random_node);
        }
        if cached_node.is_some() && self.random.chance(900) {
            return cached_node;
        }
        let response = self.sessions.ask(cx, &random_node, |connection| match &self.subject {
            Subject::Group(group) => connection.find_coordinator(group),
            Subject::Transactions(id) => connection.find_transaction_coordinator(id),
        });
        let assert_retriable = |code: &ErrorCode| assert!(cx.is_passing(*code), "no coordinator: {code}");
        let address = response.await?.told.inspect_err(assert_retriable).ok()?;
        let coordinator = cx.nodes.iter().find(|node| node.address() == address);
        Some(coordinator.expect("a coordinator is one of the nodes").clone())
    }
}
