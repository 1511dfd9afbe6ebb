//! A connection to one core, after its login and its Hello exchange.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use corelog_connect::{ConnectError, Mismatch};
use corelog_wire::native::v1::{CreditRequest, UnsubscribeRequest};
use corelog_wire::native::{Api, encode};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::Error;
use crate::counters::Count;
use crate::hello::{self, Hello};
use crate::link::{Link, Many, Once};
use crate::login::{self, Renewal};
use crate::options::Options;
use crate::reply::Reply;
use crate::socket::{Failure, Socket};

/// The future that opens a connection. It is boxed, because connecting is rare and would otherwise
/// make up most of every call's future.
type Opening/*>ConnectFuture*/<'a> = Pin<Box<dyn Future<Output = Result<Connection, Error>> + Send + 'a>>;

/// An established connection to one core, with negotiated API versions. Clones share it, and it
/// closes with the last clone.
#[derive(Clone)]
pub(crate) struct Connection {
    link: Arc<Link>,
    hello: Arc<Hello>,
    request_timeout: Duration,
    /// Keeps the re-authentication task alive, if the SASL session expires.
    _renewal: Option<Arc<Renewal>>,
}

impl Connection {
    /// Connects to `address` (`HOST:PORT`), logs in, and exchanges Hello. Counts and logs the
    /// outcome.
    pub(crate) async fn open(
        address: &str,
        options: &Options,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let open = |security| async move {
            let options = Options {
                security,
                ..options.clone()
            };
            Self::open_once(address, &options, runtime).await
        };
        let opening: Opening<'_> = Box::pin(options.security.open(open, Error::mismatch));
        let opened = opening.await;
        match &opened {
            Ok(connection) => {
                options.totals.add(Count::ConnectionsOpened, 1);
                tracing::debug!(address, node = connection.hello.node.0, "connected");
            }
            Err(error) => {
                options.totals.add(Count::ConnectionsFailed, 1);
                tracing::warn!(address, %error, "could not connect");
            }
        }
        opened
    }

    /// Makes one attempt to connect, with exactly the security settings of `options`.
    async fn open_once(address: &str, options: &Options, runtime: &Handle) -> Result<Self, Error> {
        let socket = timeout(options.connect_timeout, connect(address, options, runtime)).await;
        let socket = socket
            .map_err(|_| ConnectError::of_socket(address, io::ErrorKind::TimedOut.into()))??;
        let link = Arc::new(Link::start(address, socket, options, runtime));
        let established = Self::begin(link, options, runtime).await;
        established.map_err(|error| error.or_refusal_by_tls(address))
    }

    /// Logs in if credentials are set, and exchanges Hello on a new link.
    async fn begin/*>handshake*/(link: Arc<Link>, options: &Options, runtime: &Handle) -> Result<Self, Error> {
        let renewal = login::start(&link, options, runtime).await?;
        let reply = greet(&link, options).await?;
        let hello = Hello::of(&reply, link.address(), options).map_err(|error| {
            if error.mismatch().is_some() && options.security.login().is_none() {
                let context = format!("connect to {}: the listener needs a login", link.address());
                Error::mismatched(Mismatch::NeedsLogin, context)
            } else {
                error
            }
        })?;
        link.note_greeted();
        Ok(Self {
            hello: Arc::new(hello),
            link,
            request_timeout: options.request_timeout,
            _renewal: renewal.map(Arc::new),
        })
    }

    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }

    pub(crate) fn address(&self) -> &str {
        self.link.address()
    }

    /// Returns a reference that can close the connection, but doesn't keep it open.
    pub(crate) fn link/*>weak_link*/(&self) -> Weak<Link> {
        Arc::downgrade(&self.link)
    }

    pub(crate) fn is_ended/*>is_closed*/(&self) -> bool {
        self.link.ended().is_some()
    }

    /// Fails all pending and future requests with `error`. The socket closes with the last clone.
    pub(crate) fn end/*>close*/(&self, error: Error) {
        self.link.end(error);
    }

    /// Sends a request, and waits for its response. `encode_request` receives the correlation id.
    pub(crate) async fn call(
        &self,
        api: Api,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
    ) -> Result<Reply, Error> {
        self.call_held(api, Duration::ZERO, encode_request).await
    }

    /// Sends a request whose response the broker may delay by `hold_time`, and waits for it. The
    /// request timeout is extended by that time.
    pub(crate) async fn call_held/*>call_long_poll*/(
        &self,
        api: Api,
        hold_time: Duration,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
    ) -> Result<Reply, Error> {
        let version = self.hello.version(api)?;
        let time_limit = self.request_timeout.saturating_add(hold_time);
        self.link.call(time_limit, api, version, encode_request).await
    }

    /// Sends a request without waiting. `on_response` is called once, with the response or an
    /// error.
    pub(crate) fn ask/*>send_request*/(
        &self,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        on_response: Once,
    ) {
        let correlation = self.link.correlation();
        match encode_request(correlation) {
            Ok(parts) => self.link.ask(correlation, parts, on_response),
            Err(error) => on_response(Err(error.into())),
        }
    }

    /// Sends a request that has a stream of responses, and returns the subscription id.
    pub(crate) fn subscribe(
        &self,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        on_frame: Many,
    ) -> Result<u64, Error> {
        self.hello.version(Api::Credit)?;
        let correlation = self.link.correlation();
        let parts = encode_request(correlation)?;
        self.link.ask_many(correlation, parts, on_frame);
        Ok(correlation)
    }

    /// Allows the broker to send `bytes` more on a subscription.
    pub(crate) fn credit/*>grant_credit*/(&self, subscription: u64, bytes: u64) -> Result<(), Error> {
        let request = CreditRequest {
            subscription,
            bytes,
        };
        let parts = encode(self.link.correlation(), 0, &request, Vec::new())?;
        self.link.tell(parts);
        Ok(())
    }

    /// Ends a subscription. Frames that still arrive for it are dropped.
    pub(crate) fn unsubscribe(&self, subscription: u64) {
        self.link.forget(subscription);
        let request = UnsubscribeRequest { subscription };
        if let Ok(parts) = encode(self.link.correlation(), 0, &request, Vec::new()) {
            self.link.tell(parts);
        }
    }
}

/// Opens the TCP or TLS stream. If the TLS handshake fails, checks whether the listener is a
/// plaintext one.
async fn connect/*>connect_socket*/(
    address: &str,
    options: &Options,
    runtime: &Handle,
) -> Result<Socket, ConnectError> {
    let error = match Socket::connect(address, options.security.tls()).await {
        Ok(socket) => return Ok(socket),
        Err(Failure::Tcp(error)) => return Err(ConnectError::of_socket(address, error)),
        Err(Failure::Handshake(error)) => error,
    };
    if let Some(refused) = ConnectError::of_tls(address, &error) {
        return Err(refused);
    }
    // A plaintext listener closes the connection during the handshake, and so does a broker that
    // stops. A plaintext Hello distinguishes the two, and contains no credentials.
    if let Ok(plain) = Socket::connect(address, None).await
        && greet(&Link::start(address, plain, options, runtime), options)
            .await
            .is_ok()
    {
        return Err(ConnectError::has_no_tls(address));
    }
    Err(ConnectError::of_socket(address, error))
}

/// Sends a Hello request, and waits for its response.
async fn greet/*>send_hello*/(link: &Link, options: &Options) -> Result<Reply, Error> {
    let request = hello::request(options);
    let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
    link.call(options.connect_timeout, Api::Hello, 1, encode_request)
        .await
}
