//! Serves the requests of one HTTP connection within bounded memory, for all HTTP listeners.
//!
//! A connection holds at most one request's head and one response. A response that is not small
//! takes a share of its listener's [`ResponseBudget`] until it is sent.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::guard::GuardedStream;

/// The longest head of a request. A token may have 16 KiB.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The size up to which a body needs no share of a budget. So probes are never refused.
pub const SMALL_BODY_BYTES: usize = 16 << 10;
/// How long a response may wait for its client, once another response needs its memory.
const CONTENDED_WAIT_MAX: Duration = Duration::from_secs(4);

/// A response whose body is in memory.
pub type HttpResponse = Response<Full<Bytes>>;

/// The memory for the responses of one listener that wait for their clients.
pub struct ResponseBudget {
    bytes_max: usize,
    /// Builds the small, retriable response that replaces one that doesn't fit.
    refusal: fn(&'static str) -> HttpResponse,
    /// The shares that were granted, oldest first. A share ends when its body is dropped.
    shares: Mutex<VecDeque<Weak<ResponseShare>>>,
}

/// A response's body that counts against a [`ResponseBudget`] for as long as it exists.
struct ResponseShare {
    body: Box<[u8]>,
    granted_at: Instant,
    /// Closes the response's connection, which frees the body.
    close_connection: Arc<Notify>,
}

/// The owner of a [`ResponseShare`] inside [`Bytes`].
struct BudgetedBody(Arc<ResponseShare>);

/// Passes each request of `stream` to `respond`, until the connection ends.
pub async fn serve_connection<F: Future<Output = HttpResponse>>(
    stream: GuardedStream<impl AsyncRead + AsyncWrite + Unpin>,
    budget: &ResponseBudget,
    respond: impl Fn(Request<Incoming>) -> F,
) {
    let close_connection = &Arc::new(Notify::new());
    let service = service_fn(|request| {
        let response = respond(request);
        async move { Ok::<_, Infallible>(budget.admit(response.await, close_connection).await) }
    });

    // Without vectored writes, hyper copies each body into a buffer that never shrinks. The body's
    // share would then end before the client has read it.
    let served = http1::Builder::new()
        .writev(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let closed = async {
        close_connection.notified().await;
        Ok(())
    };

    if let Err(error) = or(closed, served).await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

impl ResponseBudget {
    pub fn new(bytes_max: usize, refusal: fn(&'static str) -> HttpResponse) -> Self {
        Self { bytes_max, refusal, shares: Mutex::default() }
    }

    /// Returns `response` with a share of the budget, or the refusal if there is no room. It never
    /// waits, because the body would take memory meanwhile.
    async fn admit(&self, response: HttpResponse, close_connection: &Arc<Notify>) -> HttpResponse {
        let (head, body) = response.into_parts();
        let Ok(body) = body.collect().await;

        match self.try_grant(body.to_bytes(), close_connection, Instant::now()) {
            Some(body) => Response::from_parts(head, Full::new(body)),
            None => (self.refusal)("too many large responses wait for their clients"),
        }
    }

    /// Returns `body` with its share, or `None` if there is no room. To make room, it closes the
    /// connections whose responses have waited for [`CONTENDED_WAIT_MAX`], oldest first. A body
    /// that exceeds the whole budget is granted while there is no other.
    fn try_grant(
        &self,
        body: Bytes,
        close_connection: &Arc<Notify>,
        now: Instant,
    ) -> Option<Bytes> {
        if body.len() <= SMALL_BODY_BYTES {
            return Some(body);
        }

        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.retain(|share| share.strong_count() > 0);
        let mut used_bytes: usize =
            shares.iter().filter_map(Weak::upgrade).map(|share| share.body.len()).sum();

        while used_bytes + body.len() > self.bytes_max
            && let Some(oldest) = shares.front().and_then(Weak::upgrade)
        {
            if now - oldest.granted_at < CONTENDED_WAIT_MAX {
                return None;
            }
            oldest.close_connection.notify_one();
            used_bytes -= oldest.body.len();
            shares.pop_front();
        }

        // The copy drops the spare capacity of a text that has grown by doubling.
        let share = Arc::new(ResponseShare {
            body: body[..].into(),
            granted_at: now,
            close_connection: Arc::clone(close_connection),
        });
        shares.push_back(Arc::downgrade(&share));
        Some(Bytes::from_owner(BudgetedBody(share)))
    }
}

impl AsRef<[u8]> for BudgetedBody {
    fn as_ref(&self) -> &[u8] {
        &self.0.body
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures_lite::future::poll_once;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::super::{HttpState, listen, serve, serve_metrics};
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_response_that_has_waited_long_makes_room_for_a_new_one() {
        let budget = ResponseBudget::new(2 * MIB, |_| HttpResponse::default());
        let connections = [(); 3].map(|()| Arc::new(Notify::new()));
        let grant = |index: usize, bytes, now| {
            budget.try_grant(vec![0; bytes].into(), &connections[index], now)
        };
        let is_closed =
            async |index: usize| poll_once(connections[index].notified()).await.is_some();
        let start = Instant::now();

        let waiting = [grant(0, MIB, start).unwrap(), grant(1, MIB, start).unwrap()];
        assert!(grant(2, MIB, start).is_none());
        assert!(grant(2, SMALL_BODY_BYTES, start).is_some());
        assert!(!is_closed(0).await);

        assert!(grant(2, MIB, start + CONTENDED_WAIT_MAX).is_some());
        assert!(is_closed(0).await && !is_closed(1).await);

        drop(waiting);
        assert!(grant(2, 3 * MIB, start).is_some(), "a response alone may exceed the budget");
    }

    /// Sends a request, and returns its connection with the status. The body stays unread.
    async fn request(address: SocketAddr, path: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        (stream, String::from_utf8_lossy(&start[9..]).into_owned())
    }

    #[tokio::test]
    async fn stalled_scrapes_take_no_more_than_the_budget_of_each_port() {
        let state = Arc::new(HttpState::new());
        state.set_core_metrics("#".repeat(7 * MIB));
        let any_port = "127.0.0.1:0".parse().unwrap();
        let [status, metrics] = [listen(any_port).unwrap(), listen(any_port).unwrap()];
        let addresses = [&status, &metrics].map(|listener| listener.local_addr().unwrap());
        tokio::spawn(serve(status, Arc::clone(&state), Duration::from_secs(600)));
        tokio::spawn(serve_metrics(metrics, state, Duration::from_secs(600)));

        for address in addresses {
            let mut stalled = Vec::new();
            for _ in 0..3 {
                stalled.push(request(address, "/metrics").await);
            }

            let statuses = Vec::from_iter(stalled.iter().map(|(_, status)| status.as_str()));
            assert_eq!(statuses, ["200", "200", "503"]);
            assert_eq!(request(addresses[0], "/live").await.1, "200");
        }
    }
}
