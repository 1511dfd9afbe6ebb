//! A runtime for tests of connections, with virtual time, in-memory sockets and no files. Time
//! advances only when no task can run, so a test of a ten-minute timeout is instant and repeatable.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, Monotonic, TimestampMs};
use corelog_rt::backend::{Boxed, FileBackend, ListenerBackend, RuntimeBackend};
use corelog_rt::{
    AlignedBuf, DirEntry, FileSystemSpace, Notify, OpenMode, Runtime, Shared, Stream,
};

/// The tasks, timers and incoming connections of the test runtime.
#[derive(Default)]
struct TestRuntimeState {
    /// The tasks by index. An entry is `None` while its task is polled, and after it has finished.
    tasks: Vec<Option<Boxed<()>>>,
    /// The wakers of sleeping tasks, each with its due time.
    timers: Vec<(Monotonic, Waker)>,
    /// The results that the listener's next calls of `accept` return.
    accepts: VecDeque<io::Result<MemoryStream>>,
}

/// A single-threaded runtime that the test drives. Clones share it.
#[derive(Clone)]
pub(crate) struct TestRuntime {
    state: Shared<TestRuntimeState>,
    /// The indexes of the tasks that are ready to be polled.
    woken: Arc<Mutex<VecDeque<usize>>>,
    now: Rc<Cell<Monotonic>>,
    /// The time at the last reading of the clock, or at the last expiry of a timer.
    turn_time: Rc<Cell<Monotonic>>,
    /// Notified when there is a new result for `accept`.
    accepted: Notify,
}

/// Queues one task for polling, at most once.
struct TaskWaker {
    task: usize,
    queued: AtomicBool,
    woken: Arc<Mutex<VecDeque<usize>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.woken.lock().unwrap().push_back(self.task);
        }
    }
}

impl TestRuntime {
    pub(crate) fn new() -> Self {
        Self {
            state: Shared::new(TestRuntimeState::default()),
            woken: Arc::default(),
            now: Rc::new(Cell::new(Monotonic(1))),
            turn_time: Rc::new(Cell::new(Monotonic(1))),
            accepted: Notify::new(),
        }
    }

    /// Returns this runtime as the [`Runtime`] that the code under test takes.
    pub(crate) fn handle(&self) -> Runtime {
        Runtime::new(self.clone())
    }

    /// Runs tasks until none can continue without time passing.
    pub(crate) fn run_until_idle(&self) {
        loop {
            let Some(task) = self.woken.lock().unwrap().pop_front() else {
                return;
            };
            let Some(mut future) = self.state.with(|state| state.tasks[task].take()) else {
                continue;
            };

            let waker = Waker::from(Arc::new(TaskWaker {
                task,
                queued: AtomicBool::new(false),
                woken: Arc::clone(&self.woken),
            }));
            if future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                self.state.with(|state| state.tasks[task] = Some(future));
            }
        }
    }

    /// Advances the virtual time, and runs the timers and tasks that become due.
    pub(crate) fn advance(&self, duration: Duration) {
        let end = self.now.get() + duration;
        loop {
            self.run_until_idle();
            let first = self.state.with(|w| w.timers.iter().map(|t| t.0).min());
            let Some(due) = first.filter(|due| *due <= end) else {
                break;
            };

            self.now.set(self.now.get().max(due));
            self.turn_time.set(self.now.get());
            let fired: Vec<Waker> = self.state.with(|state| {
                let (fired, rest): (Vec<_>, Vec<_>) =
                    std::mem::take(&mut state.timers).into_iter().partition(|t| t.0 <= due);
                state.timers = rest;
                fired.into_iter().map(|t| t.1).collect()
            });
            fired.into_iter().for_each(Waker::wake);
        }

        self.now.set(end);
        self.turn_time.set(end);
    }

    /// Lets time pass within a turn, as a long step does. The turn time stays behind.
    pub(crate) fn spend(&self, duration: Duration) {
        self.now.set(self.now.get() + duration);
    }

    /// Connects to the listener, and returns the client's end.
    pub(crate) fn dial(&self) -> MemoryClient {
        self.dial_from(0)
    }

    /// Connects to the listener from the address `127.0.<host>.1`.
    pub(crate) fn dial_from(&self, host: u8) -> MemoryClient {
        let pipe = Shared::new(MemoryPipe { host, ..MemoryPipe::default() });
        self.queue_accept(Ok(MemoryStream(pipe.clone())));
        MemoryClient { pipe, rt: self.clone() }
    }

    /// Queues the result of the listener's next `accept`, and runs all tasks.
    pub(crate) fn queue_accept(&self, accepted: io::Result<MemoryStream>) {
        self.state.with(|state| state.accepts.push_back(accepted));
        self.accepted.notify();
        self.run_until_idle();
    }
}

