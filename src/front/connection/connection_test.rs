//! Tests of connections, with in-memory sockets and virtual time. Each request is a word that the
//! service echoes, and its first byte selects the behaviour.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use corelog_broker::RecordMemory;
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{Shared, oneshot};

use super::budget::ListenerBudget;
use super::listener::ClientListener;
use super::options::{
    DRAIN_TIMEOUT, ListenerOptions, REQUESTS_IN_FLIGHT_MAX, UNPOOLED_UNSENT_BYTES_MAX,
    UNSENT_BYTES_MAX,
};
use super::service::{
    Reply, RequestEffect, RequestFrame, RequestOrdering, RequestService, ResponseFrame, Started,
    Task,
};
use super::session::ClientSession;
use super::testing::{MemoryClient, TestRuntime};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The requests that the service has started, and those that wait for the test.
#[derive(Default)]
struct RequestLog {
    /// The names of all started requests, in order.
    started: Vec<String>,
    /// The names of the deferred requests that were submitted, in order.
    submitted: Vec<String>,
    /// The senders that let waiting requests complete, by request name.
    pending: BTreeMap<String, Sender<()>>,
}

/// A service that responds with the name of each request.
struct EchoService(Shared<RequestLog>, ClientSession);

impl EchoService {
    /// Records a request as started. The receiver resolves when the test completes the request.
    fn start_pending(&self, name: &str) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        self.0.with(|requests| {
            requests.started.push(name.to_owned());
            requests.pending.insert(name.to_owned(), sender);
        });
        receiver
    }
}

/// Builds the reply to a request. A name with `t` first is throttled, and one with `B` gets a large
/// response.
fn reply(name: &str, credit: Option<corelog_rt::Credit>) -> Reply {
    let throttle = if name.starts_with('t') { 5 * SECOND } else { Duration::ZERO };
    let parts = if name.starts_with('B') {
        vec![Bytes::from(vec![b'.'; UNSENT_BYTES_MAX as usize])]
    } else {
        vec![Bytes::from(format!("{name};"))]
    };

    Reply::Send(ResponseFrame { parts, credit, throttle })
}

/// The first byte of a request selects its behaviour:
///
/// - `p` runs concurrently, and waits for the test.
/// - `v` runs concurrently, but its start waits for the test, like a transaction's verification.
/// - `d` runs concurrently, and is deferred until the test completes it, like a lent check.
/// - `w` runs exclusively, and waits for the test.
/// - `C` is like `w`, and makes a fenced change.
/// - `U` makes an unfenced change at once.
/// - `R` gets a response from the pool, whose size follows.
/// - `0` runs concurrently, and has no response.
/// - `x` closes the connection.
/// - `B` gets a large response.
/// - Any other request is answered at once.
impl RequestService for EchoService {
    type Submitted = Task<Reply>;

    fn ordering(&self, frame: &[u8]) -> RequestOrdering {
        match frame.first() {
            Some(b'p' | b'v' | b'd' | b'0') => RequestOrdering::Concurrent,
            _ => RequestOrdering::Exclusive,
        }
    }

    fn effect(&self, frame: &[u8]) -> RequestEffect {
        match frame.first() {
            Some(b'C') => RequestEffect::Fenced,
            Some(b'U') => RequestEffect::Unfenced,
            _ => RequestEffect::None,
        }
    }

    async fn start(&self, frame: RequestFrame) -> Started<Task<Reply>> {
        self.start_task(frame).await
    }

    async fn finish(&self, reply: Task<Reply>) -> Reply {
        reply.await
    }
}

impl EchoService {
    fn start_task(&self, frame: RequestFrame) -> Task<Started<Task<Reply>>> {
        let name = String::from_utf8_lossy(&frame.bytes).trim_end().to_owned();
        if let Some(size) = name.strip_prefix('R') {
            let bytes: u64 = size.parse().unwrap();
            let session = self.1.clone();
            return Box::pin(async move {
                Started::Done(Reply::Send(ResponseFrame {
                    credit: Some(session.reserve(bytes).await),
                    parts: vec![Bytes::from(vec![b'.'; bytes as usize])],
                    throttle: Duration::ZERO,
                }))
            });
        }

        let Some(kind @ (b'p' | b'v' | b'd' | b'w' | b'C')) = name.bytes().next() else {
            self.0.with(|requests| requests.started.push(name.clone()));
            return Box::pin(async move {
                Started::Done(match name.as_bytes() {
                    [b'0', ..] => Reply::NoResponse,
                    [b'x', ..] => Reply::Close,
                    _ => reply(&name, None),
                })
            });
        };

        let completed = self.start_pending(&name);
        let requests = self.0.clone();
        let task = async move {
            completed.await;
            if kind == b'd' {
                requests.with(|requests| requests.submitted.push(name.clone()));
            }
            reply(&name, Some(frame.memory.credit))
        };

        Box::pin(async move {
            match kind {
                b'p' => Started::Submitted(Box::pin(task) as Task<Reply>),
                b'd' => Started::Deferred(Box::pin(async { Started::Done(task.await) })),
                _ => Started::Done(task.await),
            }
        })
    }
}

