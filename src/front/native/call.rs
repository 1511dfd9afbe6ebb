//! One request on its way through a handler.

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

/// The frame contradicts its format: the connection is closed.
#[derive(Debug)]
pub(super) struct Malformed(pub(super) corelog_wire::Error);

impl Malformed {
    /// More than an answer could say.
    pub(super) const TOO_LONG: Malformed = Malformed(corelog_wire::Error {
        kind: corelog_wire::ErrorKind::Length,
        message: "native frame",
        position: 0,
    });
    /// An id that is in use.
    pub(super) const REPEATED: Malformed = Malformed(corelog_wire::Error {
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

pub(super) struct Call {
    pub(super) context: Rc<Context>,
    pub(super) peer: SocketAddr,
    pub(super) session: Session,
    pub(super) header: Header,
    pub(super) timed: Option<Box<Timed>>,
    frame: BytesMut,
    /// For the frame, as long as it is held.
    credit: Credit,
}

impl Call {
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

    /// What the client may do, by this API's row of the table.
    pub(super) fn rights(&self) -> Rights<'_> {
        rights(&self.context, &self.session, &self.header)
    }

    /// The archive; it has not been validated yet.
    pub(super) fn view(&self) -> Result<View<'_>, Malformed> {
        Ok(View::of(self.header, &self.frame)?)
    }

    pub(super) fn payload(&self) -> &[u8] {
        self.frame
            .get(self.header.payload_at()..)
            .unwrap_or_default()
    }

    pub(super) fn frame_bytes(&self) -> u64 {
        self.frame.len() as u64
    }

    /// Waits for memory that the handler needs beyond the frame, at most for all that there is.
    pub(super) async fn admit(&self, bytes: u64) -> Credit {
        self.session.pools().take_work(bytes).await
    }

    /// Takes the payload out, to be split without a copy, and the memory reserved for the frame.
    pub(super) fn take_payload(self) -> (Caller, BytesMut, Credit) {
        let mut payload = self.frame;
        payload.advance(self.header.payload_at().min(payload.len()));
        let caller = Caller {
            context: self.context,
            correlation: self.header.correlation,
        };
        (caller, payload, self.credit)
    }

    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.reply_with(message, Vec::new())
    }

    pub(super) fn reply_with(&self, message: &impl Outbound, payload: Vec<Bytes>) -> Reply {
        self.context.count_outcome(message.outcome());
        reply(self.header.correlation, message, payload)
    }

    pub(super) fn refuse(&self, malformed: &Malformed) -> Reply {
        let Header { api, version, .. } = self.header;
        let peer = self.peer;
        let error = &malformed.0;
        tracing::warn!(%peer, api, version, %error, "a malformed request: closed");
        Reply::Close
    }
}

/// Of the call with this header.
pub(super) fn rights<'a>(
    context: &'a Context,
    session: &'a Session,
    header: &'a Header,
) -> Rights<'a> {
    Rights {
        broker: &context.broker,
        access: &context.access,
        session,
        origin: header,
        // No handler gets a call of any other number.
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

/// What is left of a call whose payload was taken.
pub(super) struct Caller {
    pub(super) context: Rc<Context>,
    correlation: u64,
}

impl Caller {
    pub(super) fn reply(&self, message: &impl Outbound) -> Reply {
        self.context.count_outcome(message.outcome());
        reply(self.correlation, message, Vec::new())
    }
}

pub(super) fn reply(correlation: u64, message: &impl Outbound, payload: Vec<Bytes>) -> Reply {
    match response(correlation, 0, message, payload) {
        Ok(response) => Reply::Send(response),
        Err(error) => {
            tracing::error!(%error, "a response cannot be encoded");
            Reply::Close
        }
    }
}

/// A frame to send.
pub(super) fn response(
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
