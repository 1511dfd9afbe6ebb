//! The executor on io_uring: implements [`Reactor`] for the driver.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::LocalKey;
use std::time::Duration;

use super::driver::{Unparker, Driver};
use super::listener::RingListener;
use super::ops::{self, Durable};
use super::socket::RingStream;
use crate::executor::{
    self, At, Core, Current, DirectFile, Executor, Flush, Goal, Reactor, Remote, Step,
};
use crate::{AlignedBuf, CommitMode, CorePlan, Cores, Options};

/// One core of the ring runtime.
pub(crate) type RingRuntime = Executor<Driver>;
/// A file open for direct I/O on a ring.
pub(crate) type RingFile = DirectFile<Driver>;

/// Starts a core for each plan and runs `main` on each. All of them start, or none.
///
/// # Errors
/// If a thread or a ring can't be created. [`probe`](fn@crate::probe) explains the cause.
pub(crate) fn start<F, Fut>(plans: Vec<CorePlan>, options: Options, main: F) -> io::Result<Cores>
where
    F: Fn(RingRuntime) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    executor::start(plans, options, main)
}

thread_local! {
    static CURRENT: Current<Driver> = const { RefCell::new(None) };
}

impl Reactor for Driver {
    type Unparker = Unparker;
    type Descriptor = Rc<OwnedFd>;
    type Listener = RingListener;
    type Stream = RingStream;

    fn open() -> io::Result<(Rc<Self>, Unparker)> {
        let driver = Driver::new().map_err(|error| match error.raw_os_error() {
            // The probe has succeeded with one ring, but each core needs its own.
            Some(libc::ENOMEM) => io::Error::new(
                error.kind(),
                "no memory for a ring per core: raise the limit of locked memory (`ulimit -l`), \
                 or use `--runtime epoll`",
            ),
            _ => error,
        })?;
        let unparker = driver.unparker()?;
        Ok((driver, unparker))
    }

    #[inline]
    fn current() -> &'static LocalKey<Current<Self>> {
        &CURRENT
    }

    /// Wakes a core. Another core sends a message between the rings, which needs no extra system
    /// call. Any other thread signals the eventfd.
    fn wake(remote: &Arc<Remote<Self>>) {
        let sent = executor::with_current(|core: &Core<Self>| core.reactor().send_wake(remote));
        if sent != Some(true) {
            remote.unparker().signal();
        }
    }

    fn poll(&self) {
        self.submit_queued();
    }

    fn park(&self, timeout: Duration) {
        self.submit_and_wait(timeout);
    }

    fn reap(&self) -> usize {
        self.complete()
    }

    fn shutdown(&self) {
        self.close();
    }

    fn listen(core: Rc<Core<Self>>, address: SocketAddr) -> io::Result<RingListener> {
        RingListener::bind(core, address)
    }

    fn connect(
        core: Rc<Core<Self>>,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<RingStream>> + 'static {
        RingStream::connect(core, address)
    }

    fn adopt(&self, file: OwnedFd) -> Rc<OwnedFd> {
        Rc::new(file)
    }

    fn read(
        file: &RingFile,
        buf: AlignedBuf,
        cursor: At,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> {
        ops::read(file.reactor(), file.descriptor(), buf, cursor)
    }

    async fn write(
        file: &RingFile,
        buf: AlignedBuf,
        cursor: At,
        durability: Goal,
    ) -> (io::Result<Step>, AlignedBuf) {
        let driver = file.reactor();
        let file = file.descriptor();
        match durability {
            Goal::Written => {
                let (result, buf) = ops::write(driver, file, buf, cursor, Durable::No).await;
                (result.map(Step::Written), buf)
            }
            Goal::Durable(CommitMode::Dsync) => {
                let (result, buf) = ops::write(driver, file, buf, cursor, Durable::Yes).await;
                (result.map(Step::Durable), buf)
            }
            Goal::Durable(CommitMode::LinkedFlush) => {
                let (results, buf) = ops::write_flush(driver, file, buf, cursor).await;
                let progress = match (results.written, results.flushed) {
                    (Err(error), _) => Err(error),
                    // The flush also covers the earlier writes of this buffer.
                    (Ok(count), Ok(_)) => Ok(Step::Durable(count)),
                    // The write was short, which breaks the link: nothing was flushed.
                    (Ok(count), Err(error)) if error.raw_os_error() == Some(libc::ECANCELED) => {
                        Ok(Step::Written(count))
                    }
                    (Ok(_), Err(error)) => Err(error),
                };
                (progress, buf)
            }
        }
    }

    fn flush(
        driver: &Rc<Self>,
        file: &Rc<OwnedFd>,
        scope: Flush,
    ) -> impl Future<Output = io::Result<()>> {
        ops::flush(driver, file, scope)
    }
}
