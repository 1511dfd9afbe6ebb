//! Opens a Kafka listener on one core, and defines how its requests are framed.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_broker::Broker;
use corelog_rt::{BoxFuture, Shared};
use corelog_wire::kafka::{ApiKey, RequestHeader};

use super::api::ApiTable;
use super::context::KafkaContext;
use super::fetch_sessions::FetchSessionCache;
use super::login::KafkaLogin;
use super::service::KafkaService;
use super::share_sessions::ShareSessionCache;
use super::status_source::StatusSource;
use crate::connection::{
    ApiId, ClientListener, ClientSession, FrameLabels, Framing, ListenerBudget, ListenerOptions,
    PrefixMode, ServiceSnapshot,
};
use crate::login::{AuthenticatingService, ListenerLogins};
use crate::operation::{LivenessProbe, SchemaVerifier};

/// The size of the length prefix before each frame.
pub(super) const LENGTH_PREFIX_BYTES: usize = 4;

/// The smallest possible request: API key, version and correlation id.
const FRAME_BYTES_MIN: u32 = 8;

/// Kafka's framing: a big-endian length, followed by that many bytes.
pub(crate) const FRAMING: Framing = Framing {
    prefix_bytes: LENGTH_PREFIX_BYTES,
    prefix_mode: PrefixMode::Dropped,
    frame_length: parse_frame_length,
    labels: FrameLabels {
        api: |frame| ApiId::kafka(frame.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key))),
        produce_api: || ApiId::kafka(ApiKey::Produce.number()),
        client_id: |frame| Some(RequestHeader::decode(frame).ok()?.0.client_id?.into()),
    },
    is_produce_or_fetch: Some(is_produce_or_fetch),
};

/// The framing during a SASL login. It accepts any length above 0, because a raw SASL token may be
/// shorter than the smallest request.
const LOGIN_FRAMING: Framing = Framing {
    frame_length: |prefix, _| {
        let length = prefix.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
        length.filter(|length| *length > 0).ok_or_else(|| "an empty request".into())
    },
    ..FRAMING
};

/// Returns the frame length in a length prefix.
///
/// # Errors
/// A message for the log if the length is below [`FRAME_BYTES_MIN`] or above `bytes_max`.
fn parse_frame_length(prefix: &[u8], bytes_max: u32) -> Result<u32, String> {
    let length = prefix.first_chunk().map_or(-1, |bytes| i32::from_be_bytes(*bytes));

    match u32::try_from(length) {
        Ok(bytes) if (FRAME_BYTES_MIN..=bytes_max).contains(&bytes) => Ok(bytes),
        _ => Err(format!("invalid request size {length}: see socket.request.max.bytes")),
    }
}

/// Returns whether a request with these first bytes produces or fetches. Only such requests leave
/// state of the connection on its core, such as fetch sessions and share sessions.
fn is_produce_or_fetch(head: &[u8]) -> bool {
    let key = head.first_chunk().map(|key| i16::from_be_bytes(*key));
    matches!(
        key.and_then(ApiKey::from_number),
        Some(
            ApiKey::Produce
                | ApiKey::MirrorAppend
                | ApiKey::Fetch
                | ApiKey::ShareFetch
                | ApiKey::ShareAcknowledge
        )
    )
}

/// The name of a Kafka listener, the address that it binds, and the address that it advertises.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KafkaListenerConfig {
    /// The listener's name, as in Kafka's `listeners` setting. The default is `PLAINTEXT`.
    pub name: String,
    pub bind_address: SocketAddr,
    pub advertised_host: String,
    pub advertised_port: u16,
}

/// Binds a Kafka listener, and starts to serve its clients on the broker's core.
///
/// # Errors
/// If the socket can't listen on the address.
///
/// # Panics
/// If three quarters of the memory budget cannot hold one frame of the largest size.
pub fn open(
    broker: Broker,
    apis: &'static ApiTable,
    status: Option<Box<dyn StatusSource>>,
    listener: KafkaListenerConfig,
    options: ListenerOptions,
    budget: ListenerBudget,
) -> BoxFuture<'static, io::Result<ClientListener>> {
    Box::pin(async move {
        let rt = broker.runtime().clone();
        let address = listener.bind_address;
        let audit_label = options.protocol().label(&listener.name).to_owned();
        let logins = ListenerLogins::start(&broker, &audit_label, &options);
        let budget = budget.with_connection_limits(&broker, &options);

        let context = Rc::new(KafkaContext {
            access: options.access.clone(),
            schemas: SchemaVerifier::new(&broker),
            broker,
            apis,
            status,
            fetch_sessions: Shared::new(FetchSessionCache::default()),
            share_sessions: Shared::new(ShareSessionCache::default()),
            quota_ledger: options.ledger.clone(),
            liveness_probe: LivenessProbe::default(),
            lender: budget.lender(),
            meter: budget.meter.clone(),
            request_bytes_max: options.request_bytes_max,
            listener,
            audit_label,
        });

        let new_service = move |session: ClientSession, snapshot: &ServiceSnapshot| {
            let handlers = KafkaService::new(Rc::clone(&context), session.clone(), snapshot);
            AuthenticatingService::<KafkaLogin, _>::wrap(
                handlers,
                logins.as_ref(),
                session,
                LOGIN_FRAMING,
                snapshot,
            )
        };

        ClientListener::listen(rt, address, options, budget, FRAMING, new_service).await
    })
}
