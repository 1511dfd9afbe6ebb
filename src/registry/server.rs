//! The registry's thread and its HTTP listener, with the TLS and the logins of the status page.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::{
    GuardedListener, HttpOrigin, HttpPeer, HttpResponse, HttpState, ResponseBudget,
    SMALL_BODY_BYTES, establish_connection, serve_connection,
};
use corelog_base::Principal;
use corelog_front::login::{HttpAuthError, HttpAuthenticator};
use corelog_front::{ClientIdentity, ListenerTls};
use corelog_metrics::process_wide::{REGISTRY_REQUEST_SECONDS, REGISTRY_REQUESTS};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, ORIGIN, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::error::{RefusalCode, RegistryError, Result};
use crate::request::ApiRequest;
use crate::routes::ApiResponse;
use crate::service::Registry;

/// The memory for all connections, outside the budgets for bodies.
const CONNECTIONS_BYTES: usize = 128 << 20;
/// The most that a connection holds without TLS: a head, hyper's buffer, and a small body.
const PLAIN_CONNECTION_BYTES_MAX: usize = 128 << 10;
/// The same with TLS, which adds its buffers and two copies of the client's certificates.
const TLS_CONNECTION_BYTES_MAX: usize = 256 << 10;
/// The time without a response after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a request may take in all, and how long for its TLS handshake or its body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(90);
const RECEIVE_TIME_MAX: Duration = Duration::from_secs(20);
const BODY_BYTES_MAX: usize = 1 << 20;
/// The budgets for the larger bodies of all requests, and of all responses.
const REQUEST_BUDGET_BYTES: usize = 16 << 20;
const RESPONSE_BUDGET_BYTES: usize = 64 << 20;

/// The headers of every response. A schema is a user's text, so no browser may run it.
const RESPONSE_HEADERS: [(&str, &str); 4] = [
    ("content-type", "application/vnd.schemaregistry.v1+json"),
    ("x-content-type-options", "nosniff"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The registry's listening socket, with its options.
pub struct RegistryPort {
    pub listener: std::net::TcpListener,
    pub tls: Option<ListenerTls>,
    /// Whether a request without credentials counts as one of `User:ANONYMOUS`.
    pub allows_anonymous: bool,
    /// The number of file descriptors that connections may take.
    pub descriptors_max: usize,
}

/// What all connections share.
struct RegistryServer {
    registry: Registry,
    authenticator: Option<Arc<HttpAuthenticator>>,
    allows_anonymous: bool,
    request_budget: Semaphore,
    response_budget: ResponseBudget,
}

impl RegistryPort {
    /// Starts the registry's thread, which serves this port until the process ends. Requests get a
    /// retriable error until [`Registry::attach`]. The logins of `http_state` must be set already.
    ///
    /// # Errors
    /// If the thread or its runtime can't be started.
    pub fn start(self, http_state: &HttpState) -> io::Result<Registry> {
        let Self { listener, tls, allows_anonymous, descriptors_max } = self;
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        listener.set_nonblocking(true)?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };

        // Prometheus sees the first failure as an increase only if its series exists.
        REGISTRY_REQUESTS.add(StatusCode::INTERNAL_SERVER_ERROR.as_str(), 0.0);

        let registry = Registry::new(runtime.handle().clone());
        let server = Arc::new(RegistryServer {
            registry: registry.clone(),
            authenticator: http_state.authenticator(),
            allows_anonymous,
            request_budget: Semaphore::new(REQUEST_BUDGET_BYTES),
            response_budget: ResponseBudget::new(RESPONSE_BUDGET_BYTES, |reason| {
                to_http_response(Err(busy(reason)))
            }),
        });

        let connection_bytes =
            if tls.is_some() { TLS_CONNECTION_BYTES_MAX } else { PLAIN_CONNECTION_BYTES_MAX };
        let connections_max = descriptors_max.min(CONNECTIONS_BYTES / connection_bytes);
        let acceptor =
            GuardedListener::new(listener, IDLE_TIMEOUT).with_connections_max(connections_max);

        std::thread::Builder::new().name("registry".into()).spawn(move || {
            corelog_rt::lower_background_priority();
            runtime.block_on(server.accept_connections(acceptor, tls))
        })?;
        http_state.status_service().set_field_decoder(Box::new(registry.clone()));
        Ok(registry)
    }
}

impl RegistryServer {
    async fn accept_connections(
        self: Arc<Self>,
        mut acceptor: GuardedListener,
        tls: Option<ListenerTls>,
    ) -> ! {
        loop {
            let guarded = acceptor.accept().await;
            let (server, tls) = (Arc::clone(&self), tls.clone());

            tokio::spawn(async move {
                let established =
                    guarded.upgrade(|stream| establish_connection(stream, tls, RECEIVE_TIME_MAX));
                let Ok((stream, peer)) = established.await else {
                    return;
                };

                let respond = |request| server.respond(&peer, request);
                serve_connection(stream, &server.response_budget, respond).await;
            });
        }
    }

    async fn respond(&self, peer: &HttpPeer, request: Request<Incoming>) -> HttpResponse {
        let started_at = Instant::now();
        let handled = timeout(REQUEST_TIME_MAX, self.handle(peer, request)).await;

        REGISTRY_REQUEST_SECONDS.add("", started_at.elapsed().as_secs_f64());
        to_http_response(handled.unwrap_or_else(|_| Err(busy("the request took too long"))))
    }

    async fn handle(&self, peer: &HttpPeer, request: Request<Incoming>) -> Result<ApiResponse> {
        let (head, body) = request.into_parts();
        let client = self.authenticate(peer, &head.headers).await?;
        let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
        if method != Method::GET {
            check_not_from_web_site(&head.headers)?;
        }

        let received = timeout(RECEIVE_TIME_MAX, self.receive(body)).await;
        let (body, _share) = received.map_err(|_| busy("the request's body came too slowly"))??;
        let request = ApiRequest {
            caller: self.registry.caller(client).await?,
            method: method.as_str(),
            query: head.uri.query().unwrap_or_default(),
            body: &body,
            context: String::new(),
        };
        self.registry.route(head.uri.path(), request).await
    }

    /// Identifies a client by its `Authorization` header, or else by its certificate.
    async fn authenticate(&self, peer: &HttpPeer, headers: &HeaderMap) -> Result<ClientIdentity> {
        if let Some(reason) = peer.forbidden_reason("/") {
            return Err(RefusalCode::Forbidden.because(reason.trim_end()));
        }

        let authorization = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let has_other_identity = peer.principal.is_some() || self.allows_anonymous;
        let principal = match &self.authenticator {
            Some(authenticator) if authorization.is_some() || !has_other_identity => Some(
                authenticator
                    .authenticate(peer.address, authorization)
                    .await
                    .map_err(login_error)?,
            ),
            _ => peer.principal.clone(),
        };

        // A browser sends no password and no certificate to another site's name, so DNS rebinding
        // matters only without a login.
        if principal.is_none() && peer.origin(headers) == HttpOrigin::UntrustedHostName {
            let message = "on this machine, call the registry as localhost or by an address";
            return Err(RefusalCode::Forbidden.because(message));
        }
        let principal = principal.unwrap_or_else(Principal::anonymous);
        Ok(ClientIdentity { principal, address: peer.address, is_node: false })
    }

    /// Reads a body. It takes its share of the budget as it arrives, so a promise costs nothing.
    async fn receive(
        &self,
        mut body: Incoming,
    ) -> Result<(Vec<u8>, Vec<tokio::sync::SemaphorePermit<'_>>)> {
        let mut bytes = Vec::new();
        let mut shares = Vec::new();
        let mut covered_bytes = SMALL_BODY_BYTES;

        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| RefusalCode::BadRequest.because(error))?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            if bytes.len() > BODY_BYTES_MAX {
                return Err(RefusalCode::TooLarge.because(format!(
                    "a request has at most {BODY_BYTES_MAX} bytes: split the schema by references"
                )));
            }

            while covered_bytes < bytes.len() {
                let share = self.request_budget.try_acquire_many(SMALL_BODY_BYTES as u32);
                shares.push(share.map_err(|_| busy("too many large requests are in progress"))?);
                covered_bytes += SMALL_BODY_BYTES;
            }
        }
        Ok((bytes, shares))
    }
}

