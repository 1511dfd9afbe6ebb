//! Dispatches each native request to the handler for its API and version.

use std::cell::OnceCell;
use std::future::ready;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::QuotaKind;
use corelog_rt::Shared;
use corelog_wire::native::{Api, HEADER_BYTES};

use super::call::{Call, Malformed};
use super::context::Context;
use super::handlers::heartbeat::Heartbeats;
use super::handlers::subscribe::{self, Version};
use super::handlers::{
    fetch, find_coordinator, hello, init_producer, list_offsets, metadata, offsets, produce,
    topics, transactions, watch,
};
use super::subscriptions::Subscriptions;
use crate::connection::{Aside, Frame, Order, Pushes, Reply, Service, Session, Started, Task};
use crate::operation::{Lookups, Throttle};

/// The byte position of the API number in a frame's header.
const API_AT/*>API_NUMBER_POSITION*/: usize = 4;
const _: () = assert!(API_AT + 2 <= HEADER_BYTES);

/// Dispatches the requests of one native connection to their handlers, and applies its quotas.
pub(super) struct Requests/*>NativeService*/ {
    context: Rc<Context>,
    peer: SocketAddr,
    session: Session,
    /// The connection's subscriptions. Created on first use, because their memory pool depends on
    /// the login.
    subscriptions: OnceCell<Subscriptions>,
    /// The connection's unanswered group heartbeats. Created on first use.
    heartbeats: OnceCell<Heartbeats>,
    /// Tracks whether the client keeps looking for a coordinator while this node is cut off.
    lookups: Shared<Lookups>,
    throttle: Throttle,
}

impl Requests {
    pub(super) fn new(context: Rc<Context>, session: Session) -> Self {
        Self {
            subscriptions: OnceCell::new(),
            heartbeats: OnceCell::new(),
            lookups: Shared::new(Lookups::default()),
            throttle: Throttle::new(&context.broker, &context.ledger, &session),
            context,
            peer: session.peer(),
            session,
        }
    }

    /// Records a request, and returns whether to close the connection so that the client tries
    /// another node. That happens if it keeps looking for a coordinator while this node is cut off.
    fn sends_away/*>should_disconnect*/(&self, api: Option<Api>) -> bool {
        self.lookups.with(|lookups| match api {
            Some(Api::FindCoordinator) => lookups.sends_away(&self.context.broker),
            Some(Api::Produce | Api::Fetch) => {
                lookups.note_records();
                false
            }
            _ => false,
        })
    }

    /// Parses a frame's header. Logs a warning and returns `None` if the frame is not a valid
    /// request.
    fn call/*>parse_call*/(&self, frame: Frame) -> Option<Call> {
        match Call::new(Rc::clone(&self.context), self.session.clone(), frame) {
            Ok(call) if call.header.flags == 0 => Some(call),
            Ok(_) => {
                tracing::warn!(peer = %self.peer, "closing the connection: the client sent a response instead of a request");
                None
            }
            Err(Malformed(error)) => {
                tracing::warn!(peer = %self.peer, %error, "closing the connection after an invalid request frame");
                None
            }
        }
    }
}

/// Boxes a future that runs a handler to completion. A malformed request closes the connection.
macro_rules! whole {
    ($call:ident, $handler:path) => {
        Box::pin(async move {
            let reply = $handler(&$call).await;
            Started::Done(reply.unwrap_or_else(|malformed| $call.refuse(&malformed)))
        })
    };
}

/// Returns the API in a frame's header, or `None` if it is unknown or the frame is too short.
pub(super) fn api_of/*>peek_api*/(frame: &[u8]) -> Option<Api> {
    let number = frame.get(API_AT..)?.first_chunk()?;
    Api::from_number(u16::from_le_bytes(*number))
}

/// Returns the byte-rate quota that applies to a request, if it is a Produce or a Fetch.
fn quota_of/*>byte_quota_kind*/(frame: &[u8]) -> Option<QuotaKind> {
    match api_of(frame)? {
        Api::Produce => Some(QuotaKind::Produce),
        Api::Fetch => Some(QuotaKind::Fetch),
        _ => None,
    }
}

