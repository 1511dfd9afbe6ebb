//! Exchanges data of the services beside the broker between nodes. The data is opaque here.
//!
//! Each node publishes a report with its metrics. The metadata core serves that report from memory,
//! so the exchange needs neither a quorum nor a disk. A *lookup* runs a handler that a service has
//! registered: the status page for details that the report lacks, or the schema registry.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CollectTree, NodeId};

use super::core::Core;
use super::health::call_all;
use crate::api::LookupService;
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply};

/// How long to wait for the status reports of the other nodes.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long to wait for the other nodes' responses to a lookup, which may wait for a coordinator.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// A running lookup. It yields the encoded result, if there is one.
pub(crate) type LookupFuture = Pin<Box<dyn Future<Output = Option<Bytes>>>>;
/// A function that starts an encoded lookup.
type LookupHandler = Rc<dyn Fn(Bytes) -> LookupFuture>;

/// The data and the handlers that this node offers to other nodes.
#[derive(Default)]
pub(crate) struct PublishedStatus {
    /// This node's latest metrics, as the status page has encoded them.
    pub(crate) report: Bytes,
    /// The handler of each [`LookupService`] that has registered one on this core.
    pub(crate) lookup_handlers: [Option<LookupHandler>; 2],
}

/// Requests the status report of every other node, or runs `lookup` on each. Returns the responses
/// that arrive in time.
pub(crate) async fn query_peers(core: &Core, lookup: Option<Bytes>) -> Vec<(NodeId, Bytes)> {
    let wait_max = if lookup.is_some() { LOOKUP_WAIT_MAX } else { REPORT_WAIT_MAX };
    let targets = core.other_nodes().into_iter().map(|node| (node, METADATA_CORE)).collect_tree();
    let replies = call_all(core, targets, wait_max, || match &lookup {
        Some(query) => PeerRequest::Lookup(LookupService::StatusPage, query.clone()),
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

/// Runs another node's lookup in a new task, and responds with the result.
pub(super) fn handle_lookup_request(
    core: &Rc<Core>,
    reply_to: ReplyTo,
    service: LookupService,
    query: Bytes,
) {
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        let body = look_up_locally(&task_core, service, query).await;
        task_core.respond_to_peer(reply_to, PeerResponse::Status(body));
    });
}

/// Runs a lookup with this core's handler. The result is empty if there is no handler or no result.
pub(crate) async fn look_up_locally(core: &Core, service: LookupService, query: Bytes) -> Bytes {
    let handler =
        core.published_status.with(|published| published.lookup_handlers[service as usize].clone());
    let Some(handler) = handler else {
        return Bytes::new();
    };
    handler(query).await.unwrap_or_default()
}
