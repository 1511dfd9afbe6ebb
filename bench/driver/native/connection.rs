//! Sets up native connections: the Hello handshake on the benchmark's own sockets, and the client
//! library's connection.

use std::ops::Range;
use std::time::Duration;

use corelog_connect::Security;
use corelog_native::Client;
use corelog_wire::native::v1::{ApiVersionRange, HelloRequest, HelloResponse};
use corelog_wire::native::{Api, FrameMeta, NativeHeader, encode};

use super::CLIENT_NAME;
use crate::connection::login::LoginSession;
use crate::connection::socket::{FramedSocket, Framing, NATIVE_LIMITS};
use crate::settings::BenchTarget;
use crate::{Error, ErrorKind, clock};

const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects the native client library to `target`. Without `request_timeout`, the library's default
/// applies.
pub(super) async fn connect_client(
    target: &BenchTarget,
    request_timeout: Option<Duration>,
) -> Result<Client, Error> {
    let mut builder = Client::builder().name(CLIENT_NAME).security(target.security.clone());
    for address in &target.bootstrap {
        builder = builder.bootstrap(address);
    }
    if let Some(timeout) = request_timeout {
        builder = builder.request_timeout(timeout);
    }
    Ok(builder.connect().await?)
}

/// Connects, logs in and exchanges Hello. A broker that lacks the version of a later request
/// refuses that request: see [`response_meta`].
pub(super) fn open_connection(
    address: &str,
    security: &Security,
) -> Result<(FramedSocket, LoginSession), Error> {
    let (mut socket, session) = LoginSession::open(address, Framing::Native, security)?;
    let frame = exchange_hello(&mut socket)?;

    let meta = response_meta(socket.bytes(frame), Api::Hello, 1)?;
    let response = meta.read::<HelloResponse>()?;
    if response.error != 0 {
        let message = format!("a Hello was refused: {}", response.message);
        return Err(Error::new(ErrorKind::Refused, message));
    }

    Ok((socket, session))
}

/// Sends Hello, and returns the location of the response in the input of `socket`.
pub(super) fn exchange_hello(socket: &mut FramedSocket) -> Result<Range<usize>, Error> {
    socket.set_read_timeout(HELLO_TIMEOUT)?;

    let ranges = Api::ALL.into_iter().map(Api::range).map(|range| ApiVersionRange {
        api: range.api,
        min: range.min,
        max: range.max,
    });
    let hello = HelloRequest {
        client: CLIENT_NAME.to_owned(),
        software: CLIENT_NAME.to_owned(),
        ranges: ranges.collect(),
    };
    send_frame(socket, encode(0, 0, &hello, Vec::new())?)?;

    let requested_at = clock::now();
    loop {
        if let Some(frame) = socket.next_frame()? {
            return Ok(frame);
        }
        if !socket.fill()? && clock::now().since(requested_at) > HELLO_TIMEOUT {
            let message = "the broker did not respond to a Hello request in time";
            return Err(Error::new(ErrorKind::Unreachable, message));
        }
    }
}

/// Writes the parts of an encoded frame to `socket`, and flushes it.
pub(super) fn send_frame(socket: &mut FramedSocket, parts: Vec<bytes::Bytes>) -> Result<(), Error> {
    for part in parts {
        socket.send([&part, &[], &[]])?;
    }
    socket.flush()?;
    Ok(())
}

/// Returns the header and archive of the response in `frame`.
///
/// # Errors
/// `Refused` unless the frame is a response of this `api` and `version`.
pub(super) fn response_meta(frame: &[u8], api: Api, version: u16) -> Result<FrameMeta, Error> {
    let meta = FrameMeta::from_frame(NativeHeader::parse(frame, NATIVE_LIMITS)?, frame)?;
    let header = meta.header();
    if header.is_response() && (header.api, header.version) == (api.number(), version) {
        return Ok(meta);
    }

    // A broker that rejects a request as a whole sends a Hello response with the reason.
    let refusal = if (header.api, header.version) == (Api::Hello.number(), 1) {
        meta.read::<HelloResponse>()?.message.as_str()
    } else {
        "the response is for another API or version"
    };
    let message = format!("{api:?} {version} was refused: {refusal}");
    Err(Error::new(ErrorKind::Refused, message))
}
