//! The thread for TLS handshakes and password checks, which anybody who can connect can ask for.

use std::io;
use std::sync::LazyLock;

type Job = Box<dyn FnOnce() + Send>;

/// Jobs of all cores that may wait.
const QUEUE_MAX: usize = 1024;

/// If the thread can't be started, the queue is closed and every job is refused.
static QUEUE: LazyLock<flume::Sender<Job>> = LazyLock::new(|| {
    let (sender, receiver) = flume::bounded::<Job>(QUEUE_MAX);
    let work = move || receiver.iter().for_each(|job| job());
    if let Err(error) = std::thread::Builder::new()
        .name("crypto".into())
        .spawn(work)
    {
        tracing::error!(%error, "cannot start the thread for handshakes");
    }
    sender
});

pub(crate) fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = io::Result<T>> + 'static {
    let (sender, receiver) = flume::bounded(1);
    let queued = QUEUE.try_send(Box::new(move || {
        if !sender.is_disconnected() {
            sender.send(work()).ok();
        }
    }));
    let queued = queued.map_err(|_| io::Error::from(io::ErrorKind::WouldBlock));
    async move {
        queued?;
        receiver.into_recv_async().await.map_err(io::Error::other)
    }
}
