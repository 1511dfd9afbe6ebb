//! Direct files: whole reads, writes and commits, made of the reactor's single operations.

use std::future::Future;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use super::core_loop::Core;
use super::reactor::{At, Flush, Goal, Reactor, Step};
use crate::backend::FileBackend;
use crate::{AlignedBuf, CommitMode, sys};

/// A file open for direct I/O.
pub(crate) struct DirectFile<R: Reactor> {
    core: Rc<Core<R>>,
    file: R::Descriptor,
    /// In bytes, a power of two.
    alignment: u32,
}

impl<R: Reactor> Clone for DirectFile<R> {
    fn clone(&self) -> Self {
        Self {
            core: Rc::clone(&self.core),
            file: self.file.clone(),
            alignment: self.alignment,
        }
    }
}

impl<R: Reactor> DirectFile<R> {
    pub(super) fn new(core: Rc<Core<R>>, file: OwnedFd, alignment: u32) -> Self {
        Self {
            file: core.reactor().adopt(file),
            core,
            alignment,
        }
    }

    pub(crate) fn reactor(&self) -> &Rc<R> {
        self.core.reactor()
    }

    pub(crate) fn descriptor(&self) -> &R::Descriptor {
        &self.file
    }

    fn assert_aligned(&self, bytes: u64) {
        assert_eq!(
            bytes % u64::from(self.alignment),
            0,
            "direct I/O is aligned"
        );
    }

    /// `commit` in a mode other than the runtime's, for the probe.
    pub(crate) fn commit_as(
        &self,
        mode: CommitMode,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        self.clone().write_all(buf, position, Goal::Durable(mode))
    }

    /// Writes all of the buffer. A short write is continued at the last whole block, and its
    /// bytes count as durable only after a flush that began behind the last of them.
    async fn write_all(
        self,
        mut buf: AlignedBuf,
        position: u64,
        goal: Goal,
    ) -> (io::Result<()>, AlignedBuf) {
        self.assert_aligned(position);
        self.assert_aligned(buf.len() as u64);
        let mut done = 0;
        let mut durable = true;
        while done < buf.len() {
            let at = At {
                skip: done,
                position: position + done as u64,
            };
            let step;
            (step, buf) = R::write(&self, buf, at, goal).await;
            let count = match step {
                Ok(Step::Written(count)) => {
                    durable = false;
                    count
                }
                Ok(Step::Durable(count)) => {
                    durable = true;
                    count
                }
                Err(error) => return (Err(error), buf),
            };
            // Direct I/O cannot go on inside a block, so a torn one is written again.
            let whole = count - count % self.alignment;
            if whole == 0 {
                return (Err(io::ErrorKind::WriteZero.into()), buf);
            }
            done += whole as usize;
        }
        if goal == Goal::Written || durable {
            return (Ok(()), buf);
        }
        let flushed = R::flush(self.reactor(), &self.file, Flush::Data).await;
        (flushed, buf)
    }

    async fn read_all(self, mut buf: AlignedBuf, position: u64) -> (io::Result<u32>, AlignedBuf) {
        self.assert_aligned(position);
        buf.set_len(0);
        while buf.len() < buf.capacity() {
            let at = At {
                skip: buf.len(),
                position: position + buf.len() as u64,
            };
            let result;
            (result, buf) = R::read(&self, buf, at).await;
            match result {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) => {
                    buf.set_len(0);
                    return (Err(error), buf);
                }
            }
            // A read that ends inside a block has met the end of the file.
            if !buf.len().is_multiple_of(self.alignment as usize) {
                break;
            }
        }
        (u32::try_from(buf.len()).map_err(io::Error::other), buf)
    }
}

impl<R: Reactor> FileBackend for DirectFile<R> {
    fn alignment(&self) -> u32 {
        self.alignment
    }

    fn is_unlinked(&self) -> bool {
        sys::is_unlinked(self.file.as_fd())
    }

    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        // Of an open file the length is in memory.
        std::future::ready(sys::file_bytes(self.file.as_fd()))
    }

    fn read(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + 'static {
        self.clone().read_all(buf, position)
    }

    fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        self.clone().write_all(buf, position, Goal::Written)
    }

    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        let mode = self.core.options().commit;
        self.commit_as(mode, buf, position)
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let this = self.clone();
        async move { R::flush(this.core.reactor(), &this.file, Flush::Data).await }
    }

    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let this = self.clone();
        async move { R::flush(this.core.reactor(), &this.file, Flush::All).await }
    }

    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.file.as_fd().try_clone_to_owned();
        self.core
            .blocking()
            .run(move || std::fs::File::from(file?).set_len(bytes))
    }
}
