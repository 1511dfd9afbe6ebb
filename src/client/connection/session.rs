//! Opens connections with TLS and SASL, and renews their logins (KIP-368).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use corelog_connect::{ConnectError, Login, Mismatch, SaslExchange, Security};
use corelog_wire::kafka::{
    ApiKey, ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout};

use super::network::{Network, Socket};
use crate::error::check_code;
use crate::{ClientOptions, Connection, Error, ErrorKind};

/// The version of SaslHandshake after which the login uses SaslAuthenticate requests.
const SASL_HANDSHAKE_VERSION: i16 = 1;

/// Opens connections to brokers with a client's network, options and security settings.
#[derive(Clone, Copy)]
pub(crate) struct Dialer<'a> {
    pub network: &'a dyn Network,
    pub options: &'a ClientOptions,
    pub security: &'a Security,
}

/// A connection's login that expires, and must be renewed.
#[derive(Debug)]
pub(crate) struct SaslSession {
    security: Security,
    /// The time at which the next login is due. A request holds the lock until it is queued,
    /// because Kafka closes a connection that sends anything else in the middle of a login.
    renew_at: Arc<Mutex<Option<Instant>>>,
}

/// A guard that keeps a new login from starting while its holder queues a request.
pub(crate) type SendPermit = OwnedMutexGuard<Option<Instant>>;

