//! Opens the native listener on one core, and defines its framing.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_broker::Broker;
use corelog_rt::BoxFuture;
use corelog_wire::native::{Api, Header, Limits, META_BYTES_MAX, PREFIX_BYTES, View, v1};

use super::board::Board;
use super::context::{Address, Context, silence_max};
use super::login::NativeLogin;
use super::requests::{Requests, api_of};
use crate::connection::{ApiId, Budget, Door, Framing, Labels, Options, Prefix, Services};
use crate::login::{Guarded, Logins};
use crate::operation::RollCalls;

/// The framing of the native protocol: a fixed header holds the lengths of the rest of the frame.
pub(super) const FRAMING: Framing = Framing {
    prefix_bytes: PREFIX_BYTES,
    prefix: Prefix::Kept,
    measure,
    labels: Labels {
        api: |frame| ApiId::native(api_of(frame).map_or(0, Api::number)),
        produce: || ApiId::native(Api::Produce.number()),
        client_id,
    },
};

/// Returns the client's name from a Hello request, or `None` for any other frame.
fn client_id(frame: &[u8]) -> Option<String> {
    let header = Header::parse(frame, limits(u32::MAX)).ok()?;
    if (header.api, header.version) != (Api::Hello.number(), 1) {
        return None;
    }
    let view = View::of(header, frame).ok()?;
    Some(view.read::<v1::HelloRequest>().ok()?.client.to_string())
}

/// Returns the size limits for a request's archive and payload.
pub(super) fn limits/*>request_limits*/(payload_bytes_max: u32) -> Limits {
    Limits {
        meta_bytes_max: META_BYTES_MAX,
        payload_bytes_max,
    }
}

/// Returns the length of the whole frame from its header, or the reason why the header is invalid.
fn measure/*>frame_length*/(prefix: &[u8], payload_bytes_max: u32) -> Result<u32, String> {
    let header = Header::parse(prefix, limits(payload_bytes_max));
    let header = header.map_err(|error| error.to_string())?;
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
    advertised: Address,
    options: Options,
    budget: Budget,
) -> BoxFuture<'static, io::Result<Door>> {
    Box::pin(async move {
        let rt = broker.runtime().clone();
        let budget = budget.limited_by(&broker, &options);
        let logins = Logins::start(&broker, "native", &options);
        let context = Rc::new(Context {
            access: options.access.clone(),
            board: Board::default(),
            broker,
            meter: budget.meter.clone(),
            address: advertised,
            ledger: options.ledger.clone(),
            roll_calls: RollCalls::default(),
            payload_bytes_max: options.request_bytes_max,
            silence_max: silence_max(options.idle_max),
        });
        let service_factory: Services = Box::new(move |session| {
            let handlers = Box::new(Requests::new(Rc::clone(&context), session.clone()));
            Guarded::<NativeLogin>::around(handlers, logins.as_ref(), session, FRAMING)
        });
        Door::listen(rt, address, options, budget, FRAMING, service_factory).await
    })
}