/// A listener with the echo service, on the test runtime.
pub(crate) struct EchoFixture {
    pub(crate) rt: TestRuntime,
    pub(crate) listener: ClientListener,
    requests: Shared<RequestLog>,
}

impl EchoFixture {
    pub(crate) fn new() -> Self {
        Self::with_options(ListenerOptions::default())
    }

    pub(crate) fn with_options(options: ListenerOptions) -> Self {
        let rt = TestRuntime::new();
        let requests = Shared::new(RequestLog::default());
        let services = {
            let requests = requests.clone();
            move |session, _: &_| EchoService(requests.clone(), session)
        };

        let address = "127.0.0.1:0".parse().unwrap();
        let budget = ListenerBudget::new(&options);
        let framing = crate::kafka::FRAMING;
        let listener =
            ClientListener::listen(rt.handle(), address, options, budget, framing, services);
        let listener = futures_lite::future::block_on(listener).unwrap();

        Self { rt, listener, requests }
    }

    /// Lets a waiting request complete, and runs all tasks.
    pub(crate) fn complete(&self, name: &str) {
        let sender = self.requests.with(|requests| requests.pending.remove(name));
        sender.expect("this request has started").send(()).unwrap();
        self.rt.run_until_idle();
    }

    /// Returns the names of the requests that have started, in order.
    pub(crate) fn started(&self) -> Vec<String> {
        self.requests.with(|requests| requests.started.clone())
    }
}

/// Encodes a request, padded with spaces to the minimum length.
pub(crate) fn frame(name: &str) -> Vec<u8> {
    let body = format!("{name:<8}");
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend_from_slice(body.as_bytes());
    frame
}

/// Sends requests with these names in one write.
pub(crate) fn send(client: &MemoryClient, names: &[&str]) {
    let frames: Vec<Vec<u8>> = names.iter().map(|name| frame(name)).collect();
    client.send(&frames.concat());
}

#[track_caller]
fn assert_received(client: &MemoryClient, expected: &str) {
    assert_eq!(String::from_utf8(client.received()).unwrap(), expected);
}

#[test]
fn produces_overlap_and_answers_keep_their_order() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    send(&client, &["p1", "p2", "p3"]);
    assert_eq!(setup.started(), ["p1", "p2", "p3"]);

    setup.complete("p3");
    setup.complete("p2");
    assert_received(&client, "");

    setup.complete("p1");
    assert_received(&client, "p1;p2;p3;");
}

#[test]
fn what_is_finished_together_leaves_by_one_send() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();
    send(&client, &["p1", "p2", "p3", "p4"]);

    setup.complete("p3");
    setup.complete("p2");
    assert_eq!(client.send_count(), 0);

    setup.complete("p1");
    assert_eq!(client.send_count(), 1);

    setup.complete("p4");
    assert_eq!(client.send_count(), 2);
    assert_received(&client, "p1;p2;p3;p4;");
}

#[test]
fn another_request_starts_once_the_earlier_have_finished() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    send(&client, &["p1", "a", "p2", "w", "p3"]);
    assert_eq!(setup.started(), ["p1"]);

    setup.complete("p1");
    assert_eq!(setup.started(), ["p1", "a", "p2"]);

    setup.complete("p2");
    assert_eq!(setup.started(), ["p1", "a", "p2", "w"]);

    setup.complete("w");
    assert_eq!(setup.started(), ["p1", "a", "p2", "w", "p3"]);
    assert_received(&client, "p1;a;p2;w;");
}

#[test]
fn a_long_poll_holds_up_no_other_connection() {
    let setup = EchoFixture::new();
    let first = setup.rt.dial();
    let second = setup.rt.dial();
    send(&first, &["w"]);
    send(&second, &["a"]);
    assert_received(&second, "a;");
    assert_received(&first, "");
}

/// Otherwise each request would be started and then dropped, and the work that it triggered would
/// continue.
#[test]
fn what_a_gone_peer_left_behind_is_not_started() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();
    send(&client, &["w1", "w2", "w3", "a"]);
    client.close();
    assert_eq!(setup.started(), ["w1"]);
    assert_eq!(setup.listener.counters().connections_open, 0);
}

#[test]
fn silence_keeps_its_place_and_sends_nothing() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();
    send(&client, &["p1", "01", "a"]);
    setup.complete("p1");
    assert_received(&client, "p1;a;");
}