impl Dialer<'_> {
    /// Connects, negotiates API versions, and logs in.
    pub(crate) async fn open(self, address: &str) -> Result<Connection, Error> {
        let socket = timeout(self.options.connect_timeout, self.open_socket(address)).await;
        let socket = socket
            .map_err(|_| ConnectError::from_io(address, io::ErrorKind::TimedOut.into()))??;

        let connection = Connection::from_socket(address, socket, self.options).await;
        let connection = connection.map_err(|error| error.or_tls_refusal(address))?;

        let Some(login) = self.security.login() else {
            return Ok(connection);
        };
        let renew_at = log_in(&connection, login).await?;
        let session = renew_at.map(|_| SaslSession {
            security: self.security.clone(),
            renew_at: Arc::new(Mutex::new(renew_at)),
        });
        Ok(connection.with_session(session))
    }

    async fn open_plain_socket(self, address: &str) -> Result<Socket, Error> {
        let socket = self.network.connect(address).await;
        socket.map_err(|error| ConnectError::from_io(address, error).into())
    }

    /// Opens a socket, and performs the TLS handshake if TLS is configured.
    async fn open_socket(self, address: &str) -> Result<Socket, Error> {
        let plain = self.open_plain_socket(address).await?;
        let Some(tls) = self.security.tls() else {
            return Ok(plain);
        };

        match tls.connect(address, tokio::io::join(plain.read, plain.write)).await {
            Ok(stream) => {
                let (read, write) = tokio::io::split(stream);
                Ok(Socket { read: Box::new(read), write: Box::new(write) })
            }
            Err(error) => Err(Error::from(match ConnectError::from_tls(address, &error) {
                Some(refused) => refused,
                // A plaintext listener closes the connection, and so does a broker that stops. A
                // probe distinguishes the two.
                None if self.accepts_plaintext(address).await => {
                    ConnectError::listener_without_tls(address)
                }
                None => ConnectError::from_io(address, error),
            })),
        }
    }

    /// Returns whether the listener responds without TLS. It only sends ApiVersions, which reveals
    /// no secret.
    async fn accepts_plaintext(self, address: &str) -> bool {
        match self.open_plain_socket(address).await {
            Ok(socket) => Connection::from_socket(address, socket, self.options).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Replaces `error`, which ended the first request to `address`, with [`Mismatch::NeedsLogin`]
    /// if the listener requires SASL. Such a listener closes a connection without a login, and
    /// reports no reason.
    pub(crate) async fn explain_missing_login(self, address: &str, error: Error) -> Error {
        if error.kind != ErrorKind::Disconnected || self.security.login().is_some() {
            return error;
        }

        let Ok(connection) = self.open(address).await else {
            return error;
        };
        // No mechanism has an empty name, so a SASL listener responds with those that it supports.
        match sasl_handshake(&connection, "").await {
            Ok(SaslHandshakeOutcome::OtherMechanisms(mechanisms)) => Error::security_mismatch(
                Mismatch::NeedsLogin,
                format!("connect to {address}: the listener needs a login by {mechanisms}"),
            ),
            _ => error,
        }
    }
}

impl SaslSession {
    /// Waits until a request may be queued, and logs in again first if that is due.
    pub(crate) async fn acquire_send_permit(
        &self,
        connection: &Connection,
    ) -> Result<SendPermit, Error> {
        let mut renew_at = Arc::clone(&self.renew_at).lock_owned().await;
        if renew_at.is_none_or(|renew_at| Instant::now() < renew_at) {
            return Ok(renew_at);
        }

        let connection = connection.clone();
        let security = self.security.clone();
        // The login runs in its own task, so that a cancelled caller cannot leave it half done.
        let renewal = tokio::spawn(async move {
            if let Some(login) = security.login() {
                let renewed = log_in(&connection, login).await;
                *renew_at = renewed.inspect_err(|error| connection.close(error.clone()))?;
            }
            Ok(renew_at)
        });
        let renewed = renewal.await;
        renewed.map_err(|error| Error::with_source(ErrorKind::Closed, "log in again", error))?
    }
}

/// A listener's response to a proposed SASL mechanism.
enum SaslHandshakeOutcome {
    Accepted,
    /// The listener supports only these mechanisms, separated by commas.
    OtherMechanisms(String),
    /// The listener doesn't use SASL.
    NoSasl,
}

/// Proposes `mechanism` to the listener with a SaslHandshake request.
async fn sasl_handshake(
    connection: &Connection,
    mechanism: &str,
) -> Result<SaslHandshakeOutcome, Error> {
    let versions = SASL_HANDSHAKE_VERSION..=SASL_HANDSHAKE_VERSION;
    if !connection.versions().supports(ApiKey::SaslHandshake, versions) {
        return Ok(SaslHandshakeOutcome::NoSasl);
    }

    let request = SaslHandshakeRequest { mechanism };
    let reply = connection
        .call_with_version(SASL_HANDSHAKE_VERSION, &request, Duration::ZERO, None)
        .await?;

    let response: SaslHandshakeResponse<'_> = reply.decode()?;
    match response.error_code {
        ErrorCode::ILLEGAL_SASL_STATE => Ok(SaslHandshakeOutcome::NoSasl),
        ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
            let mechanisms: Vec<&str> = response.mechanisms.iter().collect();
            Ok(SaslHandshakeOutcome::OtherMechanisms(mechanisms.join(", ")))
        }
        code => check_code(code, None, || format!("log in to {}", connection.address()))
            .map(|()| SaslHandshakeOutcome::Accepted),
    }
}

/// Performs a SASL login. Returns when the next login is due, or `None` if it never expires.
async fn log_in(connection: &Connection, login: &Login) -> Result<Option<Instant>, Error> {
    let mut exchange = SaslExchange::start(login, connection.address()).await?;
    match sasl_handshake(connection, login.mechanism()).await? {
        SaslHandshakeOutcome::Accepted => {}
        SaslHandshakeOutcome::OtherMechanisms(mechanisms) => {
            return Err(exchange.unsupported_mechanism_error(&mechanisms).into());
        }
        SaslHandshakeOutcome::NoSasl => return Err(exchange.no_sasl_error().into()),
    }

    let version = connection.versions().pick(ApiKey::SaslAuthenticate, 0..=i16::MAX)?;
    while let Some(auth_bytes) = exchange.next_message() {
        let request = SaslAuthenticateRequest { auth_bytes };
        let reply = connection.call_with_version(version, &request, Duration::ZERO, None).await?;

        let response: SaslAuthenticateResponse<'_> = reply.decode()?;
        check_code(response.error_code, response.error_message, || exchange.error_context())?;
        let lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
        exchange.handle_response(response.auth_bytes, lifetime_ms)?;
    }

    Ok(exchange.reauth_at())
}
