//! Metadata with `watch`: pushes the nodes and the leaders of the named topics, and then each
//! change, until an Unsubscribe.
//!
//! Nothing is queued for a client that doesn't read. A frame is built only when the connection has
//! capacity, and holds the state at that time.

use std::collections::BTreeSet;
use std::rc::Rc;

use corelog_base::{CollectTree, Monotonic};
use corelog_broker::RouteChanges;
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{MetadataRequest, MetadataResponse, Node};
use corelog_wire::native::{FLAG_MORE, Header, Message, View};
use futures_lite::future::or;

use super::super::board::Hold;
use super::super::call::{Call, Malformed, response, rights};
use super::super::context::Context;
use super::super::door::limits;
use super::super::routes;
use super::super::subscriptions::{Place, Subscriptions};
use super::map::Map;
use super::metadata::WORK_BYTES;
use crate::connection::{Aside, Pushes, Session};

/// The length limit of a topic's name, as in Kafka.
const NAME_BYTES_MAX/*>TOPIC_NAME_BYTES_MAX*/: usize = 249;
/// The memory of a watched topic's name and cache entry, counted in subscribed partitions.
const PARTS_PER_NAME/*>PARTITIONS_CHARGED_PER_TOPIC*/: usize = 4;
/// The largest pushed frame that needs no pool memory. It uses the connection's small private
/// allowance for unsent responses.
const OWN_FRAME_BYTES_MAX/*>UNPOOLED_FRAME_BYTES_MAX*/: u64 = 4 << 10;

/// Returns whether a Metadata frame requests a watch. Returns false for a malformed frame, which is
/// then refused like any other.
pub(in super::super) fn is_asked/*>is_watch_request*/(frame: &[u8]) -> bool {
    let header = Header::parse(frame, limits(u32::MAX)).ok();
    let header = header.filter(|header| header.version == MetadataRequest::VERSION);
    let view = header.and_then(|header| View::of(header, frame).ok());
    view.is_some_and(|view| {
        view.read::<MetadataRequest>()
            .is_ok_and(|request| request.watch)
    })
}

/// Registers a metadata watch, and returns the stream that pushes its updates. Returns an error
/// response if the request is invalid or a limit is reached.
pub(in super::super) fn begin/*>handle_watch*/(
    call: &Call,
    subscriptions: &Subscriptions,
    sender: Pushes,
) -> Result<Aside, Malformed> {
    let view = call.view()?;
    let request = view.read::<MetadataRequest>()?;
    let refuse = |code, message| Ok(Aside::Reply(call.reply(&without_news(code, message))));
    let names = request.topics.as_ref().filter(|_| !request.create);
    let Some(names) = names.filter(|names| names.iter().all(|name| name.len() <= NAME_BYTES_MAX))
    else {
        let message =
            "a watch needs the names of its topics, of at most 249 bytes each, and can't create topics";
        return refuse(ErrorCode::INVALID_REQUEST, message);
    };
    let parts = names.len() * PARTS_PER_NAME;
    let slot = match subscriptions.begin(call.header.correlation, parts, 0) {
        Ok(Some(slot)) => slot,
        Ok(None) => return Err(Malformed::REPEATED),
        Err(code) => return refuse(code, "this connection has too many subscriptions or subscribed partitions"),
    };
    let names: BTreeSet<&str> = names.iter().map(|name| name.as_str()).collect_tree();
    let topics = names.into_iter().map(|name| Watched {
        hold: call.context.board.hold(name),
        is_allowed: true,
        told: None,
    });
    let watch = Watch {
        context: Rc::clone(&call.context),
        session: call.session.clone(),
        header: call.header,
        changes: call.context.broker.route_changes(),
        pushes: sender,
        place: slot,
        topics: topics.collect(),
        nodes: Vec::new(),
        judged: None,
        seen: None,
        sent_at: call.context.broker.runtime().now(),
    };
    Ok(Aside::Stream(Box::pin(watch.run())))
}

/// A running watch, which pushes changes of nodes and partition leaders to the client.
struct Watch/*>MetadataWatch*/ {
    context: Rc<Context>,
    session: Session,
    /// The header of the Metadata request.
    header: Header,
    /// Counts and signals the broker's route changes. The count is the route version.
    changes: RouteChanges,
    pushes/*>sender*/: Pushes,
    place/*>slot*/: Place,
    topics: Vec<Watched>,
    /// The nodes as they were last sent to the client.
    nodes/*>sent_nodes*/: Vec<Node>,
    /// The ACL revision at which the topics were last authorized. `None` at first, and if ACLs are
    /// not enforced.
    judged/*>authorized_revision*/: Option<u64>,
    /// The route version through which the client has all changes, or `None` while more must be
    /// sent.
    seen/*>synced_version*/: Option<u64>,
    /// The time of the last frame, from which the next keepalive is due.
    sent_at: Monotonic,
}

