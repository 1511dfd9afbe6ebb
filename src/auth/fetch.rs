//! Fetches a small document, such as a key set, a token or a schema, from a file or an HTTP server.
//!
//! Redirects are not followed and no proxy is used, so requests go only to the configured address.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_tls::{Connector, TlsClientOptions};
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
use crate::secret_text::read_value_file;

/// The size limit of a fetched file or response body.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// The time limit of a fetch, from the DNS lookup to the last byte.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The `User-Agent` header of each request. Some firewalls refuse a request without one.
const USER_AGENT_VALUE: &str = concat!("corelog/", env!("CARGO_PKG_VERSION"));
/// The `Accept` header of a GET request. Kubernetes serves a key set only under the media type of
/// RFC 7517.
const ACCEPTED_MEDIA_TYPES: &str = "application/json, application/jwk-set+json, */*;q=0.2";

/// The URL of a key set or a token: `https://…`, `http://…`, `file:PATH`, or an absolute path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DocumentUrl(pub(crate) UrlTarget);

/// The file or HTTP resource that a [`DocumentUrl`] points to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum UrlTarget {
    File(PathBuf),
    Http(HttpEndpoint),
}

/// A parsed `http` or `https` URL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpEndpoint {
    uri: Uri,
    has_tls: bool,
    /// The host name or IP address, in lower case and without the brackets of IPv6.
    host: String,
    port: u16,
}

/// A request for a resource below an [`HttpEndpoint`].
pub struct HttpRequest<'a> {
    pub method: &'a str,
    /// The path and the query, percent-encoded. They are appended to the endpoint's own path.
    pub path: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
    pub body: Bytes,
    pub response_bytes_max: usize,
}

impl FromStr for DocumentUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid_url = || "is not a URL such as https://HOST/PATH or file:/PATH".to_owned();
        let text = text.trim();
        let path = text.strip_prefix("file://").or(text.strip_prefix("file:"));
        if let Some(path) = path.or(text.starts_with('/').then_some(text)) {
            let path = Some(path).filter(|path| !path.is_empty()).ok_or_else(invalid_url)?;
            return Ok(Self(UrlTarget::File(path.into())));
        }

        let uri: Uri = text.parse().map_err(|_| invalid_url())?;
        let (has_tls, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(invalid_url()),
        };

        let authority = uri.authority().ok_or_else(invalid_url)?;
        if authority.as_str().contains('@') {
            return Err("must not have a user or a password before its host".into());
        }

        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => default_port,
            _ => authority.port_u16().ok_or_else(invalid_url)?,
        };
        let host = authority.host().trim_matches(['[', ']']).to_lowercase();
        if host.is_empty() {
            return Err(invalid_url());
        }

        Ok(Self(UrlTarget::Http(HttpEndpoint { uri, has_tls, host, port })))
    }
}

impl fmt::Display for DocumentUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            UrlTarget::File(path) => write!(formatter, "file:{}", path.display()),
            UrlTarget::Http(web) => web.uri.fmt(formatter),
        }
    }
}

impl DocumentUrl {
    /// Returns whether the document is safe from being read or changed on the network: it comes
    /// from a file, over HTTPS, or from loopback.
    pub fn is_secure(&self) -> bool {
        match &self.0 {
            UrlTarget::File(_) => true,
            UrlTarget::Http(HttpEndpoint { has_tls, host, .. }) => {
                *has_tls
                    || host == "localhost"
                    || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            }
        }
    }

    /// Returns the path if this URL names a local file.
    pub fn file_path(&self) -> Option<&Path> {
        match &self.0 {
            UrlTarget::File(path) => Some(path),
            UrlTarget::Http(_) => None,
        }
    }

    /// Returns the server and the path, unless this URL names a local file.
    pub fn into_http(self) -> Option<HttpEndpoint> {
        match self.0 {
            UrlTarget::File(_) => None,
            UrlTarget::Http(endpoint) => Some(endpoint),
        }
    }

    /// Fetches the document, which may have up to 1 MiB. If `tls` is `None`, HTTPS trusts the
    /// host's certificate authorities.
    ///
    /// # Errors
    /// `Unavailable` for every failure, including an HTTP status other than 200.
    pub async fn fetch(&self, tls: Option<Arc<ClientConfig>>) -> Result<Bytes, Error> {
        let request = Request::builder().header(ACCEPT, ACCEPTED_MEDIA_TYPES);
        let document = async {
            match &self.0 {
                UrlTarget::File(path) => read_file(path.clone()).await,
                UrlTarget::Http(web) => match web.send_request(request, Bytes::new(), tls).await? {
                    (StatusCode::OK, body) => Ok(body),
                    (status, _) => Err(format!("the server responded with {status}")),
                },
            }
        };
        self.with_timeout(document).await
    }

