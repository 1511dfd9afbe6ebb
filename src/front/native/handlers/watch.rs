//! Metadata with `watch`, a *route watch*: pushes the nodes and the leaders of the named topics,
//! and then each change, until an Unsubscribe. It is unrelated to a fetcher's watches.
//!
//! Nothing is queued for a client that doesn't read. A frame is built only when the connection has
//! capacity, and holds the state at that time.

use std::collections::BTreeSet;
use std::rc::Rc;

use corelog_base::{CollectTree, Monotonic};
use corelog_broker::{RecordMemory, RouteChanges, UNRESERVED_RESPONSE_BYTES_MAX};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{MetadataRequest, MetadataResponse, Node};
use corelog_wire::native::{FLAG_MORE, FrameView, Message, NativeHeader};
use futures_lite::future::or;

use super::super::call::{MalformedFrame, NativeCall, encode_response};
use super::super::context::NativeContext;
use super::super::listener::request_limits;
use super::super::route_cache::RouteHandle;
use super::super::routes;
use super::super::subscriptions::{SubscriptionSlot, SubscriptionTable};
use super::metadata::RESPONSE_MEMORY_BYTES;
use super::topic_list::BoundedTopicList;
use crate::connection::{ClientSession, OutOfBandReply, PushSender, ResponseFrame};

/// The length limit of a topic's name, as in Kafka.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The memory of a watched topic's name and cache entry, counted in subscribed partitions.
const PARTITIONS_CHARGED_PER_TOPIC: usize = 4;

/// Returns whether a Metadata frame requests a watch. Returns false for a malformed frame, which is
/// then refused like any other.
pub(in super::super) fn is_watch_request(frame: &[u8]) -> bool {
    let Ok(header) = NativeHeader::parse(frame, request_limits(u32::MAX)) else {
        return false;
    };
    if header.version != MetadataRequest::VERSION {
        return false;
    }

    let Ok(view) = FrameView::from_frame(header, frame) else {
        return false;
    };
    view.read::<MetadataRequest>().is_ok_and(|request| request.watch)
}

/// Registers a route watch, and returns the stream that pushes its updates. Returns an error
/// response if the request is invalid or a limit is reached.
pub(in super::super) fn handle_watch(
    call: &NativeCall,
    subscriptions: &SubscriptionTable,
    sender: PushSender,
) -> Result<OutOfBandReply, MalformedFrame> {
    let view = call.view()?;
    let request = view.read::<MetadataRequest>()?;
    let refuse =
        |code, message| Ok(OutOfBandReply::Done(call.reply(&empty_response(code, message))));

    let invalid_message = "a watch needs the names of its topics, of at most 249 bytes each, \
                           and can't create topics";
    let Some(names) = request.topics.as_ref() else {
        return refuse(ErrorCode::INVALID_REQUEST, invalid_message);
    };
    if request.create || names.iter().any(|name| name.len() > TOPIC_NAME_BYTES_MAX) {
        return refuse(ErrorCode::INVALID_REQUEST, invalid_message);
    }

    let parts = names.len() * PARTITIONS_CHARGED_PER_TOPIC;
    let slot = match subscriptions.register(call.header.correlation, parts, 0) {
        Ok(Some(slot)) => slot,
        Ok(None) => return Err(MalformedFrame::DUPLICATE_ID),
        Err(code) => {
            return refuse(
                code,
                "this connection has too many subscriptions or subscribed partitions",
            );
        }
    };

    let names: BTreeSet<&str> = names.iter().map(|name| name.as_str()).collect_tree();
    let topics = names.into_iter().map(|name| WatchedTopic {
        routes: call.context.route_cache.acquire(name),
        is_allowed: true,
        sent_version: None,
    });
    let watch = RouteWatch {
        context: Rc::clone(&call.context),
        session: call.session.clone(),
        header: call.header,
        changes: call.context.broker.route_changes(),
        sender,
        slot,
        topics: topics.collect(),
        sent_nodes: Vec::new(),
        authorized_revision: None,
        synced_version: None,
        sent_at: call.context.broker.runtime().now(),
    };
    Ok(OutOfBandReply::Stream(Box::pin(watch.run())))
}

/// A running watch, which pushes changes of nodes and partition leaders to the client.
struct RouteWatch {
    context: Rc<NativeContext>,
    session: ClientSession,
    /// The header of the Metadata request.
    header: NativeHeader,
    /// Counts and signals the broker's route changes. The count is the route version.
    changes: RouteChanges,
    sender: PushSender,
    slot: SubscriptionSlot,
    topics: Vec<WatchedTopic>,
    /// The nodes as they were last sent to the client.
    sent_nodes: Vec<Node>,
    /// The ACL revision at which the topics were last authorized. `None` at first, and if ACLs are
    /// not enforced.
    authorized_revision: Option<u64>,
    /// The route version through which the client has all changes, or `None` while more must be
    /// sent.
    synced_version: Option<u64>,
    /// The time of the last frame, from which the next keepalive is due.
    sent_at: Monotonic,
}

/// One topic of a route watch.
struct WatchedTopic {
    routes: RouteHandle,
    /// Whether the ACLs allow the client to describe the topic.
    is_allowed: bool,
    /// The route version through which the client knows this topic, or `None` if the topic must be
    /// sent in full.
    sent_version: Option<u64>,
}

/// The changes that one frame of a watch reports.
struct RouteUpdate {
    response: MetadataResponse,
    /// The route version that the changes reach.
    version: u64,
    /// The number of leading topics that the frame covers.
    topic_count: usize,
}

