//! Dispatches the request frames of a connection to their handlers.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::CoreId;
use corelog_rt::{ReusableTimer, Shared};
use corelog_wire::kafka::{ApiKey, ApiVersion, ApiVersionsResponse, Encoder, ErrorCode};

use super::api::{ApiHandler, RefuseRequest, effect_of};
use super::call::{KafkaCall, ParsedHeader};
use super::context::KafkaContext;
use super::first_partition::first_partition;
use super::handlers::produce::SubmittedAppend;
use super::refused_batches::RefusedBatches;
use super::{handlers, quotas};
use crate::connection::{
    ClientSession, Reply, RequestEffect, RequestFrame, RequestOrdering, RequestService,
    ResponseFrame, ResponseMemory, ServiceSnapshot, Started, Task,
};
use crate::operation::{ConnectionThrottle, CutOffLookups};

/// Dispatches the requests of one Kafka connection, and holds the state that they share.
pub(super) struct KafkaService {
    context: Rc<KafkaContext>,
    /// The client's address.
    peer: SocketAddr,
    session: ClientSession,
    cut_off_lookups: Shared<CutOffLookups>,
    throttle: ConnectionThrottle,
    refused_batches: Shared<RefusedBatches>,
    /// Ends the waits of Produce requests for their commits.
    commit_timer: ReusableTimer,
}

impl KafkaService {
    /// Creates the service of a new connection, or continues that of another core from `snapshot`.
    pub(super) fn new(
        context: Rc<KafkaContext>,
        session: ClientSession,
        snapshot: &ServiceSnapshot,
    ) -> Self {
        Self {
            throttle: ConnectionThrottle::new(&context.broker, &context.quota_ledger, &session),
            commit_timer: ReusableTimer::new(context.broker.runtime()),
            context,
            peer: session.peer(),
            session,
            cut_off_lookups: Shared::new(snapshot.get().copied().unwrap_or_default()),
            refused_batches: Shared::new(RefusedBatches::default()),
        }
    }

    /// Parses a frame's header, and finds its API. Returns the reply instead if no handler serves
    /// the request.
    fn parse_call(&self, frame: RequestFrame) -> Result<KafkaCall, Reply> {
        let Ok(header) = ParsedHeader::parse(&frame.bytes) else {
            return Err(self.reject_unsupported(None));
        };
        let Some(api) = self.context.apis.find(header.api_key, header.version) else {
            return Err(self.reject_unsupported(Some(header)));
        };
        if self.should_disconnect(api.key) {
            tracing::debug!(peer = %self.peer, "this node is cut off: closing the connection so that the client tries another");
            return Err(Reply::Close);
        }

        let (context, session) = (Rc::clone(&self.context), self.session.clone());
        Ok(KafkaCall::new(context, session, self.refused_batches.clone(), api, header, frame))
    }

    /// Records a request, and returns whether to close the connection so that the client tries
    /// another node. This only happens on a node that is cut off: see [`CutOffLookups`].
    fn should_disconnect(&self, api: ApiKey) -> bool {
        let broker = &self.context.broker;
        match api {
            ApiKey::Metadata | ApiKey::FindCoordinator => {
                self.cut_off_lookups.with(|lookups| lookups.should_disconnect(broker))
            }
            ApiKey::Produce | ApiKey::MirrorAppend | ApiKey::Fetch | ApiKey::ShareFetch => {
                self.cut_off_lookups.with(CutOffLookups::record_produce_or_fetch);
                false
            }
            _ => false,
        }
    }

