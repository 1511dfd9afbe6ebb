//! A [`RuntimeBackend`] on a core of our executor.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::Path;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, TimestampMs};

use super::core_loop::{ExecutorCore, Sleep};
use super::file::DirectFile;
use super::reactor::Reactor;
use crate::backend::{Boxed, RuntimeBackend};
use crate::blocking::BlockingThread;
use crate::cores::{self, CorePlan, CoreThreads};
use crate::{
    DirEntry, FileSystemSpace, OpenMode, PortableSocket, RuntimeOptions, Stream, blocking_fs, sys,
};

/// A cloneable handle to one core's executor, which implements [`RuntimeBackend`].
pub(crate) struct Executor<R: Reactor>(pub(crate) Rc<ExecutorCore<R>>);

impl<R: Reactor> Clone for Executor<R> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// Starts a core for each plan and runs `main` on each. All of them start, or none.
///
/// # Errors
/// If a thread or a reactor can't be created.
pub(crate) fn start<R, F, Fut>(
    plans: Vec<CorePlan>,
    options: RuntimeOptions,
    main: F,
) -> io::Result<CoreThreads>
where
    R: Reactor,
    F: Fn(Executor<R>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let core_count = plans.len();
    cores::launch(plans, move |plan, barrier, heartbeat| {
        let core = BlockingThread::start().and_then(|blocking| {
            let opener = BlockingThread::start()?;
            cores::pin_current_thread(plan);
            ExecutorCore::new(plan.core, core_count, options, blocking, opener)
        });

        match core {
            Err(error) => barrier.report_failure(error),
            Ok(core) => {
                let runtime = Executor(Rc::clone(&core));
                if barrier.wait_for_all() {
                    core.run(main(runtime), &heartbeat);
                } else {
                    // Another core has failed. An empty main future still shuts the reactor down in
                    // order.
                    drop(runtime);
                    core.run(async {}, &heartbeat);
                }
            }
        }
    })
}

impl<R: Reactor> Executor<R> {
    fn blocking_thread(&self) -> &BlockingThread {
        self.0.blocking_thread()
    }

    /// Runs `work` on the core's blocking thread.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        self.blocking_thread().run(work)
    }
}

impl<R: Reactor> RuntimeBackend for Executor<R> {
    type File = DirectFile<R>;
    type Listener = R::Listener;
    type Stream = R::Stream;

    fn core(&self) -> CoreId {
        self.0.id()
    }

    fn now(&self) -> Monotonic {
        self.0.read_clock()
    }

    fn turn_time(&self) -> Monotonic {
        self.0.turn_time()
    }

    fn wall(&self) -> TimestampMs {
        sys::wall()
    }

    fn busy_time(&self) -> Duration {
        self.0.busy_time()
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn spawn(&self, task: Boxed<()>) {
        self.0.spawn(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        Sleep::new(&self.0, self.0.read_clock() + duration)
    }

    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        Sleep::new(&self.0, deadline)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        let mut yielded = false;
        poll_fn(move |cx| {
            if yielded {
                return Poll::Ready(());
            }
            yielded = true;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> impl Future<Output = io::Result<DirectFile<R>>> + 'static {
        let core = Rc::clone(&self.0);
        let path = path.to_path_buf();
        let thread =
            if mode == OpenMode::CreateNew { core.blocking_thread() } else { core.opener_thread() };
        let opened = thread.run(move || blocking_fs::open_direct(&path, mode));

        async move { Ok(DirectFile::new(core, opened.await?)) }
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let from = from.to_path_buf();
        let to = to.to_path_buf();
        self.run_blocking(move || std::fs::rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || std::fs::remove_file(path))
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || std::fs::create_dir_all(path))
    }

    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || blocking_fs::remove_dir_all(&path))
    }

    fn read_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || blocking_fs::read_dir(&path))
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || blocking_fs::sync_dir(&path))
    }

    fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || std::fs::read(path))
    }

    fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || blocking_fs::write_small(&path, &bytes))
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static {
        let path = path.to_path_buf();
        self.run_blocking(move || blocking_fs::space(&path))
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        self.run_blocking(move || Ok(work()))
    }

    fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<R::Listener>> + 'static {
        std::future::ready(R::listen(Rc::clone(&self.0), address))
    }

    fn connect(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<R::Stream>> + 'static {
        R::connect(Rc::clone(&self.0), address)
    }

    fn export_socket(&self, stream: &R::Stream) -> io::Result<PortableSocket> {
        PortableSocket::duplicate(stream.as_fd(), stream.peer_addr())
    }

    fn import_socket(&self, socket: PortableSocket) -> io::Result<R::Stream> {
        R::register_socket(Rc::clone(&self.0), socket.downcast()?)
    }
}
