//! The way from a connection's frame to its handler.

use std::future::ready;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_rt::Shared;
use corelog_wire::kafka::{ApiKey, ApiVersion, ApiVersionsResponse, Encoder, ErrorCode};

use super::call::{Call, Head};
use super::context::Context;
use super::refused_batches::RefusedBatches;
use super::{handlers, quotas};
use crate::connection::{Frame, Order, Reply, Response, Service, Session, Started, Task};
use crate::operation::{Lookups, Throttle};

/// What one connection's requests are given to.
pub(super) struct Requests {
    context: Rc<Context>,
    peer: SocketAddr,
    session: Session,
    lookups: Shared<Lookups>,
    throttle: Throttle,
    refused_batches: Shared<RefusedBatches>,
}

impl Requests {
    pub(super) fn new(context: Rc<Context>, session: Session) -> Self {
        Self {
            throttle: Throttle::new(&context.broker, &context.ledger, &session),
            context,
            peer: session.peer(),
            session,
            lookups: Shared::new(Lookups::default()),
            refused_batches: Shared::new(RefusedBatches::default()),
        }
    }

    /// Whether the client should ask another node: see `operation/stranded.rs`.
    fn sends_away(&self, api: ApiKey) -> bool {
        let broker = &self.context.broker;
        match api {
            ApiKey::Metadata | ApiKey::FindCoordinator => {
                self.lookups.with(|lookups| lookups.sends_away(broker))
            }
            ApiKey::Produce | ApiKey::MirrorAppend | ApiKey::Fetch | ApiKey::ShareFetch => {
                self.lookups.with(Lookups::note_records);
                false
            }
            _ => false,
        }
    }

    fn refuse(&self, head: Option<Head>) -> Reply {
        match head {
            Some(head) if head.key == ApiKey::ApiVersions.number() => unsupported(head),
            Some(head) => {
                let key = head.key;
                let version = head.version;
                tracing::warn!(peer = %self.peer, key, version, "an API that is not served: closed");
                Reply::Close
            }
            None => {
                tracing::warn!(peer = %self.peer, "a request without a header: closed");
                Reply::Close
            }
        }
    }
}

/// The answer to ApiVersions at a version that is not served: at version 0, with the range that
/// is. Clients try again with it (KIP-511).
pub(super) fn unsupported(head: Head) -> Reply {
    let versions = ApiKey::ApiVersions.versions();
    let own = [ApiVersion {
        api_key: ApiKey::ApiVersions.number(),
        min_version: *versions.start(),
        max_version: *versions.end(),
    }];
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: own[..].into(),
        ..Default::default()
    };
    let mut encoder = Encoder::response(ApiKey::ApiVersions, 0, head.correlation_id);
    response.encode(0, &mut encoder);
    match encoder.finish() {
        Ok(parts) => Reply::Send(Response {
            parts,
            credit: None,
            throttle: Duration::ZERO,
        }),
        Err(_) => Reply::Close,
    }
}

/// A consumer sends these to follow a new leader or coordinator, also on a connection where its Fetch waits for other
/// partitions. That Fetch is then answered at once.
fn is_urgent(frame: &[u8]) -> bool {
    let urgent = [
        ApiKey::Metadata,
        ApiKey::FindCoordinator,
        ApiKey::OffsetForLeaderEpoch,
        ApiKey::ListOffsets,
    ];
    let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
    urgent.iter().any(|api| Some(api.number()) == key)
}

/// Starts a call on a node that enforces ACLs.
fn start_if_allowed(call: Call) -> Task<Started> {
    call.session.grants(|grants| grants.begin_request());
    let api = call.api;
    let refused = api
        .refusal
        .and_then(|refusal| Some((refusal, call.rights().cluster().err()?)));
    let Some((refusal, denied)) = refused else {
        return (api.start)(call);
    };
    Box::pin(async move {
        let credit = call.admit().await;
        Started::Done(match refusal(&call, &denied.to_string()) {
            Ok(reply) => reply.holding(credit),
            Err(malformed) => call.refuse(&malformed),
        })
    })
}

impl Service for Requests {
    fn order(&self, frame: &[u8]) -> Order {
        let appends = [ApiKey::Produce.number(), ApiKey::MirrorAppend.number()];
        match frame.first_chunk() {
            Some(key) if appends.contains(&i16::from_be_bytes(*key)) => Order::Overlaps,
            _ => Order::Alone,
        }
    }

    fn note_read(&self, frame: &[u8]) {
        if is_urgent(frame) {
            self.session.hurry().note_read();
        }
    }

    fn has_quotas(&self) -> bool {
        self.throttle.is_on()
    }

    fn pause(&self, head: &[u8]) -> Duration {
        quotas::pause(&self.throttle, &self.session, head)
    }

    fn is_answered(&self, frame: &[u8]) -> bool {
        quotas::acks(frame) != Some(0)
    }

    fn charge(&self, frame: &[u8]) {
        quotas::charge(&self.throttle, &self.session, frame);
    }

    fn start(&self, frame: Frame) -> Task<Started> {
        if is_urgent(&frame.bytes) {
            self.session.hurry().note_started();
        }
        let head = Head::of(&frame.bytes).ok();
        let apis = self.context.apis;
        let served = head.and_then(|head| Some((head, apis.find(head.key, head.version)?)));
        match served {
            Some((_, api)) if self.sends_away(api.key) => {
                tracing::debug!(peer = %self.peer, "this node is cut off, and the client keeps asking: closed");
                Box::pin(ready(Started::Done(Reply::Close)))
            }
            Some((head, api)) => {
                let context = Rc::clone(&self.context);
                let refused = self.refused_batches.clone();
                let call = Call::new(context, self.session.clone(), refused, api, head, frame);
                self.throttle.timed(if self.context.access.is_enforced() {
                    start_if_allowed(call)
                } else {
                    (api.start)(call)
                })
            }
            None => Box::pin(ready(Started::Done(self.refuse(head)))),
        }
    }

    fn end(&self) -> Task<()> {
        let context = Rc::clone(&self.context);
        let peer = self.peer;
        Box::pin(async move { handlers::shares::leave(&context, peer).await })
    }
}
