//! One native request as its handler sees it, and the encoding of its response.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use corelog_broker::sample::RequestTiming;
use corelog_rt::Credit;
use corelog_wire::native::{Api, FrameView, NativeHeader, Outbound};

use super::context::NativeContext;
use super::listener::request_limits;
use super::required_acls;
use crate::access::RequiredAcls;
use crate::connection::FrameMemory;
use crate::connection::{
    ClientSession, Reply, RequestEffect, RequestFrame, ResponseFrame, ResponseMemory,
};
use crate::operation::{Authorizer, RequestOrigin};

/// The error for a request that violates the native protocol. The connection is closed.
#[derive(Debug)]
pub(super) struct MalformedFrame(pub(super) corelog_wire::Error);

impl MalformedFrame {
    /// The request has more partitions than a response could hold.
    pub(super) const TOO_MANY_PARTS: MalformedFrame = MalformedFrame(corelog_wire::Error {
        kind: corelog_wire::ErrorKind::Length,
        message: "native frame",
        position: 0,
    });
    /// The id of a new subscription is already in use on the connection.
    pub(super) const DUPLICATE_ID: MalformedFrame = MalformedFrame(corelog_wire::Error {
        kind: corelog_wire::ErrorKind::Tag,
        message: "subscription",
        position: 0,
    });
}

impl From<corelog_wire::Error> for MalformedFrame {
    fn from(error: corelog_wire::Error) -> Self {
        MalformedFrame(error)
    }
}

/// One native request, with the session and the context that its handler needs.
pub(super) struct NativeCall {
    pub(super) context: Rc<NativeContext>,
    /// The client's address.
    pub(super) peer: SocketAddr,
    pub(super) session: ClientSession,
    pub(super) header: NativeHeader,
    /// The timestamps of a request that was chosen for timing.
    pub(super) timing: Option<RequestTiming>,
    /// The whole frame: header, archive and payload.
    frame: BytesMut,
    /// The memory reservation for the frame.
    pub(super) frame_memory: FrameMemory,
}

impl NativeCall {
    /// Parses the frame's header, and marks the start of a new request for the audit log.
    pub(super) fn new(
        context: Rc<NativeContext>,
        session: ClientSession,
        frame: RequestFrame,
    ) -> Result<Self, MalformedFrame> {
        let header = NativeHeader::parse(&frame.bytes, request_limits(context.payload_bytes_max))?;
        if context.access.is_enforced() {
            session.with_grants(|grants| grants.begin_request());
        }

        Ok(Self {
            context,
            peer: session.peer(),
            session,
            header,
            timing: frame.timing,
            frame: frame.bytes,
            frame_memory: frame.memory,
        })
    }

    /// Returns the authorizer that checks the client against the ACLs that this API requires.
    pub(super) fn authorizer(&self) -> Authorizer<'_> {
        self.context.authorizer(&self.session, &self.header)
    }

    /// Returns a view of the request's rkyv archive, which is not validated yet.
    pub(super) fn view(&self) -> Result<FrameView<'_>, MalformedFrame> {
        Ok(FrameView::from_frame(self.header, &self.frame)?)
    }

    /// Returns the bytes after the archive, which hold the record batches.
    pub(super) fn payload(&self) -> &[u8] {
        self.frame.get(self.header.payload_position()..).unwrap_or_default()
    }

    /// Returns the size of the whole frame.
    pub(super) fn frame_bytes(&self) -> u64 {
        self.frame.len() as u64
    }

    /// Reserves memory that the handler needs beyond the frame, and waits until it is free. `bytes`
    /// is capped at the pool's size.
    pub(super) async fn reserve_memory(&self, bytes: u64) -> Credit {
        self.session.pools().take_work(bytes).await
    }

    /// Returns the helper that reserves the memory of this request's response once it is built.
    pub(super) async fn response_memory(&self) -> ResponseMemory {
        match Api::from_number(self.header.api) {
            Some(Api::Hello) => ResponseMemory::for_repeatable_request(),
            Some(api) if effect_of(api) == RequestEffect::None => {
                ResponseMemory::for_repeatable_request()
            }
            // The response to a change is smaller than its request.
            _ => ResponseMemory::for_single_run(&self.session, self.frame_bytes()).await,
        }
    }

    /// Splits the call into a handle for the reply, the payload, and the frame's memory
    /// reservation. The payload is not copied.
    pub(super) fn into_parts(self) -> (NativeResponder, BytesMut, Credit) {
        let mut payload = self.frame;
        payload.advance(self.header.payload_position().min(payload.len()));

        let responder =
            NativeResponder { context: self.context, correlation: self.header.correlation };
        (responder, payload, self.frame_memory.credit)
    }

    /// Encodes a response without a payload, and counts its error code in the metrics.
    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.reply_with_payload(message, Vec::new())
    }

    /// Encodes a response followed by `payload`, and counts its error code in the metrics.
    pub(super) fn reply_with_payload(&self, message: &impl Outbound, payload: Vec<Bytes>) -> Reply {
        self.context.count_outcome(message);
        encode_reply(self.header.correlation, message, payload)
    }

    /// Logs a malformed request, and returns the reply that closes the connection.
    pub(super) fn refuse(&self, malformed: &MalformedFrame) -> Reply {
        let NativeHeader { api, version, .. } = self.header;
        let peer = self.peer;
        let error = &malformed.0;
        tracing::warn!(%peer, api, version, %error, "closing the connection after a malformed request");
        Reply::Close
    }
}

