//! The conformance suite: the behaviour that every runtime must have, as test cases over a
//! [`Harness`].
//!
//! Each runtime provides a harness and one line, `conformance_tests!(MyHarness::new())`, which
//! generates a test per case. The simulator includes this directory, and passes the same cases.
//!
//! The timeouts are generous. They turn a lost wake-up into a failure, and measure nothing.

mod cancel;
mod cross;
mod files;
mod real;
mod sockets;
mod tasks;

use std::any::Any;
use std::future::Future;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::FutureExt;

use corelog_rt::{Runtime, Stream, TcpStream, oneshot, timeout};

pub(crate) use cancel::*;
pub(crate) use cross::*;
pub(crate) use files::*;
pub(crate) use real::*;
pub(crate) use sockets::*;
pub(crate) use tasks::*;

/// Starts a runtime under test for the cases of the suite.
pub(crate) trait Harness {
    /// Runs `main` on each of `cores` cores until every one has ended and has shut down. A panic
    /// in `main` is a panic of this call.
    fn run<F, Fut>(&self, cores: u16, main: F)
    where
        F: Fn(Runtime) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + 'static;

    /// Returns a directory that only this harness uses. A case creates it if it doesn't exist.
    fn dir(&self) -> PathBuf;

    /// Uses up all file descriptors until the result is dropped, so that connect, listen and accept
    /// fail.
    fn exhaust_descriptors(rt: &Runtime) -> Box<dyn Any>;
}

/// Generates a test for every case that needs only a harness. The expression is evaluated once per
/// test.
macro_rules! conformance_tests {
    ($harness:expr) => {
        $crate::conformance::conformance_tests! { $harness;
            what_is_computed_comes_back_and_others_run_meanwhile
            spawning_polls_nothing
            yielding_lets_every_other_task_run
            sleeps_end_in_order_and_never_early
            a_deadline_is_reached_on_both_clocks
            dropped_sleeps_leave_nothing
            a_busy_core_starves_neither_timers_nor_sockets_nor_files
            shutdown_drops_every_task
            shutdown_outlives_destructors_that_spawn_and_wake
            shutdown_ends_operations_in_flight
            a_timeout_drops_what_it_waited_for
            a_reusable_timer_keeps_each_deadline
            files_keep_what_is_written
            reads_end_at_the_end_of_the_file
            files_change_their_length
            opening_keeps_its_promises
            names_come_and_go
            an_open_file_outlives_its_name
            small_files_are_replaced
            many_file_operations_at_once
            bytes_come_back_in_order
            a_receive_appends
            a_peer_that_closes_ends_the_stream
            close_ends_what_is_pending
            a_slow_reader_gets_every_part
            acknowledged_bytes_follow_what_the_peer_has_received
            a_close_is_seen_behind_unread_bytes
            a_refused_connection_is_an_error
            many_connections_at_once
            cores_share_a_port
            a_dropped_receive_harms_nobody
            a_dropped_send_gives_its_parts_back
            a_dropped_accept_loses_no_connection
            a_dropped_listener_frees_its_port
            dropped_file_operations_harm_nobody
            a_narrow_mesh_keeps_order_and_loses_nothing
            cores_wake_each_other
            a_connection_continues_on_another_core
            an_unused_export_leaves_the_connection_as_it_was
            the_last_handle_of_a_connection_closes_it
            messages_to_a_core_that_is_gone_are_dropped
        }
    };
    ($harness:expr; $($case:ident)*) => {
        $(
            #[test]
            fn $case() {
                $crate::conformance::$case(&$harness);
            }
        )*
    };
}
pub(crate) use conformance_tests;

/// The limit on each wait of a case. It is far more than any takes on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Awaits a future that must complete, and panics if it times out.
async fn with_timeout<F: Future>(rt: &Runtime, future: F) -> F::Output {
    match timeout(rt, WAIT_TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("did not happen within {WAIT_TIMEOUT:?}"),
    }
}

/// Waits until a condition holds.
async fn wait_until(rt: &Runtime, condition: impl Fn() -> bool) {
    with_timeout(rt, async {
        while !condition() {
            rt.sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Spawns a task, and returns a future of its result. A panic of the task resumes in that future.
fn spawn_joinable<T: 'static>(
    rt: &Runtime,
    task: impl Future<Output = T> + 'static,
) -> impl Future<Output = T> + 'static {
    let (tx, rx) = oneshot();
    rt.spawn(async move {
        let outcome = AssertUnwindSafe(task).catch_unwind().await;
        // The case may have ended for another reason.
        let _ = tx.send(outcome);
    });

    async move {
        match rx.await {
            Some(Ok(output)) => output,
            Some(Err(panic)) => resume_unwind(panic),
            None => panic!("the task was dropped"),
        }
    }
}

/// A counter that tasks and threads share.
#[derive(Clone)]
struct SharedCounter(Arc<AtomicUsize>);

/// Increments a shared counter when it is dropped.
struct CountOnDrop(SharedCounter);

impl SharedCounter {
    fn new() -> Self {
        Self(Arc::new(AtomicUsize::new(0)))
    }

    /// Returns a value that increments this counter when it is dropped.
    fn guard(&self) -> CountOnDrop {
        CountOnDrop(self.clone())
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    fn increment(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Drop for CountOnDrop {
    fn drop(&mut self) {
        self.0.increment();
    }
}

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Returns the client's and the server's end of a new loopback connection.
async fn connected_pair(rt: &Runtime) -> (TcpStream, TcpStream) {
    let listener = rt.listen(loopback()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let connecting = spawn_joinable(rt, rt.connect(address));
    let accepted = with_timeout(rt, listener.accept()).await.unwrap();
    (with_timeout(rt, connecting).await.unwrap(), accepted)
}

/// Receives until at least `count` bytes have arrived.
async fn receive<S: Stream>(stream: &S, count: usize) -> BytesMut {
    let mut buf = BytesMut::with_capacity(count.max(1));
    while buf.len() < count {
        buf.reserve(1);
        let (result, returned) = stream.recv(buf).await;
        buf = returned;
        assert_ne!(result.unwrap(), 0, "the peer has closed early");
    }
    buf
}

/// Returns `count` pseudo-random bytes that depend only on `seed`.
fn seeded_bytes(seed: u64, count: usize) -> Bytes {
    let mut bytes = vec![0; count];
    corelog_base::Random::new(seed).fill(&mut bytes);
    Bytes::from(bytes)
}