    /// Handles a request whose header is malformed, or whose API or version is not served.
    /// ApiVersions gets an error response. Any other request closes the connection.
    fn reject_unsupported(&self, header: Option<ParsedHeader>) -> Reply {
        match header {
            Some(header) if header.api_key == ApiKey::ApiVersions.number() => {
                unsupported_version_reply(header)
            }
            Some(header) => {
                let key = header.api_key;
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
pub(super) fn unsupported_version_reply(header: ParsedHeader) -> Reply {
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
        Ok(parts) => Reply::Send(ResponseFrame { parts, credit: None, throttle: Duration::ZERO }),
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

/// Starts a request's handler. Replies with an error instead if the whole request needs an ACL on
/// the cluster that the client lacks.
async fn start_if_allowed(call: KafkaCall) -> Started<SubmittedAppend> {
    if call.context.access.is_enforced() {
        call.session.with_grants(|grants| grants.begin_request());
        if let Some(refusal) = call.api.refusal
            && let Err(reason) =
                call.authorizer().authorize_cluster().map_err(|denied| denied.to_string())
        {
            return Started::Done(Box::pin(refuse(&call, refusal, &reason)).await);
        }
    }

    match call.api.handler {
        ApiHandler::Produce => handlers::produce::start(call).await,
        ApiHandler::Fetch => Started::Done(handlers::fetch::run(call).await),
        ApiHandler::MirrorAppend => Box::pin(handlers::mirror_append::start(call)).await,
        ApiHandler::Boxed(handler) => Started::Done(handler(call).await),
    }
}

/// Builds the response to a request that the ACLs deny for this `reason`, once there is memory.
async fn refuse(call: &KafkaCall, refusal: RefuseRequest, reason: &str) -> Reply {
    let mut memory = ResponseMemory::for_repeatable_request();
    loop {
        let credit = call.admit().await;
        let reply = refusal(call, reason).unwrap_or_else(|malformed| call.refuse(&malformed));
        drop(credit);

        if let Some(reply) = memory.attach(&call.session, reply).await {
            return reply;
        }
    }
}

impl RequestService for KafkaService {
    type Submitted = SubmittedAppend;

    fn ordering(&self, frame: &[u8]) -> RequestOrdering {
        let append_keys = [ApiKey::Produce.number(), ApiKey::MirrorAppend.number()];
        match frame.first_chunk() {
            Some(key) if append_keys.contains(&i16::from_be_bytes(*key)) => {
                RequestOrdering::Concurrent
            }
            _ => RequestOrdering::Exclusive,
        }
    }

    fn on_request_read(&self, frame: &[u8]) {
        if is_urgent(frame) {
            self.session.urgent_requests().on_read();
        }
    }

    fn has_quotas(&self) -> bool {
        self.throttle.is_enabled()
    }

    fn throttle_delay(&self, frame_start: &[u8]) -> Duration {
        quotas::request_delay(&self.throttle, &self.session, frame_start)
    }

    fn expects_response(&self, frame: &[u8]) -> bool {
        quotas::produce_acks(frame) != Some(0)
    }

    fn effect(&self, frame: &[u8]) -> RequestEffect {
        let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
        let api = key.and_then(ApiKey::from_number);
        api.map_or(RequestEffect::Unfenced, effect_of)
    }

    fn charge_quotas(&self, frame: &[u8]) {
        quotas::charge_request(&self.throttle, &self.session, frame);
    }

    async fn start(&self, frame: RequestFrame) -> Started<SubmittedAppend> {
        if is_urgent(&frame.bytes) {
            self.session.urgent_requests().on_started();
        }

        match self.parse_call(frame) {
            Ok(call) => self.throttle.charge_start(pin!(start_if_allowed(call))).await,
            Err(reply) => Started::Done(reply),
        }
    }

    async fn finish(&self, submitted: SubmittedAppend) -> Reply {
        let reply = pin!(handlers::produce::finish(submitted, &self.commit_timer));
        self.throttle.charge_polls(reply).await
    }

    fn owner_core(&self, head: &[u8]) -> Option<CoreId> {
        let broker = &self.context.broker;
        broker.local_owner(broker.image(|image| first_partition(image, head))?)
    }

    fn snapshot(&self) -> Option<ServiceSnapshot> {
        let lookups = self.cut_off_lookups.with(|lookups| *lookups);
        Some(ServiceSnapshot::default().with(lookups))
    }

    fn on_close(&self) -> Task<()> {
        let context = Rc::clone(&self.context);
        let peer = self.peer;
        Box::pin(async move { handlers::shares::on_connection_closed(&context, peer).await })
    }
}
