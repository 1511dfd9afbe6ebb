//! Dispatches each native request to the handler for its API and version.

use std::cell::OnceCell;
use std::future::ready;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::QuotaKind;
use corelog_rt::{ReusableTimer, Shared};
use corelog_wire::native::{Api, HEADER_BYTES};

use super::call::{MalformedFrame, NativeCall, effect_of};
use super::context::NativeContext;
use super::handlers::heartbeat::HeartbeatQueue;
use super::handlers::produce::SubmittedNativeProduce;
use super::handlers::subscribe::{self, SubscribeVersion};
use super::handlers::{
    fetch, find_coordinator, hello, init_producer, list_offsets, metadata, offsets, produce,
    topics, transactions, watch,
};
use super::subscriptions::SubscriptionTable;
use crate::connection::{
    ClientSession, OutOfBandReply, PushSender, Reply, RequestEffect, RequestFrame, RequestOrdering,
    RequestService, Started, Task,
};
use crate::operation::{ConnectionThrottle, CutOffLookups};

/// The byte position of the API number in a frame's header.
const API_NUMBER_POSITION: usize = 4;
const _: () = assert!(API_NUMBER_POSITION + 2 <= HEADER_BYTES);

/// Dispatches the requests of one native connection to their handlers, and applies its quotas.
pub(super) struct NativeService {
    context: Rc<NativeContext>,
    peer: SocketAddr,
    session: ClientSession,
    /// The connection's subscriptions. Created on first use, because their memory pool depends on
    /// the login.
    subscriptions: OnceCell<SubscriptionTable>,
    /// The connection's unanswered group heartbeats. Created on first use.
    heartbeats: OnceCell<HeartbeatQueue>,
    /// Tracks whether the client keeps looking for a coordinator while this node is cut off.
    lookups: Shared<CutOffLookups>,
    throttle: ConnectionThrottle,
    /// Ends the waits of Produce requests for their commits.
    commit_timer: ReusableTimer,
}

impl NativeService {
    pub(super) fn new(context: Rc<NativeContext>, session: ClientSession) -> Self {
        Self {
            subscriptions: OnceCell::new(),
            heartbeats: OnceCell::new(),
            lookups: Shared::new(CutOffLookups::default()),
            throttle: ConnectionThrottle::new(&context.broker, &context.ledger, &session),
            commit_timer: ReusableTimer::new(context.broker.runtime()),
            context,
            peer: session.peer(),
            session,
        }
    }

    /// Records a request, and returns whether to close the connection so that the client tries
    /// another node. That happens if it keeps looking for a coordinator while this node is cut off.
    fn should_disconnect(&self, api: Option<Api>) -> bool {
        self.lookups.with(|lookups| match api {
            Some(Api::FindCoordinator) => lookups.should_disconnect(&self.context.broker),
            Some(Api::Produce | Api::Fetch) => {
                lookups.record_produce_or_fetch();
                false
            }
            _ => false,
        })
    }

    /// Parses a frame's header. Logs a warning and returns `None` if the frame is not a valid
    /// request.
    fn parse_call(&self, frame: RequestFrame) -> Option<NativeCall> {
        match NativeCall::new(Rc::clone(&self.context), self.session.clone(), frame) {
            Ok(call) if call.header.flags == 0 => Some(call),
            Ok(_) => {
                tracing::warn!(peer = %self.peer, "closing the connection: the client sent a response instead of a request");
                None
            }
            Err(MalformedFrame(error)) => {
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
            let call = &$call;
            let mut memory = call.response_memory().await;
            loop {
                let reply = $handler(call).await;
                let reply = reply.unwrap_or_else(|malformed| call.refuse(&malformed));
                if let Some(reply) = memory.attach(&call.session, reply).await {
                    return reply;
                }
            }
        })
    };
}

/// Starts the handler for a request's API and version. The most frequent requests run within their
/// connection's future, and allocate none.
async fn start_handler(call: NativeCall) -> Started<SubmittedNativeProduce> {
    let reply: Task<Reply> = match (Api::from_number(call.header.api), call.header.version) {
        (Some(Api::Produce), 2) => return produce::start::<produce::V2>(call).await,
        (Some(Api::Produce), 3) => return produce::start::<produce::V3>(call).await,
        (Some(Api::Fetch), 2) => return Started::Done(fetch::run(call).await),
        (Some(Api::ListOffsets), 2) => whole!(call, list_offsets::handle),
        (Some(Api::Hello), 1) => whole!(call, hello::handle),
        (Some(Api::Hello), 2) => whole!(call, hello::handle_unexpected_login),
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
        _ => return Started::Done(hello::reply_unsupported(&call)),
    };
    Started::Done(reply.await)
}

