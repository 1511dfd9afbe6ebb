//! Logins on the benchmark's own sockets, in both protocols.

use corelog_base::Monotonic;
use corelog_connect::{Exchange, Login, Security};
use corelog_wire::kafka::{
    ApiKey, Encoder, ErrorCode, Message, ResponseHeader, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Header, Meta, encode};
use tokio::time::Instant;

use crate::socket::{Framing, NATIVE_LIMITS, Socket};
use crate::{Error, Kind, clock};

/// No request of a run has these correlation ids, which count up from 0.
const KAFKA_CORRELATION: i32 = -1;
const NATIVE_CORRELATION: u64 = u64::MAX;
/// Of both requests of a login: the first that tells the session's lifetime (Kafka 2.2).
const KAFKA_VERSION: i16 = 1;

/// Keeps one connection logged in.
#[derive(Debug)]
pub(crate) struct Session {
    address: String,
    security: Security,
    /// When the next login is due.
    due: Option<Monotonic>,
}

/// The broker's message in one step, and the session's lifetime in milliseconds.
type Step = (Vec<u8>, u64);

impl Session {
    /// Connects, and logs in if there are credentials.
    pub(crate) fn open(
        address: &str,
        framing: Framing,
        security: &Security,
    ) -> Result<(Socket, Self), Error> {
        let mut socket = Socket::connect(address, framing, security.tls())?;
        let mut session = Self {
            address: address.to_owned(),
            security: security.clone(),
            due: None,
        };
        session.renew(&mut socket)?;
        Ok((socket, session))
    }

    pub(crate) fn is_due(&self, now: Monotonic) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Logs in, and waits for the outcome. Answers to earlier requests stay in the socket.
    pub(crate) fn renew(&mut self, socket: &mut Socket) -> Result<(), Error> {
        if let Some(login) = self.security.login() {
            let due = log_in(socket, login, &self.address)?;
            self.due = due.map(|due| clock::now() + due.saturating_duration_since(Instant::now()));
        }
        Ok(())
    }
}

/// Gives the time at which the next login is due.
fn log_in(socket: &mut Socket, login: &Login, address: &str) -> Result<Option<Instant>, Error> {
    // Fetching a token needs tokio.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let mut exchange = runtime
        .map_err(Error::io("start a runtime"))?
        .block_on(Exchange::start(login, address))?;
    let mechanism = login.mechanism();
    if socket.framing() == Framing::Kafka {
        let body = ask_kafka(
            socket,
            ApiKey::SaslHandshake,
            &SaslHandshakeRequest { mechanism },
        )?;
        check(
            SaslHandshakeResponse::decode(KAFKA_VERSION, &body)?.error_code,
            "",
        )?;
    }
    while let Some(message) = exchange.message() {
        let (answer, lifetime_ms) = match socket.framing() {
            Framing::Kafka => kafka_step(socket, message)?,
            Framing::Native => native_step(socket, mechanism, message)?,
        };
        exchange.hear(&answer, lifetime_ms)?;
    }
    Ok(exchange.renewal())
}

fn kafka_step(socket: &mut Socket, auth_bytes: &[u8]) -> Result<Step, Error> {
    let body = ask_kafka(
        socket,
        ApiKey::SaslAuthenticate,
        &SaslAuthenticateRequest { auth_bytes },
    )?;
    let response = SaslAuthenticateResponse::decode(KAFKA_VERSION, &body)?;
    check(
        response.error_code,
        response.error_message.unwrap_or_default(),
    )?;
    let lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
    Ok((response.auth_bytes.to_vec(), lifetime_ms))
}

/// The body of the answer.
fn ask_kafka<'a>(
    socket: &mut Socket,
    api: ApiKey,
    request: &impl Message<'a>,
) -> Result<Vec<u8>, Error> {
    let mut encoder = Encoder::request(api, KAFKA_VERSION, KAFKA_CORRELATION, None);
    request.encode(KAFKA_VERSION, &mut encoder);
    let is_answer = |frame: &[u8]| frame.starts_with(&KAFKA_CORRELATION.to_be_bytes());
    let frame = socket.exchange(&encoder.finish()?.concat(), is_answer)?;
    Ok(ResponseHeader::decode(api, KAFKA_VERSION, &frame)?
        .1
        .to_vec())
}

fn native_step(socket: &mut Socket, mechanism: &str, token: &[u8]) -> Result<Step, Error> {
    let request = LoginRequest {
        mechanism: mechanism.to_owned(),
        token: token.to_vec(),
    };
    let request = encode(NATIVE_CORRELATION, 0, &request, Vec::new())?.concat();
    let is_answer = |frame: &[u8]| {
        Header::parse(frame, NATIVE_LIMITS)
            .is_ok_and(|header| header.correlation == NATIVE_CORRELATION)
    };
    let frame = socket.exchange(&request, is_answer)?;
    let meta = Meta::of(Header::parse(&frame, NATIVE_LIMITS)?, &frame)?;
    let response = meta.read::<LoginResponse>()?;
    check(ErrorCode(response.error.to_native()), &response.message)?;
    Ok((response.token.to_vec(), response.lifetime_ms.to_native()))
}

fn check(code: ErrorCode, message: &str) -> Result<(), Error> {
    if code.is_none() {
        Ok(())
    } else {
        Err(Error::new(
            Kind::Refused,
            format!("a login was refused: {code} {message}"),
        ))
    }
}
