//! Listens and answers.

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

/// Listens; [`serve`] answers.
///
/// # Errors
/// What listening says.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// Answers for ever: `/live` is 200 while this thread runs, `/ready` 200 while the broker serves
/// and 503 with the reason otherwise, `/metrics` the figures, `/` the status page.
/// A connection that goes without a
/// response for `wait` is closed.
pub async fn serve(port: impl Into<Port>, board: Arc<Board>, wait: Duration) -> ! {
    let Port {
        listener,
        tls,
        takes_anonymous,
    } = port.into();
    let mut guard = Guard::new(listener, wait);
    loop {
        let guarded = guard.accept().await;
        let board = Arc::clone(&board);
        let tls = tls.clone();
        tokio::spawn(async move {
            let Ok((stream, peer)) = guarded.open(|stream| open(stream, tls, wait)).await else {
                return;
            };
            let board = &board;
            let peer = &peer;
            let service = service_fn(|mut asked: Request<Incoming>| async move {
                if let Some(why) = peer.refusal(asked.uri().path()) {
                    return Ok(forbidden(why));
                }
                if let Some(logins) = board.logins()
                    && let Err(refusal) = log_in(&logins, peer, &mut asked).await
                {
                    return if takes_anonymous && !asked.headers().contains_key(AUTHORIZATION) {
                        route_anonymous(board, asked, peer).await
                    } else {
                        Ok(refused(refusal))
                    };
                }
                if let Err(refusal) = check_scrape(board, &asked, peer).await {
                    return Ok(refused_scrape(&refusal));
                }
                route(board, asked, peer).await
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

/// What the ACLs refuse is answered with a request to log in, or else a browser would never ask for a password.
async fn route_anonymous(
    board: &Board,
    mut asked: Request<Incoming>,
    peer: &Peer,
) -> Result<Response<Full<Bytes>>, Infallible> {
    match board.desk().expects_anonymous().await {
        Ok(true) => {}
        Ok(false) => return Ok(refused(HttpRefusal::Unauthorized)),
        Err(_) => return Ok(refused(HttpRefusal::Unavailable)),
    }
    // The page gets no principal, so that it keeps its rules for visitors without a login.
    if asked.uri().path() == "/metrics" {
        asked.extensions_mut().insert(Principal::anonymous());
    }
    let response = match check_scrape(board, &asked, peer).await {
        Ok(()) => route(board, asked, peer).await?,
        Err(refusal) => refused_scrape(&refusal),
    };
    Ok(match response.status() {
        StatusCode::FORBIDDEN => refused(HttpRefusal::Unauthorized),
        _ => response,
    })
}

/// A scraper that has logged in, or has needed a certificate to come from elsewhere, is judged by its ACLs.
async fn check_scrape(
    board: &Board,
    asked: &Request<Incoming>,
    peer: &Peer,
) -> Result<(), Refusal> {
    let certified = peer
        .principal
        .as_ref()
        .filter(|_| peer.origin(asked.headers()) != Origin::Loopback);
    let principal = asked.extensions().get::<Principal>().or(certified);
    let Some(principal) = principal.filter(|_| asked.uri().path() == "/metrics") else {
        return Ok(());
    };
    let viewer = Viewer {
        principal: principal.clone(),
        address: peer.address,
        is_node: false,
    };
    board.desk().check_scrape(&viewer).await
}

fn refused_scrape(refusal: &Refusal) -> Response<Full<Bytes>> {
    let mut response = forbidden("");
    *response.body_mut() = Full::from(format!("{}\n", refusal.why()));
    if matches!(refusal, Refusal::Unavailable(_)) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

async fn route(
    board: &Board,
    asked: Request<Incoming>,
    peer: &Peer,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let method = asked.method();
    let uri = asked.uri();
    let visit = Visit {
        uri,
        origin: peer.origin(asked.headers()),
        peer: peer.address,
        principal: asked.extensions().get().or(peer.principal.as_ref()),
    };
    let page = match *method {
        Method::GET | Method::HEAD => page::answer(board, &visit).await,
        _ => None,
    };
    Ok(page.unwrap_or_else(|| answer(board, method, uri.path())))
}

fn answer(board: &Board, method: &Method, path: &str) -> Response<Full<Bytes>> {
    const TEXT: &str = "text/plain; charset=utf-8";
    const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
    let (status, kind, text) = match path {
        _ if !matches!(*method, Method::GET | Method::HEAD) => (
            StatusCode::METHOD_NOT_ALLOWED,
            TEXT,
            "ask with GET\n".into(),
        ),
        "/live" => (StatusCode::OK, TEXT, "live\n".into()),
        "/ready" => match board.unready() {
            None => (StatusCode::OK, TEXT, "ready\n".into()),
            Some(why) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{why}\n")),
        },
        "/metrics" => (StatusCode::OK, METRICS, board.metrics()),
        _ => {
            let known = "here are / (the status page), /live, /ready and /metrics\n";
            (StatusCode::NOT_FOUND, TEXT, known.into())
        }
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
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

    async fn ask(address: SocketAddr, path: &str) -> String {
        send(address, "GET", path).await
    }

    async fn send(address: SocketAddr, method: &str, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn tells_what_is_on_the_board() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let board = Arc::new(Board::new());
        tokio::spawn(serve(listener, Arc::clone(&board), Duration::from_secs(60)));
        assert!(ask(address, "/live").await.starts_with("HTTP/1.1 200"));
        let unready = ask(address, "/ready").await;
        assert!(unready.starts_with("HTTP/1.1 503") && unready.ends_with("starting\n"));
        board.set_unready(None);
        assert!(ask(address, "/ready").await.starts_with("HTTP/1.1 200"));
        board.set_metrics("corelog_x 1\n".into());
        assert!(ask(address, "/metrics").await.ends_with("corelog_x 1\n"));
        // A body's length is told, and no body comes.
        let head = send(address, "HEAD", "/metrics").await;
        let length = format!("content-length: {}\r\n", board.metrics().len());
        assert!(head.starts_with("HTTP/1.1 200") && head.contains(&length));
        assert!(head.ends_with("\r\n\r\n"));
        assert!(ask(address, "/else").await.starts_with("HTTP/1.1 404"));
        let posted = send(address, "POST", "/ready").await;
        assert!(posted.starts_with("HTTP/1.1 405") && posted.contains("allow: GET, HEAD\r\n"));
        // With a query, as some probes ask.
        assert!(ask(address, "/live?x=1").await.starts_with("HTTP/1.1 200"));
    }
}