#[test]
fn a_close_follows_the_earlier_answers_and_drops_the_later() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    send(&client, &["p1", "x", "a"]);
    assert!(!client.is_closed());

    setup.complete("p1");
    assert_received(&client, "p1;");
    assert!(client.is_closed());
    assert_eq!(setup.started(), ["p1", "x"]);
    assert_eq!(setup.listener.counters().connections_open, 0);
}

#[test]
fn a_frame_arrives_a_byte_at_a_time_or_many_at_once() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    for byte in frame("a-longer-name") {
        client.send(&[byte]);
    }
    assert_received(&client, "a-longer-name;");

    let large = "l".repeat(100_000);
    send(&client, &["b", &large, "c"]);
    assert_received(&client, &format!("b;{large};c;"));
}

#[test]
fn an_impossible_length_closes() {
    for length in [-1i32, 0, 7, 1001, i32::MAX, i32::MIN] {
        let options = ListenerOptions {
            request_bytes_max: 1000,
            memory_bytes: 4000,
            ..ListenerOptions::default()
        };
        let setup = EchoFixture::with_options(options);
        let client = setup.rt.dial();

        client.send(&length.to_be_bytes());
        assert!(client.is_closed(), "{length}");
        assert_eq!(setup.listener.free_frame_bytes(), 3000);
    }
}

#[test]
fn a_large_frame_waits_for_memory_and_gives_it_back() {
    let options = ListenerOptions {
        request_bytes_max: 60_000,
        memory_bytes: 133_336,
        ..ListenerOptions::default()
    };
    let setup = EchoFixture::with_options(options);
    let first = setup.rt.dial();
    let second = setup.rt.dial();

    let name = format!("w{}", "1".repeat(59_999));
    send(&first, &[&name]);
    assert_eq!(setup.listener.free_frame_bytes(), 100_002 - 60_000);

    let large = "a".repeat(50_000);
    send(&second, &[&large]);
    assert_eq!(setup.started(), std::slice::from_ref(&name));

    // A small frame needs nothing from the pool.
    let third = setup.rt.dial();
    send(&third, &["b"]);
    assert_received(&third, "b;");

    setup.complete(&name);
    assert_received(&second, &format!("{large};"));
    assert_eq!(setup.listener.free_frame_bytes(), 100_002);
}

/// Otherwise a large request behind a long poll would hold shared memory for minutes.
#[test]
fn a_large_frame_takes_memory_when_nothing_stands_before_it() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    let large = format!("a{}", "1".repeat(99_999));
    send(&client, &["w", "b", &large]);
    assert_eq!(setup.listener.free_frame_bytes(), 192 << 20);

    setup.complete("w");
    assert_received(&client, &format!("w;b;{large};"));

    // Concurrent requests don't delay the frame, because they have already started.
    let large = format!("p{}", "1".repeat(99_999));
    send(&client, &["p1", &large]);
    assert_eq!(setup.listener.free_frame_bytes(), (192 << 20) - 100_000);
    assert_eq!(setup.started()[3..], ["p1".into(), large]);
}

#[test]
fn at_the_cap_of_requests_reading_stops() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    let names: Vec<String> = (0..=REQUESTS_IN_FLIGHT_MAX).map(|n| format!("p{n}")).collect();
    for name in &names {
        send(&client, &[name]);
    }
    assert_eq!(setup.started().len(), REQUESTS_IN_FLIGHT_MAX);
    assert_eq!(client.unread_bytes(), 12);

    setup.complete("p0");
    assert_eq!(client.unread_bytes(), 0);
    assert_eq!(setup.started().len(), REQUESTS_IN_FLIGHT_MAX + 1);
}

#[test]
fn at_the_cap_of_finished_bytes_nothing_starts() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    client.set_receive_window(Some(0));
    send(&client, &["B1", "a", "b"]);
    assert_eq!(setup.started(), ["B1"]);

    client.set_receive_window(None);
    assert_eq!(setup.started(), ["B1", "a", "b"]);
    assert_eq!(client.received().len(), UNSENT_BYTES_MAX as usize + 4);
}

/// Responses outside the pools are small, but a client may request many and read none.
#[test]
fn at_the_cap_of_own_bytes_nothing_starts() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    client.set_receive_window(Some(0));
    let half = "a".repeat(UNPOOLED_UNSENT_BYTES_MAX as usize / 2);
    send(&client, &[&half, &half, "b"]);
    assert_eq!(setup.started(), [half.clone(), half.clone()]);

    client.set_receive_window(None);
    assert_eq!(setup.started(), [half.clone(), half, "b".into()]);
}

#[test]
fn a_throttled_connection_is_answered_at_once_and_then_not_read() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    send(&client, &["t1"]);
    assert_received(&client, "t1;");

    send(&client, &["a"]);
    setup.rt.advance(4 * SECOND);
    assert_received(&client, "");

    setup.rt.advance(2 * SECOND);
    assert_received(&client, "a;");
}

