//! What the executor asks of the kernel's interface.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::LocalKey;
use std::time::Duration;

use super::core_loop::{Core, Current};
use super::file::DirectFile;
use super::remote::Remote;
use crate::backend::ListenerBackend;
use crate::{AlignedBuf, CommitMode, Stream};

/// One core's way to sockets, to files, and to waiting for both.
///
/// An operation on a file owns its buffer and keeps its file open until the kernel is done with them, even if its
/// future is dropped.
pub(crate) trait Reactor: Sized + 'static {
    /// What other threads need to end a park.
    type Bell: Send + Sync + 'static;
    /// An open file. Clones share it.
    type Descriptor: Clone + AsFd + 'static;
    type Listener: ListenerBackend<Stream = Self::Stream>;
    type Stream: Stream;

    /// Called on the thread of the core.
    fn open() -> io::Result<(Rc<Self>, Self::Bell)>;
    /// A static can't be generic, so each reactor declares the one that holds a thread's core.
    fn current() -> &'static LocalKey<Current<Self>>;
    /// Ends the park of a core, or its next one. Called on any other thread.
    fn wake(remote: &Arc<Remote<Self>>);

    /// Visits the kernel without waiting. [`Self::reap`] follows.
    fn poll(&self);
    /// Visits the kernel and waits for news, at most for `limit`. [`Self::reap`] follows.
    fn park(&self, limit: Duration);
    /// Wakes the tasks that the last visit had news for. Returns 0 if there was no news.
    fn reap(&self) -> usize;
    /// Waits until no operation uses a buffer. Later operations on files fail with ENOBUFS.
    fn shutdown(&self);

    fn listen(core: Rc<Core<Self>>, address: SocketAddr) -> io::Result<Self::Listener>;
    fn connect(
        core: Rc<Core<Self>>,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> + 'static;

    fn adopt(&self, file: OwnedFd) -> Self::Descriptor;
    /// One read into `buf[at.skip..capacity]`. The buffer then ends behind the bytes that arrived. Returns their
    /// number: 0 at the end of the file.
    fn read(
        file: &DirectFile<Self>,
        buf: AlignedBuf,
        at: At,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)>;
    /// One write of `buf[at.skip..]`, which may be short.
    fn write(
        file: &DirectFile<Self>,
        buf: AlignedBuf,
        at: At,
        goal: Goal,
    ) -> impl Future<Output = (io::Result<Step>, AlignedBuf)>;
    /// Takes the parts of a file, so that the future of a flush holds no more than these.
    fn flush(
        reactor: &Rc<Self>,
        file: &Self::Descriptor,
        what: Flush,
    ) -> impl Future<Output = io::Result<()>>;
}

/// Where an operation on a file starts, in the buffer and in the file.
#[derive(Clone, Copy)]
pub(crate) struct At {
    /// Bytes of the buffer that earlier operations dealt with.
    pub(crate) skip: usize,
    pub(crate) position: u64,
}

/// How the bytes of a write are to be left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    Written,
    Durable(CommitMode),
}

/// What became of one write of the rest of a buffer, and of how many bytes.
pub(crate) enum Step {
    Written(u32),
    /// Written and durable.
    Durable(u32),
}

/// What of a file a flush covers.
#[derive(Clone, Copy)]
pub(crate) enum Flush {
    Data,
    All,
}
