//! Reads, writes and flushes of direct files, as blocking calls on a core's disk threads.

use std::fs::File;
use std::future::Future;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::rc::Rc;
use std::sync::Arc;

use super::pool::Pool;
use super::syscalls;
use crate::executor::{At, Flush, Goal, Step};
use crate::{AlignedBuf, CommitMode};

/// A core's thread pools for file I/O. There are three, so that a commit which producers wait for
/// never queues behind consumers' reads or the writes of segments.
pub(super) struct Disk/*>DiskPools*/ {
    pub(super) reads: Pool,
    /// The pool for plain writes, for flushes, and for closing unlinked files.
    pub(super) writes: Pool,
    /// The pool for writes that must be durable when they complete.
    pub(super) commits: Pool,
}

/// An open file whose I/O runs on the core's disk threads. Each job holds its own reference to it.
pub(crate) struct OpenFile/*>PooledFile*/ {
    disk/*>pools*/: Rc<Disk>,
    /// The shared file. `None` only during the drop.
    file: Option<Arc<File>>,
}

impl Disk {
    /// Starts the three pools with one thread each.
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self {
            reads: Pool::start("disk-read")?,
            writes: Pool::start("disk-write")?,
            commits: Pool::start("disk-commit")?,
        })
    }

    /// Stops all pools, and waits for their queued jobs.
    pub(super) fn shutdown(&self) {
        for pool in [&self.reads, &self.writes, &self.commits] {
            pool.shutdown();
        }
    }
}

impl OpenFile {
    pub(super) fn new(pools: Rc<Disk>, file: OwnedFd) -> Self {
        let file = Some(Arc::new(File::from(file)));
        Self { disk: pools, file }
    }

    fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("the file is open until it is dropped")
    }

    /// Runs one read on a disk thread. Returns the number of bytes read, and the buffer.
    pub(super) fn read(
        &self,
        buf: AlignedBuf,
        cursor: At,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + use<> {
        let file = Arc::clone(self.file());
        let read = move |buf: &mut AlignedBuf| transfer(|| syscalls::read(&file, buf, cursor));
        self.disk.reads.run(buf, read)
    }

    /// Runs one write on a disk thread. The write may be short.
    pub(super) fn write(
        &self,
        buf: AlignedBuf,
        cursor: At,
        durability: Goal,
    ) -> impl Future<Output = (io::Result<Step>, AlignedBuf)> + use<> {
        let file = Arc::clone(self.file());
        let pool = match durability {
            Goal::Written => &self.disk.writes,
            Goal::Durable(_) => &self.disk.commits,
        };
        pool.run(buf, move |buf| {
            write(&file, &buf[cursor.skip..], cursor.position, durability)
        })
    }

    /// Runs fdatasync or fsync on a disk thread.
    pub(super) async fn flush(&self, scope: Flush) -> io::Result<()> {
        let file = Arc::clone(self.file());
        let flushed = self.disk.writes.run((), move |_| match scope {
            Flush::Data => file.sync_data(),
            Flush::All => file.sync_all(),
        });
        flushed.await.0
    }
}

impl AsFd for OpenFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file().as_fd()
    }
}

impl Drop for OpenFile {
    /// Closes an unlinked file on a disk thread, because freeing its blocks waits for the disk. Any
    /// other file is closed at once, because the next writer may be waiting for its lock.
    fn drop(&mut self) {
        let is_removed = |file: &Arc<File>| file.metadata().is_ok_and(|meta| meta.nlink() == 0);
        if let Some(file) = self.file.take().filter(is_removed) {
            self.disk.writes.discard(file);
        }
    }
}

/// Makes one blocking write, which may be short, and flushes it if `durability` requires that.
fn write/*>write_blocking*/(file: &File, bytes: &[u8], position: u64, durability: Goal) -> io::Result<Step> {
    if durability == Goal::Durable(CommitMode::Dsync) {
        match transfer(|| syscalls::write_dsync(file, bytes, position)) {
            // A sandbox that lacks the call or its flag has written nothing. Fall back to a write
            // and a flush.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EOPNOTSUPP)) => {
            }
            written => return written.map(Step::Durable),
        }
    }
    let count = transfer(|| file.write_at(bytes, position))?;
    match durability {
        Goal::Written => Ok(Step::Written(count)),
        Goal::Durable(_) => file.sync_data().map(|()| Step::Durable(count)),
    }
}

/// Runs a read or write, and retries it if a signal interrupts it before the first byte. Returns
/// the bytes transferred, which are fewer than 2 GiB.
fn transfer/*>retry_interrupted*/(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<u32> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            transferred => return u32::try_from(transferred?).map_err(io::Error::other),
        }
    }
}
