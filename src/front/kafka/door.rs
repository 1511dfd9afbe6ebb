//! The listener of one core.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_broker::Broker;
use corelog_rt::{BoxFuture, Shared};
use corelog_wire::kafka::{ApiKey, RequestHeader};

use super::api::ApiTable;
use super::context::Context;
use super::login::KafkaLogin;
use super::requests::Requests;
use super::sessions::Sessions;
use super::share_sessions::ShareSessions;
use super::status_source::StatusSource;
use crate::connection::{ApiId, Budget, Door, Framing, Labels, Options, Prefix, Services};
use crate::login::{Guarded, Logins};
use crate::operation::RollCalls;

/// Key, version and correlation id: no request is shorter.
const FRAME_BYTES_MIN: u32 = 8;

/// A length of 4 bytes, big-endian, then that many.
pub(crate) const FRAMING: Framing = Framing {
    prefix_bytes: 4,
    prefix: Prefix::Dropped,
    measure,
    labels: Labels {
        api: |frame| {
            ApiId::kafka(
                frame
                    .first_chunk()
                    .map_or(-1, |key| i16::from_be_bytes(*key)),
            )
        },
        produce: || ApiId::kafka(ApiKey::Produce.number()),
        client_id: |frame| Some(RequestHeader::decode(frame).ok()?.0.client_id?.to_owned()),
    },
};

/// A bare token of a login may be shorter than any request.
const LOGIN_FRAMING: Framing = Framing {
    measure: |prefix, _| {
        let length = prefix.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
        length
            .filter(|length| *length > 0)
            .ok_or_else(|| "an empty request".into())
    },
    ..FRAMING
};

fn measure(prefix: &[u8], bytes_max: u32) -> Result<u32, String> {
    let length = prefix.first_chunk().map_or(-1, |b| i32::from_be_bytes(*b));
    let known = u32::try_from(length).ok();
    let known = known.filter(|n| (FRAME_BYTES_MIN..=bytes_max).contains(n));
    known.ok_or_else(|| format!("invalid request size {length}: see socket.request.max.bytes"))
}

/// Where clients come in, and what they are told of this broker there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    /// As Kafka's listeners have: `PLAINTEXT` unless somebody gave another.
    pub name: String,
    pub at: SocketAddr,
    pub host: String,
    pub port: u16,
}

/// Listens and starts to serve the broker's core.
///
/// # Errors
/// What listening says.
///
/// # Panics
/// If three quarters of the memory cannot hold one frame of the largest size.
pub fn open(
    broker: Broker,
    apis: &'static ApiTable,
    status: Option<Box<dyn StatusSource>>,
    listener: Listener,
    options: Options,
    budget: Budget,
) -> BoxFuture<'static, io::Result<Door>> {
    Box::pin(async move {
        let rt = broker.runtime().clone();
        let address = listener.at;
        let label = options.protocol().label(&listener.name).to_owned();
        let logins = Logins::start(&broker, &label, &options);
        let budget = budget.limited_by(&broker, &options);
        let context = Rc::new(Context {
            access: options.access.clone(),
            broker,
            apis,
            status,
            sessions: Shared::new(Sessions::default()),
            shares: Shared::new(ShareSessions::default()),
            ledger: options.ledger.clone(),
            roll_calls: RollCalls::default(),
            meter: budget.meter.clone(),
            request_bytes_max: options.request_bytes_max,
            listener,
            label,
        });
        let services: Services = Box::new(move |session| {
            let handlers = Box::new(Requests::new(Rc::clone(&context), session.clone()));
            Guarded::<KafkaLogin>::around(handlers, logins.as_ref(), session, LOGIN_FRAMING)
        });
        Door::listen(rt, address, options, budget, FRAMING, services).await
    })
}
