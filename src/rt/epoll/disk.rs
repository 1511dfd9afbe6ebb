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

/// Three pools, so that the commit which producers wait for queues neither behind consumers that catch up nor behind
/// the writing of segments.
pub(super) struct Disk {
    pub(super) reads: Pool,
    /// Also flushes, and the closing of removed files.
    pub(super) writes: Pool,
    pub(super) commits: Pool,
}

/// The core's share of an open file. Each job has another.
pub(crate) struct OpenFile {
    disk: Rc<Disk>,
    /// None only while it is dropped.
    file: Option<Arc<File>>,
}

impl Disk {
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self {
            reads: Pool::start("disk-read")?,
            writes: Pool::start("disk-write")?,
            commits: Pool::start("disk-commit")?,
        })
    }

    pub(super) fn shutdown(&self) {
        for pool in [&self.reads, &self.writes, &self.commits] {
            pool.shutdown();
        }
    }
}

impl OpenFile {
    pub(super) fn new(disk: Rc<Disk>, file: OwnedFd) -> Self {
        let file = Some(Arc::new(File::from(file)));
        Self { disk, file }
    }

    fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("it is open until it is dropped")
    }

    pub(super) fn read(
        &self,
        buf: AlignedBuf,
        at: At,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + use<> {
        let file = Arc::clone(self.file());
        let read = move |buf: &mut AlignedBuf| transfer(|| syscalls::read(&file, buf, at));
        self.disk.reads.run(buf, read)
    }

    pub(super) fn write(
        &self,
        buf: AlignedBuf,
        at: At,
        goal: Goal,
    ) -> impl Future<Output = (io::Result<Step>, AlignedBuf)> + use<> {
        let file = Arc::clone(self.file());
        let pool = match goal {
            Goal::Written => &self.disk.writes,
            Goal::Durable(_) => &self.disk.commits,
        };
        pool.run(buf, move |buf| {
            write(&file, &buf[at.skip..], at.position, goal)
        })
    }

    pub(super) async fn flush(&self, what: Flush) -> io::Result<()> {
        let file = Arc::clone(self.file());
        let flushed = self.disk.writes.run((), move |_| match what {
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
    /// The last close of a removed file frees its blocks, which waits for the disk. Any other file is closed at once,
    /// because the next writer may wait for its lock.
    fn drop(&mut self) {
        let is_removed = |file: &Arc<File>| file.metadata().is_ok_and(|meta| meta.nlink() == 0);
        if let Some(file) = self.file.take().filter(is_removed) {
            self.disk.writes.discard(file);
        }
    }
}

fn write(file: &File, bytes: &[u8], position: u64, goal: Goal) -> io::Result<Step> {
    if goal == Goal::Durable(CommitMode::Dsync) {
        match transfer(|| syscalls::write_dsync(file, bytes, position)) {
            // A sandbox that doesn't know the call or its flag has written nothing.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EOPNOTSUPP)) => {
            }
            written => return written.map(Step::Durable),
        }
    }
    let count = transfer(|| file.write_at(bytes, position))?;
    match goal {
        Goal::Written => Ok(Step::Written(count)),
        Goal::Durable(_) => file.sync_data().map(|()| Step::Durable(count)),
    }
}

/// Makes a call again if a signal came before its first byte. One call moves less than 2 GiB.
fn transfer(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<u32> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            moved => return u32::try_from(moved?).map_err(io::Error::other),
        }
    }
}