    /// Runs `fetch` for at most [`FETCH_TIMEOUT`], and turns its failure into an `Unavailable`
    /// error that names this URL.
    pub(crate) async fn with_timeout<T>(
        &self,
        fetch: impl Future<Output = Result<T, String>>,
    ) -> Result<T, Error> {
        let timed_out = |_| Err(format!("no response within {} s", FETCH_TIMEOUT.as_secs()));
        let result = tokio::time::timeout(FETCH_TIMEOUT, fetch).await.unwrap_or_else(timed_out);
        result.map_err(|reason| Error::unavailable(format!("cannot read {self}: {reason}")))
    }
}

impl fmt::Display for HttpEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.uri.to_string().trim_end_matches('/'))
    }
}

impl HttpEndpoint {
    pub fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Returns the host name or IP address, in lower case and without the brackets of IPv6.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Sends a request on a new connection, and returns the status and body of the response. The
    /// caller limits the time. If `tls` is `None`, HTTPS trusts the host's certificate authorities.
    ///
    /// # Errors
    /// The reason why there is no complete response.
    pub async fn send(
        &self,
        request: HttpRequest<'_>,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<(u16, Bytes), String> {
        let path = format!("{}{}", self.uri.path().trim_end_matches('/'), request.path);
        let mut head = Request::builder().method(request.method).uri(path);
        for (name, value) in request.headers {
            head = head.header(*name, *value);
        }

        let response = self.exchange(head, request.body, tls, request.response_bytes_max).await;
        response.map(|(status, body)| (status.as_u16(), body))
    }

    /// Requests this URL itself, and returns the status and body of the response.
    pub(crate) async fn send_request(
        &self,
        request: Builder,
        body: Bytes,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<(StatusCode, Bytes), String> {
        let query = self.uri.query().map_or(String::new(), |query| format!("?{query}"));
        let request = request.uri(format!("{}{query}", self.uri.path()));
        self.exchange(request, body, tls, DOCUMENT_BYTES_MAX).await
    }

    /// Sends one HTTP request on a new connection, and reads its response.
    async fn exchange(
        &self,
        request: Builder,
        body: Bytes,
        tls: Option<Arc<ClientConfig>>,
        response_bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = request
            .header(HOST, self.uri.authority().map_or("", |host| host.as_str()))
            .header(USER_AGENT, USER_AGENT_VALUE)
            .body(Full::new(body));
        let request = request.map_err(error_message)?;

        let socket = TcpStream::connect((self.host.as_str(), self.port));
        let socket = socket.await.map_err(error_message)?;
        if !self.has_tls {
            return http_round_trip(Box::new(socket), request, response_bytes_max).await;
        }

        let config = match tls {
            Some(config) => config,
            None => Connector::new(&TlsClientOptions::default()).map_err(error_message)?.config(),
        };
        let name = corelog_tls::server_name(&self.host).map_err(error_message)?;
        let stream = TlsConnector::from(config).connect(name, socket).await;
        let stream = stream.map_err(|error| corelog_tls::explain_error(&error))?;

        http_round_trip(Box::new(stream), request, response_bytes_max).await
    }
}

/// A connection with or without TLS. It is used as a trait object, so that hyper's client is
/// compiled only once.
trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Sends an HTTP/1.1 request on `stream`, and reads the response.
async fn http_round_trip(
    stream: Box<dyn Transport>,
    request: Request<Full<Bytes>>,
    response_bytes_max: usize,
) -> Result<(StatusCode, Bytes), String> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(error_message)?;

    let mut round_trip = pin!(async move {
        let response = sender.send_request(request).await.map_err(error_message)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), response_bytes_max);
        Ok((status, body.collect().await.map_err(error_message)?.to_bytes()))
    });

    // The connection may end before the last bytes of the body are consumed. Its result can be
    // ignored, because its error also fails `round_trip`.
    tokio::select! {
        result = &mut round_trip => return result,
        _ = connection => {}
    }
    round_trip.await
}

/// Reads a text file of up to [`DOCUMENT_BYTES_MAX`] on a blocking thread, and returns it as UTF-8.
async fn read_file(path: PathBuf) -> Result<Bytes, String> {
    let task = tokio::task::spawn_blocking(move || read_value_file(&path));
    let text = task.await.map_err(error_message)?.map_err(error_message)?;
    if text.len() <= DOCUMENT_BYTES_MAX {
        Ok(text.into())
    } else {
        Err("length limit exceeded".into())
    }
}

fn error_message(error: impl fmt::Display) -> String {
    error.to_string()
}
