//! The HTTP server: accepts connections, then authenticates, authorizes and routes each request.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::Principal;
use corelog_front::Viewer;
use corelog_front::login::HttpRefusal;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::board::Board;
use super::guard::Guard;
use super::login::{log_in, refused};
use super::origin::Origin;
use super::page::{self, Visit};
use super::port::{Peer, Port, forbidden, open};
use crate::status::Refusal;

/// Binds the socket on which [`serve`] accepts connections.
///
/// # Errors
/// If the address can't be bound.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// Serves HTTP forever. Closes a connection that goes without a response for `idle_timeout`.
///
/// - `/live` is 200 while this thread runs.
/// - `/ready` is 200 while the broker serves clients, and otherwise 503 with the reason.
/// - `/metrics` has the metrics for Prometheus.
/// - `/` is the status page.
pub async fn serve(port: impl Into<Port>, state: Arc<Board>, idle_timeout: Duration) -> ! {
    let Port {
        listener,
        tls,
        takes_anonymous: allows_anonymous,
    } = port.into();
    let mut acceptor = Guard::new(listener, idle_timeout);
    loop {
        let guarded = acceptor.accept().await;
        let state = Arc::clone(&state);
        let tls = tls.clone();
        tokio::spawn(async move {
            let Ok((stream, peer)) = guarded.open(|stream| open(stream, tls, idle_timeout)).await else {
                return;
            };
            let state = &state;
            let peer = &peer;
            let service = service_fn(|mut request: Request<Incoming>| async move {
                if let Some(reason) = peer.refusal(request.uri().path()) {
                    return Ok(forbidden(reason));
                }
                if let Some(authenticator) = state.logins()
                    && let Err(error) = log_in(&authenticator, peer, &mut request).await
                {
                    // Wrong credentials never fall back to anonymous access.
                    return if allows_anonymous && !request.headers().contains_key(AUTHORIZATION) {
                        route_anonymous(state, request, peer).await
                    } else {
                        Ok(refused(error))
                    };
                }
                if let Err(error) = check_scrape(state, &request, peer).await {
                    return Ok(refused_scrape(&error));
                }
                route(state, request, peer).await
            });
            let served = http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
            if let Err(error) = served {
                tracing::debug!(%error, "a connection to the HTTP port ended");
            }
        });
    }
}

/// Serves a request without credentials as `User:ANONYMOUS`, if that user has an ACL on the
/// cluster.
///
/// A denial becomes 401 instead of 403. Otherwise a browser would never prompt for a password.
async fn route_anonymous(
    state: &Board,
    mut request: Request<Incoming>,
    peer: &Peer,
) -> Result<Response<Full<Bytes>>, Infallible> {
    match state.desk().expects_anonymous().await {
        Ok(true) => {}
        Ok(false) => return Ok(refused(HttpRefusal::Unauthorized)),
        Err(_) => return Ok(refused(HttpRefusal::Unavailable)),
    }
    // Only a scrape gets the principal. The status page must still apply its origin checks, which
    // it skips for requests that have one.
    if request.uri().path() == "/metrics" {
        request.extensions_mut().insert(Principal::anonymous());
    }
    let response = match check_scrape(state, &request, peer).await {
        Ok(()) => route(state, request, peer).await?,
        Err(error) => refused_scrape(&error),
    };
    Ok(match response.status() {
        StatusCode::FORBIDDEN => refused(HttpRefusal::Unauthorized),
        _ => response,
    })
}

/// Checks the ACLs of a client that requests `/metrics` with a login, or with a certificate from
/// beyond loopback. All other requests pass.
async fn check_scrape/*>authorize_scrape*/(
    state: &Board,
    request: &Request<Incoming>,
    peer: &Peer,
) -> Result<(), Refusal> {
    let certificate_principal = peer
        .principal
        .as_ref()
        .filter(|_| peer.origin(request.headers()) != Origin::Loopback);
    let principal = request.extensions().get::<Principal>().or(certificate_principal);
    let Some(principal) = principal.filter(|_| request.uri().path() == "/metrics") else {
        return Ok(());
    };
    let viewer = Viewer {
        principal: principal.clone(),
        address: peer.address,
        is_node: false,
    };
    state.desk().check_scrape(&viewer).await
}

