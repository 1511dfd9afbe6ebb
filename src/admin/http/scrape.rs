//! The listener of `metrics.listen`: it answers `/metrics`, and nothing else.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::board::Board;
use super::guard::Guard;

/// Answers for ever. A connection that goes without a response for `wait` is closed.
pub async fn serve_metrics(listener: TcpListener, board: Arc<Board>, wait: Duration) -> ! {
    let mut guard = Guard::new(listener, wait);
    loop {
        let stream = TokioIo::new(guard.accept().await);
        let board = Arc::clone(&board);
        tokio::spawn(async move {
            let service = service_fn(|asked| ready(Ok::<_, Infallible>(answer(&board, &asked))));
            let served = http1::Builder::new().serve_connection(stream, service);
            if let Err(error) = served.await {
                tracing::debug!(%error, "a connection to the metrics port ended");
            }
        });
    }
}

fn answer(board: &Board, asked: &Request<Incoming>) -> Response<Full<Bytes>> {
    let is_read = matches!(*asked.method(), Method::GET | Method::HEAD);
    let (status, text) = match asked.uri().path() {
        "/metrics" if is_read => (StatusCode::OK, board.metrics()),
        "/metrics" => (StatusCode::METHOD_NOT_ALLOWED, "ask with GET\n".into()),
        _ => (StatusCode::NOT_FOUND, "here is only /metrics\n".into()),
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    if status == StatusCode::METHOD_NOT_ALLOWED {
        let allowed = HeaderValue::from_static("GET, HEAD");
        response.headers_mut().insert(ALLOW, allowed);
    }
    response
}