#[test]
fn a_disconnect_cancels_what_waits_but_not_what_was_sent() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();

    send(&client, &["w", "p1", "a"]);
    assert_eq!(setup.started(), ["w"]);

    client.close();
    assert_eq!(setup.started(), ["w", "p1"]);
    assert_eq!(setup.listener.counters().connections_open, 0);
    let sender = setup.requests.with(|requests| requests.pending.remove("w")).unwrap();
    assert!(sender.send(()).is_err(), "nobody waits any more");
}

#[test]
fn connections_above_the_cap_are_closed() {
    let options = ListenerOptions { connections_max: 1, ..ListenerOptions::default() };
    let setup = EchoFixture::with_options(options);

    let first = setup.rt.dial();
    assert!(setup.rt.dial().is_closed());
    assert!(!first.is_closed());

    first.close();
    assert!(!setup.rt.dial().is_closed());
    assert_eq!(setup.listener.counters().connections_refused, 1);
}

#[test]
fn accept_backs_off_and_goes_on() {
    let setup = EchoFixture::new();
    setup.rt.run_until_idle();
    // Error 24 is EMFILE: the process has no file descriptor left.
    setup.rt.queue_accept(Err(io::Error::from_raw_os_error(24)));

    let client = setup.rt.dial();
    send(&client, &["a"]);
    assert_received(&client, "");

    setup.rt.advance(SECOND);
    assert_received(&client, "a;");
}

#[test]
fn a_drain_gives_up_requests_that_do_not_start() {
    let setup = EchoFixture::new();
    let staying = setup.rt.dial();
    let leaving = setup.rt.dial();
    send(&staying, &["v1", "v2", "p3"]);
    send(&leaving, &["v4", "p5"]);
    leaving.close();

    let listener = setup.listener.clone();
    setup.rt.handle().spawn(async move { listener.drain().await });
    setup.rt.advance(DRAIN_TIMEOUT - SECOND);
    setup.complete("v1");
    assert_eq!(setup.listener.counters().connections_open, 2);

    setup.rt.advance(SECOND);
    assert_eq!(setup.listener.counters().connections_open, 0);
    assert_received(&staying, "v1;");
    assert_eq!(setup.started(), ["v1", "v4", "v2"]);
}

#[test]
fn a_drain_answers_what_was_started_and_closes() {
    let setup = EchoFixture::new();
    let busy = setup.rt.dial();
    let waiting = setup.rt.dial();
    let idle = setup.rt.dial();
    send(&busy, &["p1"]);
    send(&waiting, &["p2", "w", "p3"]);
    setup.complete("p2");

    let drained = Shared::new(false);
    let listener = setup.listener.clone();
    let done = drained.clone();
    setup.rt.handle().spawn(async move {
        listener.drain().await;
        done.with(|done| *done = true);
    });
    setup.rt.run_until_idle();

    assert!(idle.is_closed() && waiting.is_closed() && !busy.is_closed());
    assert_received(&waiting, "p2;");
    assert!(!drained.with(|done| *done));

    send(&busy, &["p4"]);
    setup.complete("p1");
    assert_received(&busy, "p1;");
    assert!(busy.is_closed() && drained.with(|done| *done));
    assert_eq!(setup.started(), ["p1", "p2", "w"]);
}

#[test]
fn deferred_requests_start_together_and_are_submitted_in_order() {
    let setup = EchoFixture::new();
    let submitted = || setup.requests.with(|requests| requests.submitted.clone());
    let client = setup.rt.dial();
    send(&client, &["d1", "d2", "d3", "m"]);
    assert_eq!(setup.started(), ["d1", "d2", "d3"]);

    setup.complete("d2");
    assert!(submitted().is_empty());
    setup.complete("d1");
    assert_eq!(submitted(), ["d1", "d2"]);
    assert_received(&client, "d1;d2;");

    setup.complete("d3");
    assert_received(&client, "d3;m;");
}

#[test]
fn a_drain_waits_for_deferred_requests_until_its_timeout() {
    let setup = EchoFixture::new();
    let staying = setup.rt.dial();
    let leaving = setup.rt.dial();
    send(&staying, &["d1", "d2", "d3"]);
    send(&leaving, &["d4"]);
    leaving.close();
    let listener = setup.listener.clone();
    setup.rt.handle().spawn(async move { listener.drain().await });

    setup.rt.advance(DRAIN_TIMEOUT - SECOND);
    assert_eq!(setup.listener.counters().connections_open, 2);
    for name in ["d4", "d3", "d1"] {
        setup.complete(name);
    }
    setup.rt.advance(SECOND);

    assert_eq!(setup.listener.counters().connections_open, 0);
    assert_received(&staying, "d1;");
    let submitted = setup.requests.with(|requests| requests.submitted.clone());
    assert_eq!(submitted, ["d4", "d1"]);
}
