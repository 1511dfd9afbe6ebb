//! Exchanges the data of the status page between nodes.
//!
//! Each node publishes a report with its metrics. The metadata core serves that report from memory,
//! so the exchange needs neither a quorum nor a disk. A *lookup* requests details that the report
//! lacks, and runs a handler that the status page has registered.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CollectTree, NodeId};

use super::core::Core;
use super::health::call_all;
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply};

/// How long to wait for the status reports of the other nodes.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long to wait for the other nodes' responses to a lookup, which may wait for a coordinator.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// A running lookup for the status page. It yields the encoded result, if there is one.
pub(crate) type StatusLookupFuture = Pin<Box<dyn Future<Output = Option<Bytes>>>>;

/// The data that this node offers to the status pages of other nodes.
#[derive(Default)]
pub(crate) struct PublishedStatus {
    /// This node's latest metrics, as the status page has encoded them.
    pub(crate) report: Bytes,
    /// Handles another node's encoded lookup. `None` until the status page has registered a
    /// handler.
    pub(crate) lookup_handler: Option<Rc<dyn Fn(Bytes) -> StatusLookupFuture>>,
}

/// Requests the status report of every other node, or runs `lookup` on each. Returns the responses
/// that arrive in time.
pub(crate) async fn query_peers(core: &Core, lookup: Option<Bytes>) -> Vec<(NodeId, Bytes)> {
    let wait_max = if lookup.is_some() { LOOKUP_WAIT_MAX } else { REPORT_WAIT_MAX };
    let targets = core.other_nodes().into_iter().map(|node| (node, METADATA_CORE)).collect_tree();
    let replies = call_all(core, targets, wait_max, || match &lookup {
        Some(query) => PeerRequest::StatusLookup(query.clone()),
        None => PeerRequest::Status,
    })
    .await;

    let mut bodies = Vec::new();
    for ((node, _), reply) in replies {
        if let Some(ShardReply::Remote(PeerResponse::Status(body))) = reply {
            bodies.push((node, body));
        }
    }
    bodies
}

/// Responds to another node with the metrics that this node has published.
pub(super) fn handle_status_request(core: &Core, reply_to: ReplyTo) {
    let body = core.published_status.with(|published| published.report.clone());
    core.respond_to_peer(reply_to, PeerResponse::Status(body));
}

/// Runs another node's lookup in a new task, and responds with the result. The response is empty
/// if there is no result.
pub(super) fn handle_lookup_request(core: &Rc<Core>, reply_to: ReplyTo, query: Bytes) {
    let task_core = Rc::clone(core);
    let handler = core.published_status.with(|published| published.lookup_handler.clone());

    core.rt.spawn(async move {
        let body = match handler {
            Some(handler) => handler(query).await,
            None => None,
        };
        task_core.respond_to_peer(reply_to, PeerResponse::Status(body.unwrap_or_default()));
    });
}
