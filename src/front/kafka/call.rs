//! A Kafka request as its handler receives it, and the encoding of the response.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use corelog_broker::sample::RequestTiming;
use corelog_rt::{Credit, Shared};
use corelog_wire::kafka::{Encoder, Message, RequestHeader};

use super::api::{ApiSpec, MemoryEstimate, effect_of};
use super::context::KafkaContext;
use super::quotas;
use super::refused_batches::RefusedBatches;
use crate::connection::FrameMemory;
use crate::connection::{
    ApiId, ClientSession, Reply, RequestEffect, RequestFrame, ResponseFrame, ResponseMemory,
};
pub use crate::operation::ApiError;
use crate::operation::{Authorizer, RequestOrigin};

/// The error for a request that can't be decoded. The connection is then closed, as in Kafka.
#[derive(Debug)]
pub struct MalformedRequest(pub(super) corelog_wire::Error);

impl From<corelog_wire::Error> for MalformedRequest {
    fn from(error: corelog_wire::Error) -> Self {
        MalformedRequest(error)
    }
}

/// One Kafka request with all that its handler needs: the undecoded frame, the client's session,
/// and the listener's state.
pub struct KafkaCall {
    pub context: Rc<KafkaContext>,
    pub api: &'static ApiSpec,
    /// The API version of the request.
    pub version: i16,
    /// The client's address.
    pub(super) peer: SocketAddr,
    /// The state of the client's connection, such as its principal, quotas and memory pools.
    pub session: ClientSession,
    /// The produce batches of this connection that recently failed with a retriable error.
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
    /// The timing of this request, if it is sampled for metrics.
    pub(super) timing: Option<RequestTiming>,
    /// The request's header and body, without the length prefix.
    frame: BytesMut,
    /// The position in `frame` at which the body starts.
    body_position: usize,
    /// The memory reservation for `frame`.
    pub(super) frame_memory: FrameMemory,
}

impl KafkaCall {
    pub(super) fn new(
        context: Rc<KafkaContext>,
        session: ClientSession,
        refused_batches: Shared<RefusedBatches>,
        api: &'static ApiSpec,
        header: ParsedHeader,
        frame: RequestFrame,
    ) -> Self {
        Self {
            context,
            api,
            version: header.version,
            peer: session.peer(),
            session,
            refused_batches,
            correlation_id: header.correlation_id,
            timing: frame.timing,
            frame: frame.bytes,
            body_position: header.body_position,
            frame_memory: frame.memory,
        }
    }

    /// Returns the encoded request without its header.
    pub fn body(&self) -> &[u8] {
        self.frame.get(self.body_position..).unwrap_or_default()
    }

    /// Returns the client id in the request's header, or an empty string if there is none.
    pub(super) fn client_id(&self) -> &str {
        let Ok((header, _)) = RequestHeader::decode(&self.frame) else {
            return "";
        };
        header.client_id.unwrap_or_default()
    }