/// Returns the API in a frame's header, or `None` if it is unknown or the frame is too short.
pub(super) fn peek_api(frame: &[u8]) -> Option<Api> {
    let number = frame.get(API_NUMBER_POSITION..)?.first_chunk()?;
    Api::from_number(u16::from_le_bytes(*number))
}

/// Returns the byte-rate quota that applies to a request, if it is a Produce or a Fetch.
fn byte_quota_kind(frame: &[u8]) -> Option<QuotaKind> {
    match peek_api(frame)? {
        Api::Produce => Some(QuotaKind::Produce),
        Api::Fetch => Some(QuotaKind::Fetch),
        _ => None,
    }
}

impl RequestService for NativeService {
    type Submitted = SubmittedNativeProduce;

    fn ordering(&self, frame: &[u8]) -> RequestOrdering {
        match peek_api(frame) {
            Some(Api::Produce) => RequestOrdering::Concurrent,
            Some(Api::Subscribe | Api::Credit | Api::Unsubscribe | Api::GroupHeartbeat) => {
                RequestOrdering::OutOfBand
            }
            Some(Api::Metadata) if watch::is_watch_request(frame) => RequestOrdering::OutOfBand,
            _ => RequestOrdering::Exclusive,
        }
    }

    fn has_quotas(&self) -> bool {
        self.throttle.is_enabled()
    }

    fn throttle_delay(&self, head: &[u8]) -> Duration {
        if self.throttle.is_enabled() {
            self.throttle.next_delay(byte_quota_kind(head))
        } else {
            Duration::ZERO
        }
    }

    fn effect(&self, frame: &[u8]) -> RequestEffect {
        peek_api(frame).map_or(RequestEffect::None, effect_of)
    }

    fn charge_quotas(&self, frame: &[u8]) {
        if self.throttle.is_enabled() {
            self.throttle.charge(byte_quota_kind(frame), frame.len());
        }
    }

    async fn start(&self, frame: RequestFrame) -> Started<SubmittedNativeProduce> {
        let Some(call) = self.parse_call(frame) else {
            return Started::Done(Reply::Close);
        };

        if self.should_disconnect(Api::from_number(call.header.api)) {
            tracing::debug!(peer = %self.peer, "this node is cut off: closing the connection so that the client tries another");
            return Started::Done(Reply::Close);
        }
        self.throttle.charge_start(pin!(start_handler(call))).await
    }

    async fn finish(&self, submitted: SubmittedNativeProduce) -> Reply {
        self.throttle.charge_polls(pin!(submitted.finish(&self.commit_timer))).await
    }

    fn handle_out_of_band(&self, frame: RequestFrame, sender: PushSender) -> OutOfBandReply {
        let Some(call) = self.parse_call(frame) else {
            return OutOfBandReply::Done(Reply::Close);
        };

        let subscriptions = self
            .subscriptions
            .get_or_init(|| SubscriptionTable::new(self.session.pools().streams.clone()));
        let result = match (Api::from_number(call.header.api), call.header.version) {
            (Some(Api::Subscribe), 1) => {
                subscribe::handle_subscribe(&call, SubscribeVersion::V1, subscriptions, sender)
            }
            (Some(Api::Subscribe), 2) => {
                subscribe::handle_subscribe(&call, SubscribeVersion::V2, subscriptions, sender)
            }
            (Some(Api::Metadata), 2) => watch::handle_watch(&call, subscriptions, sender),
            (Some(Api::Credit), 1) => subscribe::handle_credit(&call, subscriptions),
            (Some(Api::Unsubscribe), 1) => subscribe::handle_unsubscribe(&call, subscriptions),
            (Some(Api::GroupHeartbeat), 1) => {
                let heartbeats = self.heartbeats.get_or_init(HeartbeatQueue::new);
                return match heartbeats.start(call, sender) {
                    OutOfBandReply::Pending(task) => {
                        OutOfBandReply::Pending(self.throttle.charge_task(task))
                    }
                    done => done,
                };
            }
            _ => Ok(OutOfBandReply::Done(hello::reply_unsupported(&call))),
        };

        result.unwrap_or_else(|malformed| OutOfBandReply::Done(call.refuse(&malformed)))
    }

    fn out_of_band_submitted(&self) -> Task<()> {
        match self.heartbeats.get() {
            Some(heartbeats) => Box::pin(heartbeats.submitted()),
            None => Box::pin(ready(())),
        }
    }
}
