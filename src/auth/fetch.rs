//! One small document from a file or a web server: a key set, or a token.
//!
//! Redirects are not followed and no proxy is used, so only the address of the setting is ever asked.

use std::fmt;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_tls::{ClientOptions, Connector};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use crate::error::Error;

pub(crate) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// For all of a fetch, from the lookup of the name to the last byte.
const FETCH_WAIT: Duration = Duration::from_secs(10);
/// Firewalls refuse a request without one.
const AGENT: &str = concat!("corelog/", env!("CARGO_PKG_VERSION"));
/// Kubernetes serves a key set only under the type of RFC 7517.
const DOCUMENT_TYPES: &str = "application/json, application/jwk-set+json, */*;q=0.2";

/// `https://…`, `http://…`, `file:PATH`, or an absolute path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Url(pub(crate) Place);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    File(PathBuf),
    Web(Web),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Web {
    uri: Uri,
    has_tls: bool,
    host: String,
    port: u16,
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "is not a URL such as https://HOST/PATH or file:/PATH".to_owned();
        let text = text.trim();
        let path = text.strip_prefix("file://").or(text.strip_prefix("file:"));
        if let Some(path) = path.or(text.starts_with('/').then_some(text)) {
            let path = Some(path)
                .filter(|path| !path.is_empty())
                .ok_or_else(wrong)?;
            return Ok(Self(Place::File(path.into())));
        }
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let (has_tls, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(wrong()),
        };
        let authority = uri.authority().ok_or_else(wrong)?;
        if authority.as_str().contains('@') {
            return Err("must not have a user or a password before its host".into());
        }
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => default_port,
            _ => authority.port_u16().ok_or_else(wrong)?,
        };
        let host = authority.host().trim_matches(['[', ']']).to_lowercase();
        if host.is_empty() {
            return Err(wrong());
        }
        Ok(Self(Place::Web(Web {
            uri,
            has_tls,
            host,
            port,
        })))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Place::File(path) => write!(formatter, "file:{}", path.display()),
            Place::Web(web) => web.uri.fmt(formatter),
        }
    }
}

impl Url {
    /// Whether nobody on the network can read or change what is fetched.
    pub fn is_private(&self) -> bool {
        match &self.0 {
            Place::File(_) => true,
            Place::Web(Web { has_tls, host, .. }) => {
                *has_tls
                    || host == "localhost"
                    || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            }
        }
    }

    pub fn file(&self) -> Option<&Path> {
        match &self.0 {
            Place::File(path) => Some(path),
            Place::Web(_) => None,
        }
    }

    /// The document, of 1 MiB at most. Without `tls`, the host's certificate authorities are trusted.
    ///
    /// # Errors
    /// `Unavailable`, also for any status but 200.
    pub async fn get(&self, tls: Option<Arc<ClientConfig>>) -> Result<Bytes, Error> {
        let request = Request::builder().header(ACCEPT, DOCUMENT_TYPES);
        let read = async {
            match &self.0 {
                Place::File(path) => read(path.clone()).await,
                Place::Web(web) => match web.send(request, Bytes::new(), tls).await? {
                    (StatusCode::OK, body) => Ok(body),
                    (status, _) => Err(format!("the server answered {status}")),
                },
            }
        };
        self.in_time(read).await
    }

    pub(crate) async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, Error> {
        let late = |_| Err(format!("no answer within {} s", FETCH_WAIT.as_secs()));
        let done = tokio::time::timeout(FETCH_WAIT, work)
            .await
            .unwrap_or_else(late);
        done.map_err(|why| Error::unavailable(format!("cannot read {self}: {why}")))
    }
}

impl Web {
    pub(crate) async fn send(
        &self,
        request: Builder,
        body: Bytes,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<(StatusCode, Bytes), String> {
        let query = self
            .uri
            .query()
            .map_or(String::new(), |query| format!("?{query}"));
        let request = request
            .uri(format!("{}{query}", self.uri.path()))
            .header(HOST, self.uri.authority().map_or("", |host| host.as_str()))
            .header(USER_AGENT, AGENT)
            .body(Full::new(body));
        let request = request.map_err(words)?;
        let socket = TcpStream::connect((self.host.as_str(), self.port));
        let socket = socket.await.map_err(words)?;
        if !self.has_tls {
            return exchange(Box::new(socket), request).await;
        }
        let config = match tls {
            Some(config) => config,
            None => Connector::new(&ClientOptions::default())
                .map_err(words)?
                .config(),
        };
        let name = corelog_tls::server_name(&self.host).map_err(words)?;
        let stream = TlsConnector::from(config).connect(name, socket).await;
        let stream = stream.map_err(|error| corelog_tls::explain(&error))?;
        exchange(Box::new(stream), request).await
    }
}

/// So that hyper's client is compiled once.
trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

async fn exchange(
    stream: Box<dyn Transport>,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), String> {
    let greeted = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = greeted.await.map_err(words)?;
    let mut answer = pin!(async move {
        let response = sender.send_request(request).await.map_err(words)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX);
        Ok((status, body.collect().await.map_err(words)?.to_bytes()))
    });
    // The connection may end before its last bytes are taken. Its error reaches the answer too.
    tokio::select! {
        done = &mut answer => return done,
        _ = connection => {}
    }
    answer.await
}

async fn read(path: PathBuf) -> Result<Bytes, String> {
    let read = tokio::task::spawn_blocking(move || {
        let mut bytes = Vec::new();
        let file = std::fs::File::open(path)?;
        file.take(DOCUMENT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)?;
        std::io::Result::Ok(bytes)
    });
    let bytes = read.await.map_err(words)?.map_err(words)?;
    if bytes.len() <= DOCUMENT_BYTES_MAX {
        Ok(bytes.into())
    } else {
        Err("length limit exceeded".into())
    }
}

fn words(error: impl fmt::Display) -> String {
    error.to_string()
}
