//! How a connection begins, and how it stays logged in (KIP-368).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use corelog_connect::{ConnectError, Exchange, Login, Mismatch, Security};
use corelog_wire::kafka::{
    ApiKey, ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout};

use crate::error::check;
use crate::network::{Network, Socket};
use crate::{Connection, Error, Kind, Options};

/// All that is needed to open a connection.
#[derive(Clone, Copy)]
pub(crate) struct Dialer<'a> {
    pub network: &'a dyn Network,
    pub options: &'a Options,
    pub security: &'a Security,
}

/// The login of a connection whose session ends.
#[derive(Debug)]
pub(crate) struct Session {
    security: Security,
    /// When the next login is due. A request holds the lock until it is queued, because Kafka closes a connection that
    /// sends anything else in the middle of a login.
    due: Arc<Mutex<Option<Instant>>>,
}

/// The right to queue a request.
pub(crate) type Turn = OwnedMutexGuard<Option<Instant>>;

impl Dialer<'_> {
    /// Connects, learns what the broker speaks, and logs in.
    pub(crate) async fn open(self, address: &str) -> Result<Connection, Error> {
        let open = |security: Security| async move {
            let security = &security;
            Dialer { security, ..self }.open_once(address).await
        };
        self.security.open(open, Error::mismatch).await
    }

    async fn open_once(self, address: &str) -> Result<Connection, Error> {
        let socket = timeout(self.options.connect_timeout, self.socket(address)).await;
        let socket = socket
            .map_err(|_| ConnectError::of_socket(address, io::ErrorKind::TimedOut.into()))??;
        let connection = Connection::over(address, socket, self.options).await;
        let connection = connection.map_err(|error| error.or_refusal_by_tls(address))?;
        let Some(login) = self.security.login() else {
            return Ok(connection);
        };
        let due = log_in(&connection, login).await?;
        let session = due.map(|_| Session {
            security: self.security.clone(),
            due: Arc::new(Mutex::new(due)),
        });
        Ok(connection.with_session(session))
    }

    async fn plain_socket(self, address: &str) -> Result<Socket, Error> {
        let socket = self.network.connect(address).await;
        socket.map_err(|error| ConnectError::of_socket(address, error).into())
    }

    async fn socket(self, address: &str) -> Result<Socket, Error> {
        let plain = self.plain_socket(address).await?;
        let Some(tls) = self.security.tls() else {
            return Ok(plain);
        };
        match tls
            .connect(address, tokio::io::join(plain.read, plain.write))
            .await
        {
            Ok(stream) => {
                let (read, write) = tokio::io::split(stream);
                Ok(Socket {
                    read: Box::new(read),
                    write: Box::new(write),
                })
            }
            Err(error) => Err(Error::from(match ConnectError::of_tls(address, &error) {
                Some(refused) => refused,
                // A plain listener closes the connection, and so does a broker that stops.
                None if self.answers_plain(address).await => ConnectError::has_no_tls(address),
                None => ConnectError::of_socket(address, error),
            })),
        }
    }

    /// Asks only for versions, which gives nothing away.
    async fn answers_plain(self, address: &str) -> bool {
        match self.plain_socket(address).await {
            Ok(socket) => Connection::over(address, socket, self.options)
                .await
                .is_ok(),
            Err(_) => false,
        }
    }

    /// A listener with SASL closes a connection that doesn't log in, and doesn't say why. This finds out whether
    /// that was the cause of `error`, which ended the first request to `address`.
    pub(crate) async fn explained(self, address: &str, error: Error) -> Error {
        if error.kind != Kind::Disconnected || self.security.login().is_some() {
            return error;
        }
        let Ok(connection) = self.open(address).await else {
            return error;
        };
        match shake_hands(&connection, "").await {
            Ok(Offer::Others(mechanisms)) => Error::mismatched(
                Mismatch::NeedsLogin,
                format!("connect to {address}: the listener needs a login by {mechanisms}"),
            ),
            _ => error,
        }
    }
}

impl Session {
    /// Waits until a request may be queued, and logs in again first if that is due.
    pub(crate) async fn turn(&self, connection: &Connection) -> Result<Turn, Error> {
        let mut due = Arc::clone(&self.due).lock_owned().await;
        if due.is_none_or(|due| Instant::now() < due) {
            return Ok(due);
        }
        let connection = connection.clone();
        let security = self.security.clone();
        // In a task, because a caller that gives up must not leave half a login behind.
        let renewal = tokio::spawn(async move {
            if let Some(login) = security.login() {
                let renewed = log_in(&connection, login).await;
                *due = renewed.inspect_err(|error| connection.end(error.clone()))?;
            }
            Ok(due)
        });
        let renewed = renewal.await;
        renewed.map_err(|error| Error::with(Kind::Closed, "log in again", error))?
    }
}

/// What a listener says to a mechanism.
enum Offer {
    Accepted,
    /// It has only these.
    Others(String),
    NoSasl,
}

async fn shake_hands(connection: &Connection, mechanism: &str) -> Result<Offer, Error> {
    if !connection.versions().has(ApiKey::SaslHandshake, 1..=1) {
        return Ok(Offer::NoSasl);
    }
    let request = SaslHandshakeRequest { mechanism };
    let reply = connection
        .call_at(1, &request, Duration::ZERO, None)
        .await?;
    let response: SaslHandshakeResponse<'_> = reply.read()?;
    match response.error_code {
        ErrorCode::ILLEGAL_SASL_STATE => Ok(Offer::NoSasl),
        ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
            let all: Vec<&str> = response.mechanisms.iter().collect();
            Ok(Offer::Others(all.join(", ")))
        }
        code => check(code, None, || format!("log in to {}", connection.address()))
            .map(|()| Offer::Accepted),
    }
}

/// Gives the time at which the next login is due.
async fn log_in(connection: &Connection, login: &Login) -> Result<Option<Instant>, Error> {
    let mut exchange = Exchange::start(login, connection.address()).await?;
    match shake_hands(connection, login.mechanism()).await? {
        Offer::Accepted => {}
        Offer::Others(all) => return Err(exchange.only(&all).into()),
        Offer::NoSasl => return Err(exchange.no_sasl().into()),
    }
    let version = connection
        .versions()
        .pick(ApiKey::SaslAuthenticate, 0..=i16::MAX)?;
    while let Some(auth_bytes) = exchange.message() {
        let request = SaslAuthenticateRequest { auth_bytes };
        let reply = connection
            .call_at(version, &request, Duration::ZERO, None)
            .await?;
        let response: SaslAuthenticateResponse<'_> = reply.read()?;
        check(response.error_code, response.error_message, || {
            exchange.context()
        })?;
        let lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
        exchange.hear(response.auth_bytes, lifetime_ms)?;
    }
    Ok(exchange.renewal())
}
