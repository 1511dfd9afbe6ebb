//! One connection to one broker: requests are pipelined, answers come in their order.
//!
//! Two tasks own the socket's halves. A caller hands a frame to the writer and waits for its turn
//! among the answers; dropping the wait drops the answer, never a piece of the stream. Whatever ends
//! the connection, every waiting call is told once.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use corelog_connect::Security;
use corelog_wire::kafka::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, Encoder, ErrorCode, Message, Request,
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::halves::{self, Answer, Frame, Then, Waiting, ended_by};
use crate::network::{Socket, Tcp};
use crate::session::{Dialer, Session, Turn};
use crate::throttle::Throttle;
use crate::{Error, Kind, Options, Reply, Versions};

/// A request of any API, so that what is done with requests is compiled once and not for each.
pub trait AnyRequest: Sync {
    fn api(&self) -> ApiKey;
    /// Writes the body; see [`Message::encode`].
    fn encode(&self, version: i16, encoder: &mut Encoder);
}

impl<'a, R: Request<'a> + Sync> AnyRequest for R {
    fn api(&self) -> ApiKey {
        R::API
    }

    fn encode(&self, version: i16, encoder: &mut Encoder) {
        Message::encode(self, version, encoder);
    }
}

/// A connection with its negotiated versions. Clones share it.
#[derive(Clone, Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    versions: Arc<Versions>,
    /// None without a login, or if the login holds for ever.
    session: Option<Arc<Session>>,
}

#[derive(Debug)]
struct Shared {
    address: String,
    client_id: String,
    request_timeout: Duration,
    correlation: AtomicI32,
    frames: mpsc::Sender<Frame>,
    in_flight: Arc<Semaphore>,
    waiting: Arc<Waiting>,
    throttle: Throttle,
    redirects_fetches: AtomicBool,
    /// The writer and the reader.
    tasks: [AbortHandle; 2],
}

impl Drop for Shared {
    /// The writer still sends what is queued, and ends: nobody can queue more.
    fn drop(&mut self) {
        let [_, reader] = &self.tasks;
        reader.abort();
    }
}

/// Asks what a broker speaks, and says what asks.
pub(crate) const SOFTWARE: ApiVersionsRequest<'static> = ApiVersionsRequest {
    client_software_name: "corelog",
    client_software_version: env!("CARGO_PKG_VERSION"),
    cluster_id: None,
    node_id: -1,
};

impl Connection {
    /// Connects and learns what the broker speaks. `address` is `HOST:PORT`.
    ///
    /// # Errors
    /// `Connect`, or what ends the first call.
    pub async fn open(address: &str, options: &Options) -> Result<Self, Error> {
        Self::open_secure(address, options, &Security::plaintext()).await
    }

    /// As [`Connection::open`], with TLS and a login. The connection logs in again before its session ends.
    ///
    /// # Errors
    /// The same. See also [`Error::mismatch`].
    pub async fn open_secure(
        address: &str,
        options: &Options,
        security: &Security,
    ) -> Result<Self, Error> {
        let dialer = Dialer {
            network: &Tcp,
            options,
            security,
        };
        dialer.open(address).await
    }

    /// Learns what the broker at the other end speaks.
    pub(crate) async fn over(
        address: &str,
        socket: Socket,
        options: &Options,
    ) -> Result<Self, Error> {
        let mut connection = Self {
            shared: Arc::new(Shared::start(address, socket, options)),
            versions: Arc::default(),
            session: None,
        };
        connection.versions = Arc::new(connection.negotiate().await?);
        Ok(connection)
    }

    pub(crate) fn with_session(self, session: Option<Session>) -> Self {
        let session = session.map(Arc::new);
        Self { session, ..self }
    }

