//! A Kafka request as its handler receives it, and the encoding of the response.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use corelog_broker::sample::Timed;
use corelog_rt::{Credit, Shared};
use corelog_wire::kafka::{Encoder, Message, RequestHeader};

use super::api::{Api, Estimate};
use super::context::Context;
use super::quotas;
use super::refused_batches::RefusedBatches;
use crate::connection::{ApiId, Frame, Reply, Response, Session};
pub use crate::operation::Fault;
use crate::operation::{Origin, Rights};

/// The error for a request that can't be decoded. The connection is then closed, as in Kafka.
#[derive(Debug)]
pub struct Malformed/*>MalformedRequest*/(pub(super) corelog_wire::Error);

impl From<corelog_wire::Error> for Malformed {
    fn from(error: corelog_wire::Error) -> Self {
        Malformed(error)
    }
}

/// One Kafka request with all that its handler needs: the undecoded frame, the client's session,
/// and the listener's state.
pub struct Call/*>KafkaCall*/ {
    pub context: Rc<Context>,
    pub api: &'static Api,
    /// The API version of the request.
    pub version: i16,
    /// The client's address.
    pub(super) peer: SocketAddr,
    /// The state of the client's connection, such as its principal, quotas and memory pools.
    pub session: Session,
    /// The produce batches of this connection that recently failed with a retriable error.
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
    /// The timing of this request, if it is sampled for metrics.
    pub(super) timed/*>timing*/: Option<Box<Timed>>,
    /// The request's header and body, without the length prefix.
    frame: BytesMut,
    /// The position in `frame` at which the body starts.
    body_at/*>body_position*/: usize,
    /// The memory reservation for `frame`.
    credit/*>frame_credit*/: Credit,
}

impl Call {
    pub(super) fn new(
        context: Rc<Context>,
        session: Session,
        refused_batches: Shared<RefusedBatches>,
        api: &'static Api,
        header: Head,
        frame: Frame,
    ) -> Self {
        Self {
            context,
            api,
            version: header.version,
            peer: session.peer(),
            session,
            refused_batches,
            correlation_id: header.correlation_id,
            timed: frame.timed,
            frame: frame.bytes,
            body_at: header.body_at,
            credit: frame.credit,
        }
    }

    /// Returns the encoded request without its header.
    pub fn body(&self) -> &[u8] {
        self.frame.get(self.body_at..).unwrap_or_default()
    }

    /// Returns the client id in the request's header, or an empty string if there is none.
    pub(super) fn client_id(&self) -> &str {
        let header = RequestHeader::decode(&self.frame);
        let client_id = header.ok().and_then(|(header, _)| header.client_id);
        client_id.unwrap_or_default()
    }

    /// Returns the authorizer that checks this client's ACLs for the operations that this API
    /// requires.
    pub fn rights/*>authorizer*/(&self) -> Rights<'_> {
        Rights {
            broker: &self.context.broker,
            access: &self.context.access,
            session: &self.session,
            origin: self,
            needs: self.api.needs,
        }
    }

    /// Splits the call into the state for sending the response, the body, and the body's memory
    /// reservation. The owned body can be split into batches without a copy.
    pub(super) fn take_body(self) -> (Caller, BytesMut, Credit) {
        let mut body = self.frame;
        body.advance(self.body_at.min(body.len()));
        let responder = Caller {
            context: self.context,
            api: self.api,
            version: self.version,
            peer: self.peer,
            session: self.session,
            refused_batches: self.refused_batches,
            correlation_id: self.correlation_id,
        };
        (responder, body, self.credit)
    }

    /// Reserves the memory that the handler needs in addition to the frame. Waits until that memory
    /// is free.
    pub async fn admit(&self) -> Credit {
        let frame_bytes = self.frame.len() as u64;
        let bytes = match self.api.estimate {
            Estimate::Frames(multiple) => frame_bytes * multiple,
            Estimate::Image => frame_bytes + self.image_bytes(),
            Estimate::Handler => 0,
        };
        self.session.pools().take_work(bytes).await
    }

    /// Estimates the size of a response that lists all partitions of the cluster.
    fn image_bytes/*>estimate_metadata_bytes*/(&self) -> u64 {
        /// The estimated size of one partition in a response.
        const PARTITION_BYTES: u64 = 96;
        /// The estimated size of a response without any partitions.
        const BASE_BYTES: u64 = 16 << 10;
        let partition_count = self.context.broker.image(|image| image.partition_count());
        BASE_BYTES + partition_count * PARTITION_BYTES
    }

    /// Encodes `message` as the response to this request.
    pub fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        encode(&self.context, &self.session, self.api, self.version, self.correlation_id, message)
    }

    /// Logs a malformed request, and returns the reply that closes the connection.
    pub fn refuse(&self, malformed: &Malformed) -> Reply {
        let peer = self.peer;
        let version = self.version;
        let error = &malformed.0;
        tracing::warn!(%peer, api = %self.api.key, version, %error, "closing the connection after a malformed request");
        Reply::Close
    }
}