/// Encodes the outcome of a request with the headers of every response, and counts it.
fn to_http_response(outcome: Result<ApiResponse>) -> HttpResponse {
    let (status, body) = match outcome {
        Ok(ApiResponse::Json(json)) => (200, json.to_string()),
        Ok(ApiResponse::Schema(text)) => (200, text),
        Ok(ApiResponse::NoContent) => (204, String::new()),
        Err(RegistryError { code, message }) => {
            let body = json!({ "error_code": code as u16, "message": message });
            (code.http_status(), body.to_string())
        }
    };

    let mut response = Response::new(Full::from(body));
    *response.status_mut() = StatusCode::from_u16(status).expect("each code has a valid status");
    REGISTRY_REQUESTS.add(response.status().as_str(), 1.0);
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(HttpAuthenticator::CHALLENGE);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Refuses a change that a web site could have made its visitor's browser send.
fn check_not_from_web_site(headers: &HeaderMap) -> Result<()> {
    let text =
        |name| headers.get(name).map(|value| value.to_str().unwrap_or("?").to_ascii_lowercase());

    let own_host = text(HOST);
    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, host)| Some(host) == own_host.as_deref())
    };
    if text(ORIGIN).is_some_and(|origin| !is_own(&origin)) {
        return Err(
            RefusalCode::Forbidden.because("the registry takes no changes from other web sites")
        );
    }

    let content_type = text(CONTENT_TYPE).unwrap_or_default();
    let form_types = ["application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];
    if form_types.iter().any(|form_type| content_type.contains(form_type)) {
        return Err(
            RefusalCode::WrongContentType.because("send the header Content-Type: application/json")
        );
    }
    Ok(())
}

fn login_error(error: HttpAuthError) -> RegistryError {
    match error {
        HttpAuthError::Unauthorized => RefusalCode::NoLogin
            .because("log in with a user's name and password, or with a bearer token"),
        HttpAuthError::TooManyAttempts => {
            RefusalCode::TooManyLogins.because("too many failed logins")
        }
        HttpAuthError::Unavailable => busy("logins can't be checked yet"),
    }
}

fn busy(reason: &str) -> RegistryError {
    RefusalCode::Unavailable.because(reason)
}