    /// Asks for versions: at our newest, and if that is too new, at the one that the broker says.
    async fn negotiate(&self) -> Result<Versions, Error> {
        let mut version = *ApiKey::ApiVersions.versions().end();
        loop {
            let mut reply = self
                .call_at(version, &SOFTWARE, Duration::ZERO, None)
                .await?;
            // The refusal of a version is written at version 0.
            let refused =
                reply.body.get(..2) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes());
            if refused {
                reply.version = 0;
            }
            let response: ApiVersionsResponse<'_> = reply.read()?;
            let versions = Versions::of(&response);
            if !refused {
                crate::error::check(response.error_code, None, || {
                    format!("negotiate versions with {}", self.shared.address)
                })?;
                return Ok(versions);
            }
            if version == 0 {
                let context = format!(
                    "{} refuses every version of ApiVersions",
                    self.shared.address
                );
                return Err(Error::new(Kind::Unsupported, context));
            }
            // Brokers before 2.4 refuse without saying their range: version 0 always works.
            let best = versions.pick(ApiKey::ApiVersions, 0..=version - 1);
            version = best.unwrap_or(0);
        }
    }

    pub fn address(&self) -> &str {
        &self.shared.address
    }

    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.shared.request_timeout
    }

    /// Whether the broker has answered a fetch with a preferred read replica (KIP-392).
    pub(crate) fn redirects_fetches(&self) -> bool {
        self.shared.redirects_fetches.load(Ordering::Relaxed)
    }

    pub(crate) fn note_redirected_fetch(&self) {
        self.shared.redirects_fetches.store(true, Ordering::Relaxed);
    }

    pub fn is_ended(&self) -> bool {
        self.shared.waiting.ended().is_some()
    }

    /// Tells every waiting call, and closes the socket.
    pub(crate) fn end(&self, error: Error) {
        self.shared.waiting.end(error);
        self.shared.tasks.iter().for_each(AbortHandle::abort);
    }

    /// Until when the broker throttles this connection, if it does now.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.shared
            .throttle
            .end()
            .filter(|end| Instant::now() < *end)
    }

    /// Waits while the broker throttles the connection, or a login is under way.
    async fn turn(&self) -> Result<Option<Turn>, Error> {
        while let Some(end) = self.throttled_until() {
            sleep_until(end).await;
        }
        match &self.session {
            Some(session) => session.turn(self).await.map(Some),
            None => Ok(None),
        }
    }

    /// Asks, at the highest version of `range` that both sides know, and waits for the answer for
    /// `wait` (what the request itself lets the broker wait) and the request timeout. A call that
    /// times out ends the connection: later answers would wait behind it. The time for which the
    /// broker throttles the connection doesn't count.
    ///
    /// Cancel-safe: the request may have its effect, the connection stays usable.
    ///
    /// # Errors
    /// `Unsupported`, `Disconnected`, `TimedOut`, `Protocol`.
    pub async fn call(
        &self,
        range: RangeInclusive<i16>,
        request: &dyn AnyRequest,
        wait: Duration,
    ) -> Result<Reply, Error> {
        let version = self.versions.pick(request.api(), range)?;
        let turn = self.turn().await?;
        self.call_at(version, request, wait, turn).await
    }

    pub(crate) async fn call_at(
        &self,
        version: i16,
        request: &dyn AnyRequest,
        wait: Duration,
        turn: Option<Turn>,
    ) -> Result<Reply, Error> {
        let api = request.api();
        let (correlation, parts) = self.encode(version, request)?;
        let limit = wait.saturating_add(self.shared.request_timeout);
        let mut exchange = pin!(self.exchange(api, version, correlation, parts, turn));
        let mut left = limit;
        while !left.is_zero() {
            if let Ok(body) = timeout(left, exchange.as_mut()).await {
                let body = body?;
                let reply = Reply { version, body };
                self.shared.throttle.hear(api, &reply);
                return Ok(reply);
            }
            // The answer to an earlier request may have throttled the connection after this one was sent.
            left = self.shared.throttle.end().map_or(Duration::ZERO, |end| {
                let ahead = end.saturating_duration_since(Instant::now());
                limit.saturating_add(ahead).saturating_sub(end.elapsed())
            });
        }
        let context = format!("{} did not answer {api:?} in time", self.address());
        let error = Error::new(Kind::TimedOut, context);
        self.end(error.clone());
        Err(error)
    }

    async fn exchange(
        &self,
        api: ApiKey,
        version: i16,
        correlation: i32,
        parts: Vec<Bytes>,
        turn: Option<Turn>,
    ) -> Result<Bytes, Error> {
        let permit = Arc::clone(&self.shared.in_flight)
            .acquire_owned()
            .await
            .map_err(|_| self.disconnected())?;
        let (to, from) = oneshot::channel();
        let answer = Answer {
            api,
            version,
            correlation,
            to,
            _permit: permit,
        };
        let then = Then::Answer(answer);
        let sent = self.shared.frames.send(Frame { parts, then }).await;
        drop(turn);
        sent.map_err(|_| self.disconnected())?;
        from.await.unwrap_or_else(|_| Err(self.disconnected()))
    }

    /// Sends a request that has no answer: Produce with acks=0. Returns when it is written to the
    /// socket: the kernel sends it, even if this process ends.
    ///
    /// # Errors
    /// `Unsupported`, `Disconnected`.
    pub async fn send(
        &self,
        range: RangeInclusive<i16>,
        request: &dyn AnyRequest,
    ) -> Result<(), Error> {
        let version = self.versions.pick(request.api(), range)?;
        let turn = self.turn().await?;
        let (_, parts) = self.encode(version, request)?;
        let (to, written) = oneshot::channel();
        let then = Then::Written(to);
        let sent = self.shared.frames.send(Frame { parts, then }).await;
        drop(turn);
        sent.map_err(|_| self.disconnected())?;
        written.await.map_err(|_| self.disconnected())
    }

    /// A frame, and what its answer will be known by.
    fn encode(&self, version: i16, request: &dyn AnyRequest) -> Result<(i32, Vec<Bytes>), Error> {
        let correlation = self.shared.correlation.fetch_add(1, Ordering::Relaxed);
        let client_id = Some(self.shared.client_id.as_str());
        let mut encoder = Encoder::request(request.api(), version, correlation, client_id);
        request.encode(version, &mut encoder);
        let parts = encoder.finish().map_err(|error| {
            let context = format!("write a request of {:?}", request.api());
            Error::with(Kind::Invalid, context, error)
        })?;
        Ok((correlation, parts))
    }

    /// Why the connection has ended.
    fn disconnected(&self) -> Error {
        let ended = self.shared.waiting.ended();
        ended.unwrap_or_else(|| ended_by(&self.shared.address, None))
    }
}

impl Shared {
    fn start(address: &str, socket: Socket, options: &Options) -> Self {
        let (frames, queue) = mpsc::channel(options.in_flight_max.max(1));
        let waiting = Arc::new(Waiting::default());
        Self {
            address: address.to_string(),
            client_id: options.client_id.clone(),
            request_timeout: options.request_timeout,
            correlation: AtomicI32::new(0),
            frames,
            in_flight: Arc::new(Semaphore::new(options.in_flight_max.max(1))),
            tasks: halves::start(address, socket, queue, &waiting, options),
            waiting,
            throttle: Throttle::default(),
            redirects_fetches: AtomicBool::new(false),
        }
    }
}

#[cfg(test)]
#[path = "connection_test.rs"]
mod tests;
