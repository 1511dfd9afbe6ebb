//! The way from a frame to its handler.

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

/// Where the header has the API's number.
const API_AT: usize = 4;
const _: () = assert!(API_AT + 2 <= HEADER_BYTES);

/// What one connection's requests are given to.
pub(super) struct Requests {
    context: Rc<Context>,
    peer: SocketAddr,
    session: Session,
    /// From the first one on, because their memory depends on the login.
    subscriptions: OnceCell<Subscriptions>,
    heartbeats: OnceCell<Heartbeats>,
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

    /// Whether the client should ask another node: see `operation/stranded.rs`.
    fn sends_away(&self, api: Option<Api>) -> bool {
        self.lookups.with(|lookups| match api {
            Some(Api::FindCoordinator) => lookups.sends_away(&self.context.broker),
            Some(Api::Produce | Api::Fetch) => {
                lookups.note_records();
                false
            }
            _ => false,
        })
    }

    /// None for what is no request.
    fn call(&self, frame: Frame) -> Option<Call> {
        match Call::new(Rc::clone(&self.context), self.session.clone(), frame) {
            Ok(call) if call.header.flags == 0 => Some(call),
            Ok(_) => {
                tracing::warn!(peer = %self.peer, "a response where requests are due: closed");
                None
            }
            Err(Malformed(error)) => {
                tracing::warn!(peer = %self.peer, %error, "no frame of a request: closed");
                None
            }
        }
    }
}

/// A handler that answers when it is done.
macro_rules! whole {
    ($call:ident, $handler:path) => {
        Box::pin(async move {
            let reply = $handler(&$call).await;
            Started::Done(reply.unwrap_or_else(|malformed| $call.refuse(&malformed)))
        })
    };
}

pub(super) fn api_of(frame: &[u8]) -> Option<Api> {
    let number = frame.get(API_AT..)?.first_chunk()?;
    Api::from_number(u16::from_le_bytes(*number))
}

fn quota_of(frame: &[u8]) -> Option<QuotaKind> {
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
            tracing::debug!(peer = %self.peer, "this node is cut off, and the client keeps asking: closed");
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

    fn aside(&self, frame: Frame, pushes: Pushes) -> Aside {
        let Some(call) = self.call(frame) else {
            return Aside::Reply(Reply::Close);
        };
        let known = self
            .subscriptions
            .get_or_init(|| Subscriptions::new(self.session.pools().streams.clone()));
        let done = match (Api::from_number(call.header.api), call.header.version) {
            (Some(Api::Subscribe), 1) => subscribe::begin(&call, Version::V1, known, pushes),
            (Some(Api::Subscribe), 2) => subscribe::begin(&call, Version::V2, known, pushes),
            (Some(Api::Metadata), 2) => watch::begin(&call, known, pushes),
            (Some(Api::Credit), 1) => subscribe::credit(&call, known),
            (Some(Api::Unsubscribe), 1) => subscribe::end(&call, known),
            (Some(Api::GroupHeartbeat), 1) => {
                let heartbeats = self.heartbeats.get_or_init(Heartbeats::new);
                return self.throttle.timed_aside(heartbeats.begin(call, pushes));
            }
            _ => Ok(Aside::Reply(hello::unsupported(&call))),
        };
        done.unwrap_or_else(|malformed| Aside::Reply(call.refuse(&malformed)))
    }
}
