//! Dispatches the request frames of a connection to their handlers.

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

/// Dispatches the requests of one Kafka connection, and holds the state that they share.
pub(super) struct Requests/*>KafkaService*/ {
    context: Rc<Context>,
    /// The client's address.
    peer: SocketAddr,
    session: Session,
    lookups/*>cut_off_lookups*/: Shared<Lookups>,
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

    /// Records a request, and returns whether to close the connection so that the client tries
    /// another node. This only happens on a node that is cut off: see [`Lookups`].
    fn sends_away/*>should_disconnect*/(&self, api: ApiKey) -> bool {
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

    /// Handles a request whose header is malformed, or whose API or version is not served.
    /// ApiVersions gets an error response. Any other request closes the connection.
    fn refuse/*>reject_unsupported*/(&self, header: Option<Head>) -> Reply {
        match header {
            Some(header) if header.key == ApiKey::ApiVersions.number() => unsupported(header),
            Some(header) => {
                let key = header.key;
                let version = header.version;
                tracing::warn!(peer = %self.peer, key, version, "closing the connection: unsupported API or version");
                Reply::Close
            }
            None => {
                tracing::warn!(peer = %self.peer, "closing the connection: malformed request header");
                Reply::Close
            }
        }
    }
}

/// Builds the response to an ApiVersions request of an unsupported version. The response has
/// version 0 and lists the supported range, so that the client can retry (KIP-511).
pub(super) fn unsupported/*>unsupported_version_reply*/(header: Head) -> Reply {
    let versions = ApiKey::ApiVersions.versions();
    let supported = [ApiVersion {
        api_key: ApiKey::ApiVersions.number(),
        min_version: *versions.start(),
        max_version: *versions.end(),
    }];
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: supported[..].into(),
        ..Default::default()
    };
    let mut encoder = Encoder::response(ApiKey::ApiVersions, 0, header.correlation_id);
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

/// Whether this request should end the wait of an earlier Fetch on its connection.
///
/// A consumer sends these requests to follow a new leader or coordinator, even on a connection
/// where its Fetch waits for other partitions.
fn is_urgent(frame: &[u8]) -> bool {
    let urgent_apis = [
        ApiKey::Metadata,
        ApiKey::FindCoordinator,
        ApiKey::OffsetForLeaderEpoch,
        ApiKey::ListOffsets,
    ];
    let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
    urgent_apis.iter().any(|api| Some(api.number()) == key)
}

/// Starts a request's handler on a node that enforces ACLs. Replies with an error instead if the
/// whole request needs an ACL on the cluster that the client lacks.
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
        let append_keys = [ApiKey::Produce.number(), ApiKey::MirrorAppend.number()];
        match frame.first_chunk() {
            Some(key) if append_keys.contains(&i16::from_be_bytes(*key)) => Order::Overlaps,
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

    fn pause(&self, frame_start: &[u8]) -> Duration {
        quotas::pause(&self.throttle, &self.session, frame_start)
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
        let header = Head::of(&frame.bytes).ok();
        let apis = self.context.apis;
        let served = header.and_then(|header| Some((header, apis.find(header.key, header.version)?)));
        match served {
            Some((_, api)) if self.sends_away(api.key) => {
                tracing::debug!(peer = %self.peer, "this node is cut off: closing the connection so that the client tries another");
                Box::pin(ready(Started::Done(Reply::Close)))
            }
            Some((header, api)) => {
                let context = Rc::clone(&self.context);
                let refused_batches = self.refused_batches.clone();
                let call = Call::new(context, self.session.clone(), refused_batches, api, header, frame);
                self.throttle.timed(if self.context.access.is_enforced() {
                    start_if_allowed(call)
                } else {
                    (api.start)(call)
                })
            }
            None => Box::pin(ready(Started::Done(self.refuse(header)))),
        }
    }

    fn end(&self) -> Task<()> {
        let context = Rc::clone(&self.context);
        let peer = self.peer;
        Box::pin(async move { handlers::shares::leave(&context, peer).await })
    }
}
