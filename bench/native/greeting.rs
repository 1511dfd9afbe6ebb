//! What is said before the first request: of a connection of our own, or of the client library.

use std::time::Duration;

use corelog_connect::Security;
use corelog_native::Client;
use corelog_wire::native::v1::{HelloRequest, HelloResponse, Range};
use corelog_wire::native::{Api, ApiRange, Header, Meta, common, encode};
use tokio::runtime::Runtime;

use super::CLIENT_NAME;
use crate::login::Session;
use crate::settings::Target;
use crate::socket::{Framing, NATIVE_LIMITS, Socket};
use crate::{Error, Kind, clock};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// For the client library, on the caller's thread.
pub(super) fn runtime() -> Result<Runtime, Error> {
    let built = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    built.map_err(Error::io("start a runtime"))
}

/// Without a `request_timeout`, the library's own applies.
pub(super) async fn connect(
    target: &Target,
    request_timeout: Option<Duration>,
) -> Result<Client, Error> {
    let mut builder = Client::builder()
        .name(CLIENT_NAME)
        .security(target.security.clone());
    for address in &target.bootstrap {
        builder = builder.bootstrap(address);
    }
    if let Some(time) = request_timeout {
        builder = builder.request_timeout(time);
    }
    Ok(builder.connect().await?)
}

/// Version 3 of Produce is for transactions only.
fn spoken(api: Api) -> ApiRange {
    match api {
        Api::Produce => ApiRange {
            max: 2,
            ..api.range()
        },
        _ => api.range(),
    }
}

/// A connection, and the version that both sides speak of one API.
pub(super) fn greet(
    address: &str,
    api: Api,
    security: &Security,
) -> Result<(Socket, Session, u16), Error> {
    let (mut socket, session) = Session::open(address, Framing::Native, security)?;
    socket.set_read_timeout(ANSWER_TIMEOUT)?;
    let ranges = Api::ALL.into_iter().map(spoken).map(|range| Range {
        api: range.api,
        min: range.min,
        max: range.max,
    });
    let hello = HelloRequest {
        client: CLIENT_NAME.to_owned(),
        software: CLIENT_NAME.to_owned(),
        ranges: ranges.collect(),
    };
    send(&mut socket, encode(0, 0, &hello, Vec::new())?)?;
    let asked = clock::now();
    let frame = loop {
        if let Some(frame) = socket.frame()? {
            break frame;
        }
        if !socket.fill()? && clock::now().since(asked) > ANSWER_TIMEOUT {
            let why = "the broker did not answer a Hello in time";
            return Err(Error::new(Kind::Unreachable, why));
        }
    };
    let meta = meta(socket.bytes(frame), (Api::Hello, 1))?;
    let response = meta.read::<HelloResponse>()?;
    if response.error != 0 {
        let why = format!("a Hello was refused: {}", response.message);
        return Err(Error::new(Kind::Refused, why));
    }
    let mut ranges = response.ranges.iter().map(|range| ApiRange {
        api: range.api.to_native(),
        min: range.min.to_native(),
        max: range.max.to_native(),
    });
    let theirs = ranges.find(|range| range.api == api.number());
    let version = theirs.and_then(|theirs| common(spoken(api), theirs));
    let version = version.ok_or_else(|| {
        let why = format!("the broker has no version of {api:?} that is known here");
        Error::new(Kind::Protocol, why)
    })?;
    Ok((socket, session, version))
}

pub(super) fn send(socket: &mut Socket, parts: Vec<bytes::Bytes>) -> Result<(), Error> {
    for part in parts {
        socket.send([&part, &[], &[]])?;
    }
    socket.flush()?;
    Ok(())
}

/// The archive of an answer to this.
pub(super) fn meta(frame: &[u8], (api, version): (Api, u16)) -> Result<Meta, Error> {
    let meta = Meta::of(Header::parse(frame, NATIVE_LIMITS)?, frame)?;
    let header = meta.header();
    if header.is_response() && (header.api, header.version) == (api.number(), version) {
        return Ok(meta);
    }
    // A refusal of the request as such is written as the answer to a Hello.
    let refusal = if (header.api, header.version) == (Api::Hello.number(), 1) {
        meta.read::<HelloResponse>()?.message.as_str()
    } else {
        "it was answered as something else"
    };
    let why = format!("{api:?} {version} was refused: {refusal}");
    Err(Error::new(Kind::Refused, why))
}
