//! Opens the native listener on one core, and defines its framing.

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_broker::Broker;
use corelog_rt::BoxFuture;
use corelog_wire::native::{
    Api, FrameView, META_BYTES_MAX, NativeFrameLimits, NativeHeader, PREFIX_BYTES, v1,
};

use super::context::{NativeAddress, NativeContext, keepalive_interval};
use super::login::NativeLogin;
use super::route_cache::RouteCache;
use super::service::{NativeService, peek_api};
use crate::connection::{
    ApiId, ClientListener, ClientSession, FrameLabels, Framing, ListenerBudget, ListenerOptions,
    PrefixMode, ServiceSnapshot,
};
use crate::login::{AuthenticatingService, ListenerLogins};
use crate::operation::{LivenessProbe, SchemaVerifier};

/// The framing of the native protocol: a fixed header holds the lengths of the rest of the frame.
pub(super) const FRAMING: Framing = Framing {
    prefix_bytes: PREFIX_BYTES,
    prefix_mode: PrefixMode::Kept,
    frame_length,
    labels: FrameLabels {
        api: |frame| ApiId::native(peek_api(frame).map_or(0, Api::number)),
        produce_api: || ApiId::native(Api::Produce.number()),
        client_id,
    },
    // A client has chosen the core by its port.
    is_produce_or_fetch: None,
};

/// Returns the client's name from a Hello request, or `None` for any other frame.
fn client_id(frame: &[u8]) -> Option<Cow<'_, str>> {
    let header = NativeHeader::parse(frame, request_limits(u32::MAX)).ok()?;
    if (header.api, header.version) != (Api::Hello.number(), 1) {
        return None;
    }

    let view = FrameView::from_frame(header, frame).ok()?;
    Some(view.read::<v1::HelloRequest>().ok()?.client.to_string().into())
}

/// Returns the size limits for a request's archive and payload.
pub(super) fn request_limits(payload_bytes_max: u32) -> NativeFrameLimits {
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max }
}

/// Returns the length of the whole frame from its header, or the reason why the header is invalid.
fn frame_length(prefix: &[u8], payload_bytes_max: u32) -> Result<u32, String> {
    let header = NativeHeader::parse(prefix, request_limits(payload_bytes_max))
        .map_err(|error| error.to_string())?;
    u32::try_from(header.frame_bytes()).map_err(|_| "the frame is larger than 4 GiB".into())
}

/// Starts the native listener on the broker's core. It binds `address`, which has this core's port,
/// and gives clients the `advertised` address.
///
/// # Errors
/// If the address can't be bound.
///
/// # Panics
/// If three quarters of the memory can't hold one payload of the largest size.
pub fn open(
    broker: Broker,
    address: SocketAddr,
    advertised: NativeAddress,
    options: ListenerOptions,
    budget: ListenerBudget,
) -> BoxFuture<'static, io::Result<ClientListener>> {
    Box::pin(async move {
        let rt = broker.runtime().clone();
        let budget = budget.with_connection_limits(&broker, &options);
        let logins = ListenerLogins::start(&broker, "native", &options);

        let context = Rc::new(NativeContext {
            access: options.access.clone(),
            route_cache: RouteCache::default(),
            schemas: SchemaVerifier::new(&broker),
            broker,
            lender: budget.lender(),
            meter: budget.meter.clone(),
            address: advertised,
            ledger: options.ledger.clone(),
            liveness_probe: LivenessProbe::default(),
            payload_bytes_max: options.request_bytes_max,
            keepalive_interval: keepalive_interval(options.idle_max),
        });

        let new_service = move |session: ClientSession, snapshot: &ServiceSnapshot| {
            let handlers = NativeService::new(Rc::clone(&context), session.clone());
            AuthenticatingService::<NativeLogin, _>::wrap(
                handlers,
                logins.as_ref(),
                session,
                FRAMING,
                snapshot,
            )
        };

        ClientListener::listen(rt, address, options, budget, FRAMING, new_service).await
    })
}