impl Service for Requests {
    fn order(&self, frame: &[u8]) -> Order {
        match api_of(frame) {
            Some(Api::Produce) => Order::Overlaps,
            Some(Api::Subscribe | Api::Credit | Api::Unsubscribe | Api::GroupHeartbeat) => {
                Order::Aside
            }
            Some(Api::Metadata) if watch::is_asked(frame) => Order::Aside,
            _ => Order::Alone,
        }
    }

    fn has_quotas(&self) -> bool {
        self.throttle.is_on()
    }

    fn pause(&self, head: &[u8]) -> Duration {
        if self.throttle.is_on() {
            self.throttle.pause(quota_of(head))
        } else {
            Duration::ZERO
        }
    }

    fn charge(&self, frame: &[u8]) {
        if self.throttle.is_on() {
            self.throttle.charge(quota_of(frame), frame.len());
        }
    }

    fn start(&self, frame: Frame) -> Task<Started> {
        let Some(call) = self.call(frame) else {
            return Box::pin(ready(Started::Done(Reply::Close)));
        };
        let api = Api::from_number(call.header.api);
        if self.sends_away(api) {
            tracing::debug!(peer = %self.peer, "this node is cut off: closing the connection so that the client tries another");
            return Box::pin(ready(Started::Done(Reply::Close)));
        }
        let request = match (api, call.header.version) {
            (Some(Api::Produce), 1) => produce::start::<produce::V1>(call),
            (Some(Api::Produce), 2) => produce::start::<produce::V2>(call),
            (Some(Api::Produce), 3) => produce::start::<produce::V3>(call),
            (Some(Api::Fetch), 1) => whole!(call, fetch::handle_v1),
            (Some(Api::Fetch), 2) => whole!(call, fetch::handle_v2),
            (Some(Api::ListOffsets), 1) => whole!(call, list_offsets::handle_v1),
            (Some(Api::ListOffsets), 2) => whole!(call, list_offsets::handle_v2),
            (Some(Api::Hello), 1) => whole!(call, hello::handle),
            (Some(Api::Hello), 2) => whole!(call, hello::needless_login),
            (Some(Api::Metadata), 1) => whole!(call, metadata::handle_v1),
            (Some(Api::Metadata), 2) => whole!(call, metadata::handle_v2),
            (Some(Api::CreateTopic), 1) => whole!(call, topics::create),
            (Some(Api::DeleteTopic), 1) => whole!(call, topics::delete),
            (Some(Api::DescribeTopic), 1) => whole!(call, topics::describe),
            (Some(Api::InitProducer), 1) => whole!(call, init_producer::handle),
            (Some(Api::FindCoordinator), 1) => whole!(call, find_coordinator::handle),
            (Some(Api::OffsetCommit), 1) => whole!(call, offsets::commit),
            (Some(Api::OffsetFetch), 1) => whole!(call, offsets::fetch),
            (Some(Api::InitTransactions), 1) => whole!(call, transactions::init),
            (Some(Api::TxnOffsetCommit), 1) => whole!(call, offsets::commit_in_transaction),
            (Some(Api::EndTransaction), 1) => whole!(call, transactions::end),
            _ => Box::pin(ready(Started::Done(hello::unsupported(&call)))),
        };
        self.throttle.timed(request)
    }

    fn aside(&self, frame: Frame, sender: Pushes) -> Aside {
        let Some(call) = self.call(frame) else {
            return Aside::Reply(Reply::Close);
        };
        let subscriptions = self
            .subscriptions
            .get_or_init(|| Subscriptions::new(self.session.pools().streams.clone()));
        let result = match (Api::from_number(call.header.api), call.header.version) {
            (Some(Api::Subscribe), 1) => subscribe::begin(&call, Version::V1, subscriptions, sender),
            (Some(Api::Subscribe), 2) => subscribe::begin(&call, Version::V2, subscriptions, sender),
            (Some(Api::Metadata), 2) => watch::begin(&call, subscriptions, sender),
            (Some(Api::Credit), 1) => subscribe::credit(&call, subscriptions),
            (Some(Api::Unsubscribe), 1) => subscribe::end(&call, subscriptions),
            (Some(Api::GroupHeartbeat), 1) => {
                let heartbeats = self.heartbeats.get_or_init(Heartbeats::new);
                return self.throttle.timed_aside(heartbeats.begin(call, sender));
            }
            _ => Ok(Aside::Reply(hello::unsupported(&call))),
        };
        result.unwrap_or_else(|malformed| Aside::Reply(call.refuse(&malformed)))
    }
}