/// The state of an in-memory socket, which both ends share.
#[derive(Default)]
struct MemoryPipe {
    /// The third byte of the client's IP address.
    host: u8,
    to_server: BytesMut,
    client_closed: bool,
    server_closed: bool,
    to_client: Vec<u8>,
    /// The number of bytes that the client has accepted so far.
    delivered_bytes: u64,
    /// The number of writes by the server.
    send_count: usize,
    /// How many more bytes the client accepts, or `None` for no limit.
    receive_window: Option<usize>,
    wakers: Vec<Waker>,
}

impl MemoryPipe {
    /// Wakes all tasks that wait on the socket.
    fn wake(&mut self) {
        self.wakers.drain(..).for_each(Waker::wake);
    }
}

/// The client's end of an in-memory socket. Each action also runs the server's tasks.
pub(crate) struct MemoryClient {
    pipe: Shared<MemoryPipe>,
    rt: TestRuntime,
}

impl MemoryClient {
    pub(crate) fn send(&self, bytes: &[u8]) {
        self.pipe.with(|pipe| {
            pipe.to_server.extend_from_slice(bytes);
            pipe.wake();
        });
        self.rt.run_until_idle();
    }

    /// Returns the bytes that have arrived since the last call.
    pub(crate) fn received(&self) -> Vec<u8> {
        self.pipe.with(|pipe| std::mem::take(&mut pipe.to_client))
    }

    pub(crate) fn close(&self) {
        self.pipe.with(|pipe| {
            pipe.client_closed = true;
            pipe.wake();
        });
        self.rt.run_until_idle();
    }

    /// Accepts at most `bytes` more from the server. `None` removes the limit.
    pub(crate) fn set_receive_window(&self, bytes: Option<usize>) {
        self.pipe.with(|pipe| {
            pipe.receive_window = bytes;
            pipe.wake();
        });
        self.rt.run_until_idle();
    }

    /// Returns whether the server has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        self.pipe.with(|pipe| pipe.server_closed)
    }

    /// Returns the number of writes by the server, whatever their size.
    pub(crate) fn send_count(&self) -> usize {
        self.pipe.with(|pipe| pipe.send_count)
    }

    /// Returns the number of sent bytes that the server has not read yet.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.pipe.with(|pipe| pipe.to_server.len())
    }
}

/// The server's end of an in-memory socket.
#[derive(Clone)]
pub(crate) struct MemoryStream(Shared<MemoryPipe>);

impl Stream for MemoryStream {
    fn peer_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, self.0.with(|pipe| pipe.host), 1], 1))
    }

    fn recv(
        &self,
        mut buf: BytesMut,
    ) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        let pipe = self.0.clone();
        poll_fn(move |cx| {
            pipe.with(|pipe| {
                let spare = buf.capacity() - buf.len();
                assert!(spare > 0);
                let bytes = pipe.to_server.len().min(spare);
                if bytes == 0 && !pipe.client_closed && !pipe.server_closed {
                    pipe.wakers.push(cx.waker().clone());
                    return Poll::Pending;
                }

                let taken = if pipe.server_closed {
                    BytesMut::new()
                } else {
                    pipe.to_server.split_to(bytes)
                };
                buf.extend_from_slice(&taken);
                Poll::Ready((Ok(taken.len()), std::mem::take(&mut buf)))
            })
        })
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        let pipe = self.0.clone();
        pipe.with(|pipe| pipe.send_count += 1);
        let mut unsent = Bytes::from(parts.concat());

        poll_fn(move |cx| {
            pipe.with(|pipe| {
                if pipe.client_closed || pipe.server_closed {
                    return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
                }

                let writable = pipe.receive_window.unwrap_or(usize::MAX).min(unsent.len());
                pipe.to_client.extend_from_slice(&unsent.split_to(writable));
                pipe.delivered_bytes += writable as u64;
                if let Some(window) = &mut pipe.receive_window {
                    *window -= writable;
                }

                if unsent.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                pipe.wakers.push(cx.waker().clone());
                Poll::Pending
            })
        })
    }

    fn acknowledged_bytes(&self) -> Option<u64> {
        Some(self.0.with(|pipe| pipe.delivered_bytes))
    }

    fn has_peer_closed(&self) -> bool {
        self.0.with(|pipe| pipe.client_closed)
    }

    fn close(&self) {
        self.0.with(|pipe| {
            pipe.server_closed = true;
            pipe.wake();
        });
    }
}