impl Origin for Call {
    fn listener(&self) -> &str {
        &self.context.label
    }

    fn api(&self) -> String {
        format!("{:?}", self.api.key)
    }

    fn client(&self, _: &Session) -> String {
        self.client_id().to_owned()
    }
}

/// The part of a [`Call`] that is needed to send the response after the body has been taken.
pub(super) struct Caller/*>Responder*/ {
    pub(super) context: Rc<Context>,
    pub(super) api: &'static Api,
    /// The API version of the request.
    pub(super) version: i16,
    /// The client's address.
    pub(super) peer: SocketAddr,
    pub(super) session: Session,
    /// The produce batches of this connection that recently failed with a retriable error.
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
}

impl Caller {
    /// Encodes `message` as the response to the request.
    pub(super) fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        encode(&self.context, &self.session, self.api, self.version, self.correlation_id, message)
    }
}

/// Encodes a response, counts its first error code in the metrics, and applies the client's quotas
/// to it. Closes the connection if the encoding fails.
fn encode/*>encode_reply*/<'m>(
    context: &Context,
    session: &Session,
    api: &Api,
    version: i16,
    correlation_id: i32,
    message: &impl Message<'m>,
) -> Reply {
    let mut encoder = Encoder::answer(api.key, version, correlation_id);
    message.encode(version, &mut encoder);
    let code = encoder.first_code();
    context
        .meter
        .outcome(ApiId::kafka(api.key.number()), code.0);
    if session.account().is_limited() {
        let now = context.broker.runtime().now();
        quotas::settle(session.account(), now, api.key, &mut encoder);
    }
    match encoder.finish() {
        Ok(parts) => Reply::Send(Response {
            parts,
            credit: None,
            throttle: Duration::ZERO,
        }),
        Err(error) => {
            tracing::error!(api = %api.key, version, %error, "a response cannot be encoded");
            Reply::Close
        }
    }
}

/// The fixed fields of a request's header, and the position of its body. Unlike [`RequestHeader`],
/// it doesn't borrow the frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Head/*>ParsedHeader*/ {
    pub(super) key/*>api_key*/: i16,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    /// The position in the frame at which the body starts.
    body_at/*>body_position*/: usize,
}

impl Head {
    /// Returns the position in the frame at which the body starts.
    pub(super) fn body_at/*>body_position*/(self) -> usize {
        self.body_at
    }

    /// Decodes the request header at the start of `frame`.
    pub(super) fn of/*>parse*/(frame: &[u8]) -> Result<Head, Malformed> {
        let (header, body) = RequestHeader::decode(frame)?;
        Ok(Head {
            key: header.key,
            version: header.version,
            correlation_id: header.correlation_id,
            body_at: frame.len() - body.len(),
        })
    }
}
