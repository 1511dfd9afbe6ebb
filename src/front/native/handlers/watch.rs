//! Metadata with `watch`: pushes the nodes and the leaders of some topics, and then each change, until an Unsubscribe.
//!
//! Nothing is queued for a client that doesn't read. A frame is only made when the connection has room, and has the state
//! of that moment.

use std::collections::BTreeSet;
use std::rc::Rc;

use corelog_base::{CollectTree, Monotonic};
use corelog_broker::RouteChanges;
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{MetadataRequest, MetadataResponse, Node};
use corelog_wire::native::{FLAG_MORE, Header, Message, Outbound, View};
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

/// No topic has a longer name.
const NAME_BYTES_MAX: usize = 249;
/// A name and its entry on the board take the memory of so many partitions of a Subscribe.
const PARTS_PER_NAME: usize = 4;
/// A frame up to this size is the connection's own memory, of which little may wait to be sent.
const OWN_FRAME_BYTES_MAX: u64 = 4 << 10;

/// Whether a frame of Metadata asks for a watch. One that can't be read is refused as any other request is.
pub(in super::super) fn is_asked(frame: &[u8]) -> bool {
    let header = Header::parse(frame, limits(u32::MAX)).ok();
    let header = header.filter(|header| header.version == MetadataRequest::VERSION);
    let view = header.and_then(|header| View::of(header, frame).ok());
    view.is_some_and(|view| {
        view.read::<MetadataRequest>()
            .is_ok_and(|asked| asked.watch)
    })
}

pub(in super::super) fn begin(
    call: &Call,
    subscriptions: &Subscriptions,
    pushes: Pushes,
) -> Result<Aside, Malformed> {
    let view = call.view()?;
    let request = view.read::<MetadataRequest>()?;
    let refuse = |code, why| Ok(Aside::Reply(call.reply(&without_news(code, why))));
    let names = request.topics.as_ref().filter(|_| !request.create);
    let Some(names) = names.filter(|names| names.iter().all(|name| name.len() <= NAME_BYTES_MAX))
    else {
        let why =
            "a watch needs the names of its topics, of at most 249 bytes each, and creates none";
        return refuse(ErrorCode::INVALID_REQUEST, why);
    };
    let parts = names.len() * PARTS_PER_NAME;
    let place = match subscriptions.begin(call.header.correlation, parts, 0) {
        Ok(Some(place)) => place,
        Ok(None) => return Err(Malformed::REPEATED),
        Err(code) => return refuse(code, "this connection subscribes to too much"),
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
        pushes,
        place,
        topics: topics.collect(),
        nodes: Vec::new(),
        judged: None,
        seen: None,
        sent_at: call.context.broker.runtime().now(),
    };
    Ok(Aside::Stream(Box::pin(watch.run())))
}

struct Watch {
    context: Rc<Context>,
    session: Session,
    /// Of the request.
    header: Header,
    changes: RouteChanges,
    pushes: Pushes,
    place: Place,
    topics: Vec<Watched>,
    /// As the client was last told.
    nodes: Vec<Node>,
    /// The revision of the ACLs by which the topics were judged. None at first, and if ACLs are not enforced.
    judged: Option<u64>,
    /// The count of changes up to which the client has been told all. None while more is due.
    seen: Option<u64>,
    sent_at: Monotonic,
}

struct Watched {
    hold: Hold,
    is_allowed: bool,
    /// The count of changes up to which the client knows this topic.
    told: Option<u64>,
}

impl Watch {
    async fn run(mut self) {
        loop {
            let unwanted = async {
                self.place.control.ended().await;
                None
            };
            let Some(credit) = or(unwanted, async { Some(self.due().await) }).await else {
                return self.send(0, &without_news(ErrorCode::NONE, ""), None);
            };
            let news = self.news();
            let now = self.context.broker.runtime().now();
            let is_silent = now.since(self.sent_at) >= self.context.silence_max;
            if !news.nodes.is_empty() || !news.topics.is_empty() || is_silent {
                self.sent_at = now;
                self.send(FLAG_MORE, &news, Some(credit));
            }
        }
    }

    /// Waits until there may be something to send, and room and memory for it.
    async fn due(&self) -> Credit {
        let rt = self.context.broker.runtime();
        if let Some(seen) = self.seen {
            let silent = rt.sleep((self.sent_at + self.context.silence_max).since(rt.now()));
            or(self.changes.after(seen), silent).await;
        }
        let rests = self.topics.iter().map(|topic| topic.hold.rests_until());
        if let Some(until) = rests.max().filter(|until| *until > rt.now()) {
            rt.sleep(until.since(rt.now())).await;
        }
        self.pushes.room().await;
        self.session.pools().take_work(WORK_BYTES).await
    }

    /// What the client doesn't know, as far as it fits a frame.
    fn news(&mut self) -> MetadataResponse {
        self.judge_again();
        let broker = &self.context.broker;
        let now = self.changes.count();
        let mut nodes = routes::nodes(broker, &self.context.address);
        if nodes == self.nodes {
            nodes.clear()
        } else {
            self.nodes.clone_from(&nodes)
        }
        let mut map = Map::beside(&nodes);
        let mut done = 0;
        for topic in &mut self.topics {
            let forbidden = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            match topic.is_allowed {
                true => {
                    let news = topic.hold.news(broker, topic.told, now);
                    news.into_iter().for_each(|news| map.push(news));
                }
                false if topic.told.is_none() => map.add_failed(topic.hold.name(), forbidden),
                false => {}
            }
            if map.is_cut {
                break;
            }
            topic.told = Some(now);
            done += 1;
        }
        // The topics that did not fit come first in the next frame.
        self.topics.rotate_left(done);
        self.seen = (!map.is_cut).then_some(now);
        MetadataResponse {
            nodes,
            topics: map.topics,
            ..without_news(ErrorCode::NONE, "")
        }
    }

    /// A topic that the client may describe no longer, or again, is told anew. ACLs are in the image, so their change is
    /// one of those that wake this watch.
    fn judge_again(&mut self) {
        let rights = rights(&self.context, &self.session, &self.header);
        let revision = rights.revision();
        if std::mem::replace(&mut self.judged, revision) == revision {
            return;
        }
        rights.session.grants(|grants| grants.begin_request());
        for topic in &mut self.topics {
            let is_allowed = rights.topic(topic.hold.name()).is_ok();
            if std::mem::replace(&mut topic.is_allowed, is_allowed) != is_allowed {
                topic.told = None;
            }
        }
    }

    fn send(&self, flags: u8, message: &MetadataResponse, credit: Option<Credit>) {
        self.context.count_outcome(message.outcome());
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

fn without_news(code: ErrorCode, message: &str) -> MetadataResponse {
    MetadataResponse {
        error: code.0,
        message: message.to_owned(),
        nodes: Vec::new(),
        topics: Vec::new(),
    }
}
