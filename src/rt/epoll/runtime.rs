//! The executor on epoll: a [`Reactor`] that consists of a poller and the disk threads.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::LocalKey;
use std::time::Duration;

use super::disk::{Disk, OpenFile};
use super::poller::Poller;
use super::socket::{EpollListener, EpollStream};
use crate::executor::{
    self, At, Core, Current, DirectFile, Executor, Flush, Goal, Reactor, Remote, Step,
};
use crate::{AlignedBuf, CorePlan, Cores, Options, sys};

/// One core of the epoll runtime.
pub(crate) type EpollRuntime = Executor<Epoll>;
/// A file open for direct I/O on the disk threads.
pub(crate) type EpollFile = DirectFile<Epoll>;

/// Starts a core for each plan and runs `main` on each. All of them start, or none.
///
/// # Errors
/// If the process can't create more threads or descriptors.
pub(crate) fn start<F, Fut>(plans: Vec<CorePlan>, options: Options, main: F) -> io::Result<Cores>
where
    F: Fn(EpollRuntime) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    executor::start(plans, options, main)
}

/// The reactor that uses epoll for sockets, and thread pools for files.
pub(crate) struct Epoll/*>EpollReactor*/ {
    pub(super) poller: Rc<Poller>,
    pub(super) disk: Rc<Disk>,
}

thread_local! {
    static CURRENT: Current<Epoll> = const { RefCell::new(None) };
}

impl Reactor for Epoll {
    type Unparker = OwnedFd;
    type Descriptor = Rc<OpenFile>;
    type Listener = EpollListener;
    type Stream = EpollStream;

    fn open() -> io::Result<(Rc<Self>, OwnedFd)> {
        let (poller, unparker) = Poller::new()?;
        let poller = Rc::new(poller);
        let disk = Rc::new(Disk::start()?);
        Ok((Rc::new(Self { poller, disk }), unparker))
    }

    #[inline]
    fn current() -> &'static LocalKey<Current<Self>> {
        &CURRENT
    }

    fn wake(remote: &Arc<Remote<Self>>) {
        sys::signal(remote.unparker());
    }

    fn poll(&self) {
        self.poller.poll();
    }

    fn park(&self, timeout: Duration) {
        self.poller.park(timeout);
    }

    fn reap(&self) -> usize {
        self.poller.dispatch()
    }

    fn shutdown(&self) {
        self.disk.shutdown();
    }

    fn listen(core: Rc<Core<Self>>, address: SocketAddr) -> io::Result<EpollListener> {
        EpollListener::bind(&core.reactor().poller, address)
    }

    fn connect(
        core: Rc<Core<Self>>,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<EpollStream>> + 'static {
        EpollStream::connect(Rc::clone(&core.reactor().poller), address)
    }

    fn adopt(&self, file: OwnedFd) -> Rc<OpenFile> {
        Rc::new(OpenFile::new(Rc::clone(&self.disk), file))
    }

    fn read(
        file: &EpollFile,
        buf: AlignedBuf,
        cursor: At,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> {
        file.descriptor().read(buf, cursor)
    }

    fn write(
        file: &EpollFile,
        buf: AlignedBuf,
        cursor: At,
        durability: Goal,
    ) -> impl Future<Output = (io::Result<Step>, AlignedBuf)> {
        file.descriptor().write(buf, cursor, durability)
    }

    fn flush(
        _: &Rc<Self>,
        file: &Rc<OpenFile>,
        scope: Flush,
    ) -> impl Future<Output = io::Result<()>> {
        file.flush(scope)
    }
}
