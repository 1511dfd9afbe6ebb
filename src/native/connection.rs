//! A connection to one core, greeted.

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

/// Boxed, because connecting is rare, and its future would be most of every call's.
type Opening<'a> = Pin<Box<dyn Future<Output = Result<Connection, Error>> + Send + 'a>>;

/// Clones share it; it ends with the last of them.
#[derive(Clone)]
pub(crate) struct Connection {
    link: Arc<Link>,
    hello: Arc<Hello>,
    request_timeout: Duration,
    _renewal: Option<Arc<Renewal>>,
}

impl Connection {
    /// `address` is `HOST:PORT`.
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
            Ok(open) => {
                options.totals.add(Count::ConnectionsOpened, 1);
                tracing::debug!(address, node = open.hello.node.0, "connected");
            }
            Err(error) => {
                options.totals.add(Count::ConnectionsFailed, 1);
                tracing::warn!(address, %error, "could not connect");
            }
        }
        opened
    }

    async fn open_once(address: &str, options: &Options, runtime: &Handle) -> Result<Self, Error> {
        let socket = timeout(options.connect_timeout, connect(address, options, runtime)).await;
        let socket = socket
            .map_err(|_| ConnectError::of_socket(address, io::ErrorKind::TimedOut.into()))??;
        let link = Arc::new(Link::start(address, socket, options, runtime));
        let begun = Self::begin(link, options, runtime).await;
        begun.map_err(|error| error.or_refusal_by_tls(address))
    }

    async fn begin(link: Arc<Link>, options: &Options, runtime: &Handle) -> Result<Self, Error> {
        let renewal = login::start(&link, options, runtime).await?;
        let reply = greet(&link, options).await?;
        let hello = Hello::of(&reply, link.address(), options).map_err(|error| {
            if error.mismatch().is_some() && options.security.login().is_none() {
                let why = format!("connect to {}: the listener needs a login", link.address());
                Error::mismatched(Mismatch::NeedsLogin, why)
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

    /// For whoever may have to end the connection, and doesn't keep it open.
    pub(crate) fn link(&self) -> Weak<Link> {
        Arc::downgrade(&self.link)
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.link.ended().is_some()
    }

    /// Tells every waiting call. The socket closes with the last clone.
    pub(crate) fn end(&self, error: Error) {
        self.link.end(error);
    }

    /// Asks, and waits for the answer. `encoded` gets the correlation id.
    pub(crate) async fn call(
        &self,
        api: Api,
        encoded: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
    ) -> Result<Reply, Error> {
        self.call_held(api, Duration::ZERO, encoded).await
    }

    /// The same for a request that lets the broker hold its answer for so long.
    pub(crate) async fn call_held(
        &self,
        api: Api,
        held: Duration,
        encoded: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
    ) -> Result<Reply, Error> {
        let version = self.hello.version(api)?;
        let time = self.request_timeout.saturating_add(held);
        self.link.call(time, (api, version), encoded).await
    }

    /// Asks; the answer, or why there is none, is handed over where it comes.
    pub(crate) fn ask(
        &self,
        encoded: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        answer: Once,
    ) {
        let correlation = self.link.correlation();
        match encoded(correlation) {
            Ok(parts) => self.link.ask(correlation, parts, answer),
            Err(error) => answer(Err(error.into())),
        }
    }

    /// Asks for a stream of answers, and says by which number it is known.
    pub(crate) fn subscribe(
        &self,
        encoded: impl FnOnce(u64) -> Result<Vec<Bytes>, corelog_wire::Error>,
        answers: Many,
    ) -> Result<u64, Error> {
        self.hello.version(Api::Credit)?;
        let correlation = self.link.correlation();
        let parts = encoded(correlation)?;
        self.link.ask_many(correlation, parts, answers);
        Ok(correlation)
    }

    /// Lets a subscription send so much more.
    pub(crate) fn credit(&self, subscription: u64, bytes: u64) -> Result<(), Error> {
        let request = CreditRequest {
            subscription,
            bytes,
        };
        let parts = encode(self.link.correlation(), 0, &request, Vec::new())?;
        self.link.tell(parts);
        Ok(())
    }

    /// Ends a subscription. What it still sends goes nowhere.
    pub(crate) fn unsubscribe(&self, subscription: u64) {
        self.link.forget(subscription);
        let request = UnsubscribeRequest { subscription };
        if let Ok(parts) = encode(self.link.correlation(), 0, &request, Vec::new()) {
            self.link.tell(parts);
        }
    }
}

async fn connect(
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
    // A plain listener closes the connection, and so does a broker that stops. A Hello tells them apart, and holds no
    // credentials.
    if let Ok(plain) = Socket::connect(address, None).await
        && greet(&Link::start(address, plain, options, runtime), options)
            .await
            .is_ok()
    {
        return Err(ConnectError::has_no_tls(address));
    }
    Err(ConnectError::of_socket(address, error))
}

async fn greet(link: &Link, options: &Options) -> Result<Reply, Error> {
    let greeting = hello::request(options);
    let asked = |correlation| encode(correlation, 0, &greeting, Vec::new());
    link.call(options.connect_timeout, (Api::Hello, 1), asked)
        .await
}
