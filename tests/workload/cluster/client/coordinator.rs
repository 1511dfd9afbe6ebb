//! How a client finds and asks the coordinator of a group or of a transactional id.

use corelog_base::Random;
use corelog_simkafka::{Call, Connection, ErrorCode};

use super::context::Context;
use super::sessions::Sessions;
use crate::cluster::node::Node;

pub(super) enum Subject {
    Group(String),
    Transactions(String),
}

pub(super) struct Coordinator {
    cx: Context,
    subject: Subject,
    random: Random,
    sessions: Sessions,
    /// The node that has last answered without an error.
    known: Option<Node>,
}

impl Coordinator {
    pub(super) fn new(cx: &Context, subject: Subject, random: &mut Random) -> Self {
        Self {
            cx: cx.clone(),
            subject,
            random: Random::new(random.next_u64()),
            sessions: Sessions::default(),
            known: None,
        }
    }

    /// Asks once. None if a client would ask again: the request may have taken effect, or not.
    pub(super) async fn ask<T: 'static>(
        &mut self,
        request: impl FnOnce(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Option<Result<T, ErrorCode>> {
        let node = self.find().await?;
        let told = self.sessions.ask(&self.cx, &node, request).await?.told;
        // The next connection may lead to another core.
        if self.random.chance(50) {
            self.sessions.close(node.id);
        }
        self.known = told.is_ok().then_some(node);
        match told {
            Err(code) if self.cx.is_passing(code) => None,
            told => Some(told),
        }
    }

    /// Asks until the answer is final.
    pub(super) async fn insist<T: 'static>(
        &mut self,
        request: impl Fn(&Connection) -> Call<Result<T, ErrorCode>>,
    ) -> Result<T, ErrorCode> {
        loop {
            match self.ask(&request).await {
                Some(told) => return told,
                None => self.cx.rest(&mut self.random).await,
            }
        }
    }

    async fn find(&mut self) -> Option<Node> {
        let cx = &self.cx;
        let known = self.known.take();
        let any = cx.serving_node(&mut self.random);
        // A coordinator that was replaced must be asked after its successor, too.
        if cx.nodes.len() > 1 && self.random.chance(100) {
            return Some(any);
        }
        if known.is_some() && self.random.chance(900) {
            return known;
        }
        let asked = self.sessions.ask(cx, &any, |to| match &self.subject {
            Subject::Group(group) => to.find_coordinator(group),
            Subject::Transactions(id) => to.find_transaction_coordinator(id),
        });
        let check = |code: &ErrorCode| assert!(cx.is_passing(*code), "no coordinator: {code}");
        let address = asked.await?.told.inspect_err(check).ok()?;
        let found = cx.nodes.iter().find(|node| node.address() == address);
        Some(found.expect("a coordinator is one of the nodes").clone())
    }
}
