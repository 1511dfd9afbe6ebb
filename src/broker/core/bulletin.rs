//! Carries each node's bulletin, its figures for the status page, to the node that asks for it.
//!
//! The metadata's core answers from memory. So this needs neither a quorum nor a disk. A lookup asks for details that no
//! bulletin has, and the status page answers it.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CollectTree, NodeId};

use super::core::Core;
use super::health::ask_all;
use super::peers;
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::step::message::{METADATA_CORE, Reply, ReplyTo};

const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A lookup may wait for a coordinator.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

pub(crate) type Answering = Pin<Box<dyn Future<Output = Option<Bytes>>>>;

/// What other nodes get from this one.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) text: Bytes,
    pub(crate) lookups: Option<Rc<dyn Fn(Bytes) -> Answering>>,
}

/// The bulletins of all other nodes that answer in time, or their answers to a lookup. None are asked below the
/// question's feature level.
pub(crate) async fn of_others(here: &Core, lookup: Option<Bytes>) -> Vec<(NodeId, Bytes)> {
    let (call, limit) = match lookup {
        Some(_) => (Call::StatusLookup, LOOKUP_MAX),
        None => (Call::Status, ANSWER_MAX),
    };
    if !peers::cluster_supports_call(here, call) {
        return Vec::new();
    }
    let others = here.other_nodes().into_iter();
    let others = others.map(|node| (node, METADATA_CORE)).collect_tree();
    let make_request = || match &lookup {
        Some(query) => PeerRequest::StatusLookup(query.clone()),
        None => PeerRequest::Status,
    };
    let replies = ask_all(here, others, limit, make_request).await;
    let told = replies
        .into_iter()
        .filter_map(|((node, _), reply)| match reply {
            Some(Reply::Remote(PeerResponse::Status(text))) => Some((node, text)),
            _ => None,
        });
    told.collect()
}

/// Responds to another node with the metrics that this node has published.
pub(super) fn handle_status_request(here: &Core, to: ReplyTo) {
    let body = here.bulletin.with(|published| published.text.clone());
    here.respond_to_peer(to, PeerResponse::Status(body));
}

/// Runs another node's lookup in a new task, and responds with the result. The response is empty
/// if there is no result.
pub(super) fn handle_lookup_request(here: &Rc<Core>, to: ReplyTo, query: Bytes) {
    let core = Rc::clone(here);
    let handler = here.bulletin.with(|published| published.lookups.clone());
    here.rt.spawn(async move {
        let body = match handler {
            Some(handler) => handler(query).await,
            None => None,
        };
        core.respond_to_peer(to, PeerResponse::Status(body.unwrap_or_default()));
    });
}
