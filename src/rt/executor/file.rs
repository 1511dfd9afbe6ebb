//! Files with direct I/O: complete reads, writes and commits, built from the reactor's single
//! operations.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use super::core_loop::{ExecutorCore, Sleep};
use super::reactor::{FlushScope, IoCursor, Reactor, WriteDurability, WriteProgress};
use crate::backend::FileBackend;
use crate::blocking_fs::{FileAccess, OpenedFile};
use crate::{AlignedBuf, CommitMode, sys};

/// How often, and after which pause, a read or a write is repeated that has ended with EAGAIN. XFS
/// can report that to a ring while another operation holds the file's lock. A DSYNC write is
/// repeated as a whole, so its earlier flush doesn't matter.
const BUSY_RETRIES_MAX: u32 = 1000;
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(1);

/// A file open for direct I/O. Clones share it.
pub(crate) struct DirectFile<R: Reactor>(Rc<SharedFile<R>>);

/// The state that the clones of a [`DirectFile`] share. Dropping it closes the file.
struct SharedFile<R: Reactor> {
    core: Rc<ExecutorCore<R>>,
    /// The reactor's handle. `None` only during the drop.
    descriptor: Option<R::Descriptor>,
    /// The required alignment of positions and lengths, in bytes. A power of two.
    alignment: u32,
    access: FileAccess,
}

impl<R: Reactor> Clone for DirectFile<R> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<R: Reactor> Drop for SharedFile<R> {
    /// Closes the file, on another thread if that may wait for the disk.
    fn drop(&mut self) {
        // An abandoned operation may still use the file, which is then closed when that ends.
        let Some(file) = self.descriptor.take().and_then(R::unregister_file) else {
            return;
        };

        if sys::is_unlinked(file.as_fd()) {
            // The last close frees and discards the file's blocks.
            self.core.blocking_thread().drop_in_background(file);
        } else if self.access != FileAccess::Read {
            // A writer's close trims preallocated blocks. This thread releases the file's lock
            // before it opens the file for the next writer, provided that this drop comes first.
            self.core.opener_thread().drop_in_background(file);
        }
    }
}

impl<R: Reactor> DirectFile<R> {
    pub(super) fn new(core: Rc<ExecutorCore<R>>, file: OpenedFile) -> Self {
        Self(Rc::new(SharedFile {
            descriptor: Some(core.reactor().register_file(file.descriptor)),
            core,
            alignment: file.alignment,
            access: file.access,
        }))
    }

    pub(crate) fn reactor(&self) -> &Rc<R> {
        self.0.core.reactor()
    }

    pub(crate) fn descriptor(&self) -> &R::Descriptor {
        let descriptor = self.0.descriptor.as_ref();
        descriptor.expect("the file is open until it is dropped")
    }

    pub(crate) fn access(&self) -> FileAccess {
        self.0.access
    }

    /// Panics unless a position or length is a multiple of the file's alignment.
    fn assert_aligned(&self, bytes: u64) {
        assert_eq!(bytes % u64::from(self.0.alignment), 0, "direct I/O is aligned");
    }

    /// Writes `buf` durably in the given mode, which the probe may set differently from the
    /// runtime's.
    pub(crate) fn commit_with_mode(
        &self,
        mode: CommitMode,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        self.clone().write_all(buf, position, WriteDurability::Durable(mode))
    }

    /// Returns whether a failed read or write is to be repeated, after waiting for that.
    async fn wait_if_busy(&self, error: &io::Error, retry_count: &mut u32) -> bool {
        if error.raw_os_error() != Some(libc::EAGAIN) || *retry_count == BUSY_RETRIES_MAX {
            return false;
        }

        *retry_count += 1;
        // Boxed, so that this rare case doesn't enlarge the future of each operation.
        let core = &self.0.core;
        Box::pin(Sleep::new(core, core.read_clock() + BUSY_RETRY_DELAY)).await;
        true
    }

    /// Writes the whole buffer. A short write is continued after its last complete block. Its bytes
    /// count as durable only after a flush that began after all of them were written.
    async fn write_all(
        self,
        mut buf: AlignedBuf,
        position: u64,
        durability: WriteDurability,
    ) -> (io::Result<()>, AlignedBuf) {
        self.assert_aligned(position);
        self.assert_aligned(buf.len() as u64);

        let mut written_bytes = 0;
        let mut is_durable = true;
        let mut retry_count = 0;
        while written_bytes < buf.len() {
            let cursor = IoCursor {
                buffer_start: written_bytes,
                file_position: position + written_bytes as u64,
            };
            let progress;
            (progress, buf) = R::write(&self, buf, cursor, durability).await;
            let count = match progress {
                Ok(WriteProgress::Written(count)) => {
                    is_durable = false;
                    count
                }
                Ok(WriteProgress::Durable(count)) => {
                    is_durable = true;
                    count
                }
                Err(error) if self.wait_if_busy(&error, &mut retry_count).await => continue,
                Err(error) => return (Err(error), buf),
            };

            // Direct I/O cannot resume inside a block, so a partly written block is written again.
            let aligned_count = count - count % self.0.alignment;
            if aligned_count == 0 {
                return (Err(io::ErrorKind::WriteZero.into()), buf);
            }
            written_bytes += aligned_count as usize;
        }

        if durability == WriteDurability::Written || is_durable {
            return (Ok(()), buf);
        }
        let flushed = R::flush(self.reactor(), self.descriptor(), FlushScope::Data).await;
        (flushed, buf)
    }

    /// Reads until the buffer is full or the file ends. After an error, the buffer is empty.
    async fn read_all(self, mut buf: AlignedBuf, position: u64) -> (io::Result<u32>, AlignedBuf) {
        self.assert_aligned(position);
        buf.set_len(0);

        let mut retry_count = 0;
        while buf.len() < buf.capacity() {
            let cursor =
                IoCursor { buffer_start: buf.len(), file_position: position + buf.len() as u64 };
            let result;
            (result, buf) = R::read(&self, buf, cursor).await;
            match result {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if self.wait_if_busy(&error, &mut retry_count).await => continue,
                Err(error) => {
                    buf.set_len(0);
                    return (Err(error), buf);
                }
            }

            // A read that ends inside a block has reached the end of the file.
            if !buf.len().is_multiple_of(self.0.alignment as usize) {
                break;
            }
        }

        (u32::try_from(buf.len()).map_err(io::Error::other), buf)
    }
}

impl<R: Reactor> FileBackend for DirectFile<R> {
    fn alignment(&self) -> u32 {
        self.0.alignment
    }

    fn is_unlinked(&self) -> bool {
        sys::is_unlinked(self.descriptor().as_fd())
    }

    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        // This doesn't block, because the kernel keeps an open file's length in memory.
        std::future::ready(sys::file_bytes(self.descriptor().as_fd()))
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
        self.clone().write_all(buf, position, WriteDurability::Written)
    }

    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        let mode = self.0.core.options().commit;
        self.commit_with_mode(mode, buf, position)
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let this = self.clone();
        async move { R::flush(this.reactor(), this.descriptor(), FlushScope::Data).await }
    }

    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let this = self.clone();
        async move { R::flush(this.reactor(), this.descriptor(), FlushScope::All).await }
    }

    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.descriptor().as_fd().try_clone_to_owned();
        self.0.core.blocking_thread().run(move || std::fs::File::from(file?).set_len(bytes))
    }

    fn preallocate(&self, range: Range<u64>) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.descriptor().as_fd().try_clone_to_owned();
        self.0.core.blocking_thread().run(move || sys::preallocate(file?.as_fd(), range))
    }
}