/// A listener that accepts the connections that the test queues.
pub(crate) struct MemoryListener(TestRuntime);

impl ListenerBackend for MemoryListener {
    type Stream = MemoryStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::from(([127, 0, 0, 1], 9092)))
    }

    fn accept(&self) -> impl Future<Output = io::Result<MemoryStream>> + 'static {
        let rt = self.0.clone();
        async move {
            loop {
                if let Some(offered) = rt.state.with(|state| state.accepts.pop_front()) {
                    return offered;
                }
                rt.accepted.notified().await;
            }
        }
    }
}

/// A file type without values, because no test of the listener opens a file.
#[derive(Clone)]
pub(crate) enum NoFile {}

/// Returns a future that fails with `Unsupported`.
fn unsupported<T: 'static>() -> impl Future<Output = io::Result<T>> + 'static {
    std::future::ready(Err(io::ErrorKind::Unsupported.into()))
}

impl RuntimeBackend for TestRuntime {
    type File = NoFile;
    type Listener = MemoryListener;
    type Stream = MemoryStream;

    fn core(&self) -> CoreId {
        CoreId(0)
    }
    fn now(&self) -> Monotonic {
        self.turn_time.set(self.now.get());
        self.now.get()
    }
    fn turn_time(&self) -> Monotonic {
        self.turn_time.get()
    }
    fn wall(&self) -> TimestampMs {
        TimestampMs(1_700_000_000_000 + (self.now.get().0 / 1_000_000) as i64)
    }
    fn random(&self) -> u64 {
        4
    }

    fn spawn(&self, task: Boxed<()>) {
        let index = self.state.with(|state| {
            state.tasks.push(Some(task));
            state.tasks.len() - 1
        });
        self.woken.lock().unwrap().push_back(index);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        let rt = self.clone();
        let due = self.now.get() + duration;
        poll_fn(move |cx| {
            if rt.now.get() >= due {
                return Poll::Ready(());
            }

            let timer = (due, cx.waker().clone());
            rt.state.with(|state| state.timers.push(timer));
            Poll::Pending
        })
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        futures_lite::future::yield_now()
    }

    fn open(&self, _: &Path, _: OpenMode) -> impl Future<Output = io::Result<NoFile>> + 'static {
        unsupported()
    }
    fn rename(&self, _: &Path, _: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn remove_file(&self, _: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn create_dir_all(&self, _: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn remove_dir_all(&self, _: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn read_dir(&self, _: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static {
        unsupported()
    }
    fn sync_dir(&self, _: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn read_small(&self, _: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static {
        unsupported()
    }
    fn write_small(&self, _: &Path, _: Vec<u8>) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn space(&self, _: &Path) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static {
        unsupported()
    }
    fn crypto<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        self.compute(work)
    }
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        std::future::ready(Ok(work()))
    }

    fn listen(&self, _: SocketAddr) -> impl Future<Output = io::Result<MemoryListener>> + 'static {
        std::future::ready(Ok(MemoryListener(self.clone())))
    }
    fn connect(&self, _: SocketAddr) -> impl Future<Output = io::Result<MemoryStream>> + 'static {
        unsupported()
    }
}

impl FileBackend for NoFile {
    fn alignment(&self) -> u32 {
        match *self {}
    }
    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        unsupported()
    }
    fn read(
        &self,
        buf: AlignedBuf,
        _: u64,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + 'static {
        std::future::ready((Err(io::ErrorKind::Unsupported.into()), buf))
    }
    fn write(
        &self,
        buf: AlignedBuf,
        _: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        std::future::ready((Err(io::ErrorKind::Unsupported.into()), buf))
    }
    fn commit(
        &self,
        buf: AlignedBuf,
        _: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        std::future::ready((Err(io::ErrorKind::Unsupported.into()), buf))
    }
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
    fn set_len(&self, _: u64) -> impl Future<Output = io::Result<()>> + 'static {
        unsupported()
    }
}