/// One topic of a metadata watch.
struct Watched/*>WatchedTopic*/ {
    hold/*>routes*/: Hold,
    /// Whether the ACLs allow the client to describe the topic.
    is_allowed: bool,
    /// The route version through which the client knows this topic, or `None` if the topic must be
    /// sent in full.
    told/*>sent_version*/: Option<u64>,
}

impl Watch {
    /// Pushes updates and keepalives until the client unsubscribes, and then sends the final frame.
    async fn run(mut self) {
        loop {
            let unsubscribed = async {
                self.place.control.ended().await;
                None
            };
            let Some(credit) = or(unsubscribed, async { Some(self.due().await) }).await else {
                return self.send(0, &without_news(ErrorCode::NONE, ""), None);
            };
            let update = self.news();
            let now = self.context.broker.runtime().now();
            let is_keepalive_due = now.since(self.sent_at) >= self.context.silence_max;
            if !update.nodes.is_empty() || !update.topics.is_empty() || is_keepalive_due {
                self.sent_at = now;
                self.send(FLAG_MORE, &update, Some(credit));
            }
        }
    }

    /// Waits until an update or a keepalive may be due, and the connection has capacity. Returns
    /// the memory reserved for the frame.
    async fn due/*>wait_until_due*/(&self) -> Credit {
        let rt = self.context.broker.runtime();
        if let Some(version) = self.seen {
            let keepalive_due = rt.sleep((self.sent_at + self.context.silence_max).since(rt.now()));
            or(self.changes.after(version), keepalive_due).await;
        }
        // Limit the rate of refreshes, so that many simultaneous elections share one frame.
        let refresh_times = self.topics.iter().map(|topic| topic.hold.rests_until());
        if let Some(until) = refresh_times.max().filter(|until| *until > rt.now()) {
            rt.sleep(until.since(rt.now())).await;
        }
        self.pushes.room().await;
        self.session.pools().take_work(WORK_BYTES).await
    }

    /// Builds a response with as many unsent changes as fit one frame, and marks those as sent.
    fn news/*>build_update*/(&mut self) -> MetadataResponse {
        self.judge_again();
        let broker = &self.context.broker;
        let version = self.changes.count();
        let mut nodes = routes::nodes(broker, &self.context.address);
        // The nodes are sent only if they have changed.
        if nodes == self.nodes {
            nodes.clear()
        } else {
            self.nodes.clone_from(&nodes)
        }
        let mut topic_list = Map::beside(&nodes);
        let mut sent_count = 0;
        for topic in &mut self.topics {
                        if topic.is_allowed {
                            if let Some(changes) = topic.hold.news(broker, topic.told, version) {
                                topic_list.push(changes);
                            }
                        } else if topic.told.is_none() {
                            topic_list.add_failed(topic.hold.name(), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                        }
            if topic_list.is_cut {
                break;
            }
            topic.told = Some(version);
            sent_count += 1;
        }
        // The topics that did not fit come first in the next frame.
        self.topics.rotate_left(sent_count);
        self.seen = (!topic_list.is_cut).then_some(version);
        MetadataResponse {
            nodes,
            topics: topic_list.topics,
            ..without_news(ErrorCode::NONE, "")
        }
    }

    /// Checks the topics again if the ACLs have changed. A topic that becomes allowed or forbidden
    /// is sent again.
    ///
    /// The ACLs are in the metadata image, so their changes also wake this watch.
    fn judge_again/*>reauthorize*/(&mut self) {
        let authorizer = rights(&self.context, &self.session, &self.header);
        let revision = authorizer.revision();
        if std::mem::replace(&mut self.judged, revision) == revision {
            return;
        }
        authorizer.session.grants(|grants| grants.begin_request());
        for topic in &mut self.topics {
            let is_allowed = authorizer.topic(topic.hold.name()).is_ok();
            if std::mem::replace(&mut topic.is_allowed, is_allowed) != is_allowed {
                topic.told = None;
            }
        }
    }

    /// Encodes and queues one frame. A large frame holds `credit` until it is sent. Closes the
    /// connection if encoding fails.
    fn send/*>send_frame*/(&self, flags: u8, message: &MetadataResponse, credit: Option<Credit>) {
        self.context.count_outcome(message);
        match response(self.place.id, flags, message, Vec::new()) {
            Ok(mut response) => {
                let bytes = response.bytes();
                response.credit = credit.filter(|_| bytes > OWN_FRAME_BYTES_MAX);
                if let Some(credit) = &mut response.credit {
                    credit.shrink_to(bytes);
                }
                self.pushes.push(response);
            }
            Err(error) => {
                tracing::error!(%error, "a frame of a watch cannot be encoded");
                self.pushes.close();
            }
        }
    }
}

/// Builds a Metadata response without nodes or topics.
fn without_news/*>empty_response*/(code: ErrorCode, message: &str) -> MetadataResponse {
    MetadataResponse {
        error: code.0,
        message: message.to_owned(),
        nodes: Vec::new(),
        topics: Vec::new(),
    }
}
