//! One native request as its handler sees it, and the encoding of its response.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use corelog_broker::sample::Timed;
use corelog_rt::Credit;
use corelog_wire::native::{Api, Header, Outbound, View};

use super::context::Context;
use super::door::limits;
use super::needs;
use crate::access::Needs;
use crate::connection::{Frame, Reply, Response, Session};
use crate::operation::{Origin, Rights};

/// The error for a request that violates the native protocol. The connection is closed.
#[derive(Debug)]
pub(super) struct Malformed/*>MalformedFrame*/(pub(super) corelog_wire::Error);

impl Malformed {
    /// The request has more partitions than a response could hold.
    pub(super) const TOO_LONG/*>TOO_MANY_PARTS*/: Malformed = Malformed(corelog_wire::Error {
        kind: corelog_wire::ErrorKind::Length,
        message: "native frame",
        position: 0,
    });
    /// The id of a new subscription is already in use on the connection.
    pub(super) const REPEATED/*>DUPLICATE_ID*/: Malformed = Malformed(corelog_wire::Error {
        kind: corelog_wire::ErrorKind::Tag,
        message: "subscription",
        position: 0,
    });
}

impl From<corelog_wire::Error> for Malformed {
    fn from(error: corelog_wire::Error) -> Self {
        Malformed(error)
    }
}

/// One native request, with the session and the context that its handler needs.
pub(super) struct Call/*>NativeCall*/ {
    pub(super) context: Rc<Context>,
    /// The client's address.
    pub(super) peer: SocketAddr,
    pub(super) session: Session,
    pub(super) header: Header,
    /// The timestamps of a request that was chosen for timing.
    pub(super) timed: Option<Box<Timed>>,
    /// The whole frame: header, archive and payload.
    frame: BytesMut,
    /// The memory reservation for the frame.
    credit: Credit,
}

impl Call {
    /// Parses the frame's header, and marks the start of a new request for the audit log.
    pub(super) fn new(
        context: Rc<Context>,
        session: Session,
        frame: Frame,
    ) -> Result<Self, Malformed> {
        let header = Header::parse(&frame.bytes, limits(context.payload_bytes_max))?;
        if context.access.is_enforced() {
            session.grants(|grants| grants.begin_request());
        }
        Ok(Self {
            context,
            peer: session.peer(),
            session,
            header,
            timed: frame.timed,
            frame: frame.bytes,
            credit: frame.credit,
        })
    }

    /// Returns the authorizer that checks the client against the ACLs that this API requires.
    pub(super) fn rights/*>authorizer*/(&self) -> Rights<'_> {
        rights(&self.context, &self.session, &self.header)
    }

    /// Returns a view of the request's rkyv archive, which is not validated yet.
    pub(super) fn view(&self) -> Result<View<'_>, Malformed> {
        Ok(View::of(self.header, &self.frame)?)
    }

    /// Returns the bytes after the archive, which hold the record batches.
    pub(super) fn payload(&self) -> &[u8] {
        self.frame
            .get(self.header.payload_at()..)
            .unwrap_or_default()
    }

    /// Returns the size of the whole frame.
    pub(super) fn frame_bytes(&self) -> u64 {
        self.frame.len() as u64
    }

    /// Reserves memory that the handler needs beyond the frame, and waits until it is free. `bytes`
    /// is capped at the pool's size.
    pub(super) async fn admit/*>reserve_memory*/(&self, bytes: u64) -> Credit {
        self.session.pools().take_work(bytes).await
    }

    /// Splits the call into a handle for the reply, the payload, and the frame's memory
    /// reservation. The payload is not copied.
    pub(super) fn take_payload/*>into_parts*/(self) -> (Caller, BytesMut, Credit) {
        let mut payload = self.frame;
        payload.advance(self.header.payload_at().min(payload.len()));
        let responder = Caller {
            context: self.context,
            correlation: self.header.correlation,
        };
        (responder, payload, self.credit)
    }

    /// Encodes a response without a payload, and counts its error code in the metrics.
    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.reply_with(message, Vec::new())
    }

    /// Encodes a response followed by `payload`, and counts its error code in the metrics.
    pub(super) fn reply_with/*>reply_with_payload*/(&self, message: &impl Outbound, payload: Vec<Bytes>) -> Reply {
        self.context.count_outcome(message);
        reply(self.header.correlation, message, payload)
    }

    /// Logs a malformed request, and returns the reply that closes the connection.
    pub(super) fn refuse(&self, malformed: &Malformed) -> Reply {
        let Header { api, version, .. } = self.header;
        let peer = self.peer;
        let error = &malformed.0;
        tracing::warn!(%peer, api, version, %error, "closing the connection after a malformed request");
        Reply::Close
    }
}

/// Returns the authorizer for the request with this header.
pub(super) fn rights/*>authorizer_for*/<'a>(
    context: &'a Context,
    session: &'a Session,
    header: &'a Header,
) -> Rights<'a> {
    Rights {
        broker: &context.broker,
        access: &context.access,
        session,
        origin: header,
        // A request with an unknown API number never reaches a handler.
        needs: Api::from_number(header.api).map_or(Needs::NOTHING, needs::of),
    }
}

impl Origin for Header {
    fn listener(&self) -> &str {
        "native"
    }

    fn api(&self) -> String {
        let api = Api::from_number(self.api);
        api.map(|api| format!("{api:?}")).unwrap_or_default()
    }

    fn client(&self, session: &Session) -> String {
        session.account().client_id()
    }
}

/// Replies to a request whose frame has been given away.
pub(super) struct Caller/*>NativeResponder*/ {
    pub(super) context: Rc<Context>,
    /// The request's correlation id.
    correlation: u64,
}

impl Caller {
    /// Encodes a response without a payload, and counts its error code in the metrics.
    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.context.count_outcome(message);
        reply(self.correlation, message, Vec::new())
    }
}

/// Encodes a response. If that fails, logs the error and returns the reply that closes the
/// connection.
pub(super) fn reply/*>encode_reply*/(correlation: u64, message: &impl Outbound, payload: Vec<Bytes>) -> Reply {
    match response(correlation, 0, message, payload) {
        Ok(response) => Reply::Send(response),
        Err(error) => {
            tracing::error!(%error, "a response cannot be encoded");
            Reply::Close
        }
    }
}

/// Encodes a message and its payload as a frame, without a memory reservation or a throttle time.
pub(super) fn response/*>encode_response*/(
    correlation: u64,
    flags: u8,
    message: &impl Outbound,
    payload: Vec<Bytes>,
) -> Result<Response, corelog_wire::Error> {
    Ok(Response {
        parts: message.frame(correlation, flags, payload)?,
        credit: None,
        throttle: Duration::ZERO,
    })
}