/// Returns the kind of change that the requests of this API make.
pub(super) fn effect_of(api: Api) -> RequestEffect {
    match api {
        // Metadata checks for a close itself, if it is about to create a topic.
        Api::Fetch
        | Api::Metadata
        | Api::ListOffsets
        | Api::DescribeTopic
        | Api::FindCoordinator
        | Api::OffsetFetch => RequestEffect::None,
        // Hello concerns only its own connection. It sets the client id, by which quotas apply.
        Api::Hello | Api::OffsetCommit => RequestEffect::Fenced,
        _ => RequestEffect::Unfenced,
    }
}

impl NativeContext {
    /// Returns the authorizer for the request with this header.
    pub(super) fn authorizer<'a>(
        &'a self,
        session: &'a ClientSession,
        header: &'a NativeHeader,
    ) -> Authorizer<'a> {
        Authorizer {
            broker: &self.broker,
            access: &self.access,
            session,
            origin: header,
            // A request with an unknown API number never reaches a handler.
            required: Api::from_number(header.api)
                .map_or(RequiredAcls::NOTHING, required_acls::for_api),
        }
    }
}

impl RequestOrigin for NativeHeader {
    fn listener_name(&self) -> &str {
        "native"
    }

    fn api_name(&self) -> String {
        let api = Api::from_number(self.api);
        api.map(|api| format!("{api:?}")).unwrap_or_default()
    }

    fn client_name(&self, session: &ClientSession) -> String {
        session.account().client_id()
    }
}

/// Replies to a request whose frame has been given away.
pub(super) struct NativeResponder {
    pub(super) context: Rc<NativeContext>,
    /// The request's correlation id.
    correlation: u64,
}

impl NativeResponder {
    /// Encodes a response without a payload, and counts its error code in the metrics.
    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.context.count_outcome(message);
        encode_reply(self.correlation, message, Vec::new())
    }
}

/// Encodes a response. If that fails, logs the error and returns the reply that closes the
/// connection.
pub(super) fn encode_reply(
    correlation: u64,
    message: &impl Outbound,
    payload: Vec<Bytes>,
) -> Reply {
    match encode_response(correlation, 0, message, payload) {
        Ok(response) => Reply::Send(response),
        Err(error) => {
            tracing::error!(%error, "a response cannot be encoded");
            Reply::Close
        }
    }
}

/// Encodes a message and its payload as a frame, without a memory reservation or a throttle time.
pub(super) fn encode_response(
    correlation: u64,
    flags: u8,
    message: &impl Outbound,
    payload: Vec<Bytes>,
) -> Result<ResponseFrame, corelog_wire::Error> {
    Ok(ResponseFrame {
        parts: message.frame(correlation, flags, payload)?,
        credit: None,
        throttle: Duration::ZERO,
    })
}