/// Builds the response to a rejected scrape: 503 if the ACLs could not be checked, and otherwise
/// 403.
fn refused_scrape/*>scrape_error_response*/(error: &Refusal) -> Response<Full<Bytes>> {
    let mut response = forbidden("");
    *response.body_mut() = Full::from(format!("{}\n", error.why()));
    if matches!(error, Refusal::Unavailable(_)) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

/// Passes an authenticated request to the status page, or else to the probes and metrics.
async fn route/*>route_request*/(
    state: &Board,
    request: Request<Incoming>,
    peer: &Peer,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let method = request.method();
    let uri = request.uri();
    let page_request = Visit {
        uri,
        origin: peer.origin(request.headers()),
        peer: peer.address,
        principal: request.extensions().get().or(peer.principal.as_ref()),
    };
    let page_response = match *method {
        Method::GET | Method::HEAD => page::answer(state, &page_request).await,
        _ => None,
    };
    Ok(page_response.unwrap_or_else(|| answer(state, method, uri.path())))
}

/// Serves `/live`, `/ready` and `/metrics`. Any other path gets 404, and any method but GET and
/// HEAD gets 405.
fn answer/*>handle_probe_or_metrics*/(state: &Board, method: &Method, path: &str) -> Response<Full<Bytes>> {
    const TEXT/*>PLAIN_TEXT*/: &str = "text/plain; charset=utf-8";
    const METRICS/*>PROMETHEUS_TEXT*/: &str = "text/plain; version=0.0.4; charset=utf-8";
    let (status, content_type, text) = match path {
        _ if !matches!(*method, Method::GET | Method::HEAD) => (
            StatusCode::METHOD_NOT_ALLOWED,
            TEXT,
            "use GET or HEAD\n".into(),
        ),
        "/live" => (StatusCode::OK, TEXT, "live\n".into()),
        "/ready" => match state.unready() {
            None => (StatusCode::OK, TEXT, "ready\n".into()),
            Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
        },
        "/metrics" => (StatusCode::OK, METRICS, state.metrics()),
        _ => {
            let message = "this port serves / (the status page), /live, /ready and /metrics\n";
            (StatusCode::NOT_FOUND, TEXT, message.into())
        }
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    async fn ask/*>get*/(address: SocketAddr, path: &str) -> String {
        send(address, "GET", path).await
    }

    async fn send(address: SocketAddr, method: &str, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn tells_what_is_on_the_board/*>serves_the_published_state*/() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Board::new());
        tokio::spawn(serve(listener, Arc::clone(&state), Duration::from_secs(60)));
        assert!(ask(address, "/live").await.starts_with("HTTP/1.1 200"));
        let unready = ask(address, "/ready").await;
        assert!(unready.starts_with("HTTP/1.1 503") && unready.ends_with("starting\n"));
        state.set_unready(None);
        assert!(ask(address, "/ready").await.starts_with("HTTP/1.1 200"));
        state.set_metrics("corelog_x 1\n".into());
        assert!(ask(address, "/metrics").await.ends_with("corelog_x 1\n"));
        // HEAD reports the length of the body, and sends no body.
        let head = send(address, "HEAD", "/metrics").await;
        let length = format!("content-length: {}\r\n", state.metrics().len());
        assert!(head.starts_with("HTTP/1.1 200") && head.contains(&length));
        assert!(head.ends_with("\r\n\r\n"));
        assert!(ask(address, "/else").await.starts_with("HTTP/1.1 404"));
        let posted = send(address, "POST", "/ready").await;
        assert!(posted.starts_with("HTTP/1.1 405") && posted.contains("allow: GET, HEAD\r\n"));
        // Some probes add a query string.
        assert!(ask(address, "/live?x=1").await.starts_with("HTTP/1.1 200"));
    }
}
