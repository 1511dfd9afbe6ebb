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
use crate::hello::{self, BrokerInfo};
use crate::link::{Link, ResponseCallback, StreamCallback};
use crate::login::{self, LoginRenewal};
use crate::options::ClientOptions;
use crate::reply::Reply;
use crate::socket::{Socket, SocketError};

/// The future that opens a connection. It is boxed, because connecting is rare and would otherwise
/// make up most of every call's future.
type ConnectFuture<'a> = Pin<Box<dyn Future<Output = Result<Connection, Error>> + Send + 'a>>;

/// An established connection to one core, with negotiated API versions. Clones share it, and it
/// closes with the last clone.
#[derive(Clone)]
pub(crate) struct Connection {
    link: Arc<Link>,
    hello: Arc<BrokerInfo>,
    request_timeout: Duration,
    /// Keeps the re-authentication task alive, if the SASL session expires.
    _renewal: Option<Arc<LoginRenewal>>,
}

impl Connection {
    /// Connects to `address` (`HOST:PORT`), logs in, and exchanges Hello. Counts and logs the
    /// outcome.
    pub(crate) async fn open(
        address: &str,
        options: &ClientOptions,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let opening: ConnectFuture<'_> = Box::pin(Self::establish(address, options, runtime));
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

    /// Connects, logs in, and exchanges Hello.
    async fn establish(
        address: &str,
        options: &ClientOptions,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let socket =
            timeout(options.connect_timeout, connect_socket(address, options, runtime)).await;
        let socket = socket
            .map_err(|_| ConnectError::from_io(address, io::ErrorKind::TimedOut.into()))??;

        let link = Arc::new(Link::start(address, socket, options, runtime));
        let established = Self::handshake(link, options, runtime).await;
        established.map_err(|error| error.or_tls_rejection(address))
    }

    /// Logs in if credentials are set, and exchanges Hello on a new link.
    async fn handshake(
        link: Arc<Link>,
        options: &ClientOptions,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let renewal = login::start(&link, options, runtime).await?;
        let reply = send_hello(&link, options).await?;
        let hello = BrokerInfo::decode(&reply, link.address()).map_err(|error| {
            if error.mismatch().is_some() && options.security.login().is_none() {
                let context = format!("connect to {}: the listener needs a login", link.address());
                Error::security_mismatch(Mismatch::NeedsLogin, context)
            } else {
                error
            }
        })?;

        link.mark_established();
        Ok(Self {
            hello: Arc::new(hello),
            link,
            request_timeout: options.request_timeout,
            _renewal: renewal.map(Arc::new),
        })
    }

    pub(crate) fn hello(&self) -> &BrokerInfo {
        &self.hello
    }

    pub(crate) fn address(&self) -> &str {
        self.link.address()
    }

    /// Returns a reference that can close the connection, but doesn't keep it open.
    pub(crate) fn weak_link(&self) -> Weak<Link> {
        Arc::downgrade(&self.link)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.link.close_reason().is_some()
    }

    /// Fails all pending and future requests with `error`. The socket closes with the last clone.
    pub(crate) fn close(&self, error: Error) {
        self.link.close(error);
    }

    /// Sends a request, and waits for its response. `encode_request` receives the correlation id.
    pub(crate) async fn call(
        &self,
        api: Api,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
    ) -> Result<Reply, Error> {
        self.call_long_poll(api, Duration::ZERO, encode_request).await
    }

    /// Sends a request whose response the broker may delay by `hold_time`, and waits for it. The
    /// request timeout is extended by that time.
    pub(crate) async fn call_long_poll(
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
    pub(crate) fn send_request(
        &self,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        on_response: ResponseCallback,
    ) {
        let correlation = self.link.next_correlation();
        match encode_request(correlation) {
            Ok(parts) => self.link.send_request(correlation, parts, on_response),
            Err(error) => on_response(Err(error.into())),
        }
    }

    /// Sends a request that has a stream of responses, and returns the subscription id.
    pub(crate) fn subscribe(
        &self,
        encode_request: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        on_frame: StreamCallback,
    ) -> Result<u64, Error> {
        self.hello.version(Api::Credit)?;
        let correlation = self.link.next_correlation();
        let parts = encode_request(correlation)?;
        self.link.send_stream_request(correlation, parts, on_frame);
        Ok(correlation)
    }

    /// Allows the broker to send `bytes` more on a subscription.
    pub(crate) fn grant_credit(&self, subscription: u64, bytes: u64) -> Result<(), Error> {
        let request = CreditRequest { subscription, bytes };
        let parts = encode(self.link.next_correlation(), 0, &request, Vec::new())?;
        self.link.send_one_way(parts);
        Ok(())
    }

    /// Ends a subscription. Frames that still arrive for it are dropped.
    pub(crate) fn unsubscribe(&self, subscription: u64) {
        self.link.remove_waiter(subscription);
        let request = UnsubscribeRequest { subscription };
        if let Ok(parts) = encode(self.link.next_correlation(), 0, &request, Vec::new()) {
            self.link.send_one_way(parts);
        }
    }
}

/// Opens the TCP or TLS stream. If the TLS handshake fails, checks whether the listener is a
/// plaintext one.
async fn connect_socket(
    address: &str,
    options: &ClientOptions,
    runtime: &Handle,
) -> Result<Socket, ConnectError> {
    let error = match Socket::connect(address, options.security.tls()).await {
        Ok(socket) => return Ok(socket),
        Err(SocketError::Tcp(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            let text =
                format!("{error}. If the node runs, check its native.listen and native.advertise");
            return Err(ConnectError::from_io(address, io::Error::new(error.kind(), text)));
        }
        Err(SocketError::Tcp(error)) => return Err(ConnectError::from_io(address, error)),
        Err(SocketError::Handshake(error)) => error,
    };

    if let Some(refused) = ConnectError::from_tls(address, &error) {
        return Err(refused);
    }

    // A plaintext listener closes the connection during the handshake, and so does a broker that
    // stops. A plaintext Hello distinguishes the two, and contains no credentials.
    if let Ok(plain) = Socket::connect(address, None).await
        && send_hello(&Link::start(address, plain, options, runtime), options).await.is_ok()
    {
        return Err(ConnectError::listener_without_tls(address));
    }
    Err(ConnectError::from_io(address, error))
}

/// Sends a Hello request, and waits for its response.
async fn send_hello(link: &Link, options: &ClientOptions) -> Result<Reply, Error> {
    let request = hello::build_request(options);
    let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
    link.call(options.connect_timeout, Api::Hello, 1, encode_request).await
}
