//! One request on its way through a handler.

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

/// The body contradicts its format: the connection is closed, as Kafka does.
#[derive(Debug)]
pub struct Malformed(pub(super) corelog_wire::Error);

impl From<corelog_wire::Error> for Malformed {
    fn from(error: corelog_wire::Error) -> Self {
        Malformed(error)
    }
}

pub struct Call {
    pub context: Rc<Context>,
    pub api: &'static Api,
    pub version: i16,
    pub(super) peer: SocketAddr,
    pub session: Session,
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
    pub(super) timed: Option<Box<Timed>>,
    frame: BytesMut,
    body_at: usize,
    /// For the frame, as long as it is held.
    credit: Credit,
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

    pub fn body(&self) -> &[u8] {
        self.frame.get(self.body_at..).unwrap_or_default()
    }

    /// What the client calls itself; empty if it does not say.
    pub(super) fn client_id(&self) -> &str {
        let header = RequestHeader::decode(&self.frame);
        let client = header.ok().and_then(|(header, _)| header.client_id);
        client.unwrap_or_default()
    }

    /// What the client may do, by this API's row of the table.
    pub fn rights(&self) -> Rights<'_> {
        Rights {
            broker: &self.context.broker,
            access: &self.context.access,
            session: &self.session,
            origin: self,
            needs: self.api.needs,
        }
    }

    /// Takes the body out, to be split without a copy, and the memory reserved for it.
    pub(super) fn take_body(self) -> (Caller, BytesMut, Credit) {
        let mut body = self.frame;
        body.advance(self.body_at.min(body.len()));
        let caller = Caller {
            context: self.context,
            api: self.api,
            version: self.version,
            peer: self.peer,
            session: self.session,
            refused_batches: self.refused_batches,
            correlation_id: self.correlation_id,
        };
        (caller, body, self.credit)
    }

    /// Waits for the memory that the handler needs beyond the frame.
    pub async fn admit(&self) -> Credit {
        let frame = self.frame.len() as u64;
        let bytes = match self.api.estimate {
            Estimate::Frames(times) => frame * times,
            Estimate::Image => frame + self.image_bytes(),
            Estimate::Handler => 0,
        };
        self.session.pools().take_work(bytes).await
    }

    /// About what the whole metadata takes in a response.
    fn image_bytes(&self) -> u64 {
        const PARTITION_BYTES: u64 = 96;
        const BASE_BYTES: u64 = 16 << 10;
        let partitions = self.context.broker.image(|image| image.partition_count());
        BASE_BYTES + partitions * PARTITION_BYTES
    }

    pub fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        let context = &self.context;
        let session = &self.session;
        encode(
            context,
            session,
            self.api,
            (self.version, self.correlation_id),
            message,
        )
    }

    pub fn refuse(&self, malformed: &Malformed) -> Reply {
        let peer = self.peer;
        let version = self.version;
        let error = &malformed.0;
        tracing::warn!(%peer, api = %self.api.key, version, %error, "a malformed request: closed");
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

/// What is left of a call whose body was taken.
pub(super) struct Caller {
    pub(super) context: Rc<Context>,
    pub(super) api: &'static Api,
    pub(super) version: i16,
    pub(super) peer: SocketAddr,
    pub(super) session: Session,
    pub(super) refused_batches: Shared<RefusedBatches>,
    correlation_id: i32,
}

impl Caller {
    pub(super) fn reply<'m>(&self, message: &impl Message<'m>) -> Reply {
        let context = &self.context;
        let session = &self.session;
        encode(
            context,
            session,
            self.api,
            (self.version, self.correlation_id),
            message,
        )
    }
}

fn encode<'m>(
    context: &Context,
    session: &Session,
    api: &Api,
    (version, correlation_id): (i16, i32),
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

/// What a frame's header says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Head {
    pub(super) key: i16,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    body_at: usize,
}

impl Head {
    /// Where the body begins in the frame.
    pub(super) fn body_at(self) -> usize {
        self.body_at
    }

    pub(super) fn of(frame: &[u8]) -> Result<Head, Malformed> {
        let (header, body) = RequestHeader::decode(frame)?;
        Ok(Head {
            key: header.key,
            version: header.version,
            correlation_id: header.correlation_id,
            body_at: frame.len() - body.len(),
        })
    }
}
