//! A file of any backend.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::dispatch::{Backend, BackendFuture, inline_on_ring};
use crate::AlignedBuf;
use crate::backend::{Boxed, FileBackend};
use crate::ring::RingFile;

/// A file open for direct I/O. Clones share it; the last one closes it.
///
/// Positions and the lengths of buffers are multiples of [`File::alignment`], except that a read
/// may end at the end of the file.
#[derive(Clone)]
pub struct File(Backend<RingFile, dyn DynFile>);

/// The number of bytes read or the error, together with the buffer.
type ReadResult = (io::Result<u32>, AlignedBuf);
/// The result of a write, together with the buffer.
type WriteResult = (io::Result<()>, AlignedBuf);

impl File {
    pub fn new(backend: impl FileBackend) -> Self {
        Self(Backend::new(backend, |file| Rc::new(file) as _))
    }

    /// Returns the required alignment of positions and lengths, a power of two from 4096 bytes to
    /// 64 KiB.
    ///
    /// It is what statx reports for direct I/O, or the physical block if that is larger and at most
    /// 16 KiB. It may differ when the file is opened again.
    #[inline]
    pub fn alignment(&self) -> u32 {
        match &self.0 {
            Backend::Ring(ring) => FileBackend::alignment(ring),
            Backend::Other(other) => other.alignment(),
        }
    }

    /// Returns the length of the file.
    #[track_caller]
    pub fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        self.as_dyn().bytes()
    }

    /// Whether the file is known to have no name left in any directory.
    pub fn is_unlinked(&self) -> bool {
        self.as_dyn().is_unlinked()
    }

    /// Reads up to `buf.capacity()` bytes, and sets the buffer's length to the bytes read. The read
    /// is short only at the end of the file.
    #[inline]
    #[track_caller]
    pub fn read(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = ReadResult> + 'static {
        inline_on_ring!(&self.0, FileBackend::read(buf, position))
    }

    /// Writes all of `buf`, without a flush. Short writes are continued internally.
    #[inline]
    #[track_caller]
    pub fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = WriteResult> + 'static {
        inline_on_ring!(&self.0, FileBackend::write(buf, position))
    }

    /// Writes all of `buf` and makes it durable: after `Ok`, it survives a power loss. Nothing else
    /// becomes durable, not even an earlier `write` to this file.
    #[inline]
    #[track_caller]
    pub fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = WriteResult> + 'static {
        inline_on_ring!(&self.0, FileBackend::commit(buf, position))
    }

    /// Makes every completed write of this file durable (fdatasync).
    #[inline]
    #[track_caller]
    pub fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        inline_on_ring!(&self.0, FileBackend::sync_data())
    }

    /// Makes the file's data and all of its metadata durable (fsync).
    #[track_caller]
    pub fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().sync_all()
    }

    /// Truncates or extends the file to `bytes`, which need not be aligned.
    #[track_caller]
    pub fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().set_len(bytes)
    }

    /// Allocates blocks for later writes to `range`, which then change less of the file system's
    /// metadata. The length and the content stay. A truncation frees the unused blocks.
    pub fn preallocate(&self, range: Range<u64>) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().preallocate(range)
    }

    /// Returns the backend as a trait object.
    fn as_dyn(&self) -> &dyn DynFile {
        match &self.0 {
            Backend::Ring(ring) => ring,
            Backend::Other(other) => &**other,
        }
    }
}

/// [`FileBackend`] as a trait object.
trait DynFile {
    fn alignment(&self) -> u32;
    fn is_unlinked(&self) -> bool;
    /// Returns the length of the file.
    #[track_caller]
    fn bytes(&self) -> Boxed<io::Result<u64>>;
    #[track_caller]
    fn read(&self, buf: AlignedBuf, position: u64) -> Boxed<ReadResult>;
    #[track_caller]
    fn write(&self, buf: AlignedBuf, position: u64) -> Boxed<WriteResult>;
    /// Writes all of `buf` at `position`, and makes these bytes durable.
    #[track_caller]
    fn commit(&self, buf: AlignedBuf, position: u64) -> Boxed<WriteResult>;
    #[track_caller]
    fn sync_data(&self) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn sync_all(&self) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn set_len(&self, bytes: u64) -> Boxed<io::Result<()>>;
    fn preallocate(&self, range: Range<u64>) -> Boxed<io::Result<()>>;
}

impl<B: FileBackend> DynFile for B {
    fn alignment(&self) -> u32 {
        FileBackend::alignment(self)
    }

    fn is_unlinked(&self) -> bool {
        FileBackend::is_unlinked(self)
    }

    fn bytes(&self) -> Boxed<io::Result<u64>> {
        Box::pin(FileBackend::bytes(self))
    }

    fn read(&self, buf: AlignedBuf, position: u64) -> Boxed<ReadResult> {
        Box::pin(FileBackend::read(self, buf, position))
    }

    fn write(&self, buf: AlignedBuf, position: u64) -> Boxed<WriteResult> {
        Box::pin(FileBackend::write(self, buf, position))
    }

    fn commit(&self, buf: AlignedBuf, position: u64) -> Boxed<WriteResult> {
        Box::pin(FileBackend::commit(self, buf, position))
    }

    fn sync_data(&self) -> Boxed<io::Result<()>> {
        Box::pin(FileBackend::sync_data(self))
    }

    fn sync_all(&self) -> Boxed<io::Result<()>> {
        Box::pin(FileBackend::sync_all(self))
    }

    fn set_len(&self, bytes: u64) -> Boxed<io::Result<()>> {
        Box::pin(FileBackend::set_len(self, bytes))
    }

    fn preallocate(&self, range: Range<u64>) -> Boxed<io::Result<()>> {
        Box::pin(FileBackend::preallocate(self, range))
    }
}