impl RouteWatch {
    /// Pushes updates and keepalives until the client unsubscribes, and then sends the final frame.
    async fn run(mut self) {
        let control = self.slot.control.clone();
        or(control.unsubscribed(), self.push_updates()).await;

        let response = empty_response(ErrorCode::NONE, "");
        if let Some(frame) = self.encode(0, &response) {
            self.context.count_outcome(&response);
            self.sender.push(frame);
        }
    }

    /// Pushes each update and keepalive when it is due. Returns only if a frame can't be encoded.
    async fn push_updates(&mut self) {
        let mut reserved: Option<Credit> = None;
        loop {
            if reserved.is_none() {
                self.wait_until_due().await;
            }
            let work_credit = self.session.pools().take_work(RESPONSE_MEMORY_BYTES).await;

            let update = self.build_update();
            let response = &update.response;
            let now = self.context.broker.runtime().now();
            let is_keepalive_due = now.since(self.sent_at) >= self.context.keepalive_interval;
            if response.nodes.is_empty() && response.topics.is_empty() && !is_keepalive_due {
                reserved = None;
                self.mark_sent(update);
                continue;
            }

            let Some(mut frame) = self.encode(FLAG_MORE, response) else {
                return;
            };
            let bytes = frame.bytes();
            let credit = reserved.take();
            if bytes > UNRESERVED_RESPONSE_BYTES_MAX {
                let Some(credit) = credit.or_else(|| self.session.try_reserve(bytes)) else {
                    // Hold nothing while waiting, and then build the frame from the newer state.
                    drop((frame, update, work_credit));
                    reserved = Some(self.session.reserve(bytes).await);
                    continue;
                };
                frame.hold(credit);
            }

            self.context.count_outcome(response);
            self.sender.push(frame);
            self.sent_at = now;
            self.mark_sent(update);
        }
    }

    /// Waits until an update or a keepalive may be due, and the connection has capacity.
    async fn wait_until_due(&self) {
        let rt = self.context.broker.runtime();
        if let Some(version) = self.synced_version {
            let keepalive_due = rt.sleep_until(self.sent_at + self.context.keepalive_interval);
            or(self.changes.changed_since(version), keepalive_due).await;
        }

        // Limit the rate of refreshes, so that many simultaneous elections share one frame.
        let refresh_times = self.topics.iter().map(|topic| topic.routes.next_refresh_at());
        if let Some(until) = refresh_times.max()
            && until > rt.now()
        {
            rt.sleep_until(until).await;
        }

        self.sender.wait_for_capacity().await;
    }

    /// Builds a response with as many unsent changes as fit one frame.
    fn build_update(&mut self) -> RouteUpdate {
        self.reauthorize();

        let broker = &self.context.broker;
        let version = self.changes.count();
        let mut nodes = routes::nodes(broker, &self.context.address);
        // The nodes are sent only if they have changed.
        if nodes == self.sent_nodes {
            nodes.clear();
        }

        let mut topic_list = BoundedTopicList::for_v2(&nodes);
        let mut topic_count = 0;
        for topic in &mut self.topics {
            if topic.is_allowed {
                let since = topic.sent_version;
                if let Some(changes) = topic.routes.changes_since(broker, since, version) {
                    topic_list.push(changes);
                }
            } else if topic.sent_version.is_none() {
                topic_list.add_error(topic.routes.name(), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            }

            if topic_list.is_truncated {
                break;
            }
            topic_count += 1;
        }

        let response = MetadataResponse {
            nodes,
            topics: topic_list.topics,
            ..empty_response(ErrorCode::NONE, "")
        };
        RouteUpdate { response, version, topic_count }
    }

    /// Records that the client has the changes of this update.
    fn mark_sent(&mut self, update: RouteUpdate) {
        if !update.response.nodes.is_empty() {
            self.sent_nodes = update.response.nodes;
        }
        for topic in &mut self.topics[..update.topic_count] {
            topic.sent_version = Some(update.version);
        }

        // The topics that did not fit come first in the next frame.
        self.topics.rotate_left(update.topic_count);
        let is_complete = update.topic_count == self.topics.len();
        self.synced_version = is_complete.then_some(update.version);
    }

    /// Checks the topics again if the ACLs have changed. A topic that becomes allowed or forbidden
    /// is sent again.
    ///
    /// The ACLs are in the metadata image, so their changes also wake this watch.
    fn reauthorize(&mut self) {
        let authorizer = self.context.authorizer(&self.session, &self.header);
        let revision = authorizer.acl_revision();
        if revision == self.authorized_revision {
            return;
        }
        self.authorized_revision = revision;

        authorizer.session.with_grants(|grants| grants.begin_request());
        for topic in &mut self.topics {
            let is_allowed = authorizer.authorize_topic(topic.routes.name()).is_ok();
            if is_allowed != topic.is_allowed {
                topic.is_allowed = is_allowed;
                topic.sent_version = None;
            }
        }
    }

    /// Encodes one frame. If that fails, closes the connection and returns `None`.
    fn encode(&self, flags: u8, message: &MetadataResponse) -> Option<ResponseFrame> {
        match encode_response(self.slot.id, flags, message, Vec::new()) {
            Ok(frame) => Some(frame),
            Err(error) => {
                tracing::error!(%error, "a frame of a watch cannot be encoded");
                self.sender.close();
                None
            }
        }
    }
}

/// Builds a Metadata response without nodes or topics.
fn empty_response(code: ErrorCode, message: &str) -> MetadataResponse {
    MetadataResponse {
        error: code.0,
        message: message.to_owned(),
        nodes: Vec::new(),
        topics: Vec::new(),
    }
}