    /// Returns the authorizer that checks this client's ACLs for the operations that this API
    /// requires.
    pub fn authorizer(&self) -> Authorizer<'_> {
        Authorizer {
            broker: &self.context.broker,
            access: &self.context.access,
            session: &self.session,
            origin: self,
            required: self.api.needs,
        }
    }

    /// Splits the call into the state for sending the response, the body, and the body's memory
    /// reservation. The owned body can be split into batches without a copy.
    pub(super) fn take_body(self) -> (Responder, BytesMut, Credit) {
        let mut body = self.frame;
        body.advance(self.body_position.min(body.len()));

        let responder = Responder {
            context: self.context,
            api: self.api,
            version: self.version,
            peer: self.peer,
            session: self.session,
            refused_batches: self.refused_batches,
            correlation_id: self.correlation_id,
        };
        (responder, body, self.frame_memory.credit)
    }

    /// Frees the body and the frame's reservation, before a long wait that needs only the header.
    /// Both stay if the header is too large for the connection's own memory.
    pub(super) fn release_body(&mut self) {
        /// Only unknown tagged fields make a header longer, because a client id has up to 32 KiB.
        const HEADER_BYTES_MAX: usize = 33 << 10;

        if self.frame_memory.is_pooled
            && let Some(header) = self.frame.get(..self.body_position)
            && header.len() <= HEADER_BYTES_MAX
        {
            self.frame = BytesMut::from(header);
            self.frame_memory.credit.shrink_to(0);
        }
    }

    /// Reserves the memory that the handler needs in addition to the frame. Waits until that memory
    /// is free.
    pub async fn admit(&self) -> Credit {
        let frame_bytes = self.frame.len() as u64;
        let bytes = match self.api.estimate {
            MemoryEstimate::Frames(multiple) => frame_bytes * multiple,
            MemoryEstimate::Image => frame_bytes + self.estimate_metadata_bytes(),
            MemoryEstimate::Handler => 0,
        };
        self.session.pools().take_work(bytes).await
    }

    /// Returns the helper that reserves the memory of this request's response once it is built.
    pub async fn response_memory(&self) -> ResponseMemory {
        // Metadata may create topics, but a repetition creates none again.
        if effect_of(self.api.key) == RequestEffect::None {
            return ResponseMemory::for_repeatable_request();
        }

        // The response to a change is about as large as its request. A request that reserves
        // nothing for decoding may wait for long, so it reserves nothing here either.
        let expected_bytes = match self.api.estimate {
            MemoryEstimate::Frames(0) => 0,
            _ => self.frame.len() as u64,
        };
        ResponseMemory::for_single_run(&self.session, expected_bytes).await
    }

    /// Estimates the size of a response that lists all partitions of the cluster.
    fn estimate_metadata_bytes(&self) -> u64 {
        /// The estimated size of one partition in a response.
        const PARTITION_BYTES: u64 = 96;
        /// The estimated size of a response without any partitions.
        const BASE_BYTES: u64 = 16 << 10;

        let partition_count = self.context.broker.image(|image| image.partition_count());
        BASE_BYTES + partition_count * PARTITION_BYTES
    }

    /// Encodes `message` as the response to this request.
    pub fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        encode_reply(
            &self.context,
            &self.session,
            self.api,
            self.version,
            self.correlation_id,
            message,
        )
    }

    /// Logs a malformed request, and returns the reply that closes the connection.
    pub fn refuse(&self, malformed: &MalformedRequest) -> Reply {
        let peer = self.peer;
        let version = self.version;
        let error = &malformed.0;
        tracing::warn!(%peer, api = %self.api.key, version, %error, "closing the connection after a malformed request");
        Reply::Close
    }
}

impl RequestOrigin for KafkaCall {
    fn listener_name(&self) -> &str {
        &self.context.audit_label
    }

    fn api_name(&self) -> String {
        format!("{:?}", self.api.key)
    }

    fn client_name(&self, _: &ClientSession) -> String {
        self.client_id().to_owned()
    }
}

/// The part of a [`KafkaCall`] that is needed to send the response after the body has been taken.
pub(super) struct Responder {
    pub(super) context: Rc<KafkaContext>,
    pub(super) api: &'static ApiSpec,
    /// The API version of the request.
    pub(super) version: i16,
    /// The client's address.
    pub(super) peer: SocketAddr,
    pub(super) session: ClientSession,
    /// The produce batches of this connection that recently failed with a retriable error.
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
}

impl Responder {
    /// Encodes `message` as the response to the request.
    pub(super) fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        encode_reply(
            &self.context,
            &self.session,
            self.api,
            self.version,
            self.correlation_id,
            message,
        )
    }
}

/// Encodes a response, counts its first error code in the metrics, and applies the client's quotas
/// to it. Closes the connection if the encoding fails.
fn encode_reply<'m>(
    context: &KafkaContext,
    session: &ClientSession,
    api: &ApiSpec,
    version: i16,
    correlation_id: i32,
    message: &impl Message<'m>,
) -> Reply {
    let mut encoder = Encoder::broker_response(api.key, version, correlation_id);
    message.encode(version, &mut encoder);

    let code = encoder.first_error_code();
    context.meter.count_error(ApiId::kafka(api.key.number()), code.0);

    if session.account().is_limited() {
        let now = context.broker.runtime().now();
        quotas::charge_response(session.account(), now, api.key, &mut encoder);
    }

    match encoder.finish() {
        Ok(parts) => Reply::Send(ResponseFrame { parts, credit: None, throttle: Duration::ZERO }),
        Err(error) => {
            tracing::error!(api = %api.key, version, %error, "a response cannot be encoded");
            Reply::Close
        }
    }
}

/// The fixed fields of a request's header, and the position of its body. Unlike [`RequestHeader`],
/// it doesn't borrow the frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ParsedHeader {
    pub(super) api_key: i16,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    /// The position in the frame at which the body starts.
    body_position: usize,
}

impl ParsedHeader {
    /// Returns the position in the frame at which the body starts.
    pub(super) fn body_position(self) -> usize {
        self.body_position
    }

    /// Decodes the request header at the start of `frame`.
    pub(super) fn parse(frame: &[u8]) -> Result<ParsedHeader, MalformedRequest> {
        let (header, body) = RequestHeader::decode(frame)?;
        Ok(ParsedHeader {
            api_key: header.key,
            version: header.version,
            correlation_id: header.correlation_id,
            body_position: frame.len() - body.len(),
        })
    }
}
