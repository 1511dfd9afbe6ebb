//! Direct files on glommio. Bytes are copied between our buffers and glommio's own.

use std::fs;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use ::glommio::io::{DmaFile, OpenOptions};

use super::runtime::GlommioCore;
use crate::backend::FileBackend;
use crate::{AlignedBuf, OpenMode, blocking_fs};

/// A file open for direct I/O on glommio.
#[derive(Clone)]
pub(crate) struct GlommioFile {
    core: Rc<GlommioCore>,
    dma_file: Rc<DmaFile>,
    /// The same file, for operations that glommio lacks: fsync, and setting an arbitrary length.
    std_file: Arc<fs::File>,
    /// The required alignment of positions and lengths, in bytes. A power of two.
    alignment: u32,
}

/// Whether a write is followed by a flush.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteDurability {
    Written,
    Durable,
}

/// Opens or creates a file on the blocking thread, and then opens it again through glommio.
pub(super) fn open(
    core: Rc<GlommioCore>,
    path: PathBuf,
    mode: OpenMode,
) -> impl Future<Output = io::Result<GlommioFile>> + 'static {
    let job_path = path.clone();
    let opened = core.run_blocking(move || {
        let opened = blocking_fs::open_direct(&job_path, mode)?;
        let (std_file, alignment) = (opened.descriptor, opened.alignment);
        let std_file = fs::File::from(std_file);
        let device = std_file.metadata()?.dev();
        Ok((std_file, alignment, device))
    });

    async move {
        let (std_file, alignment, device) = opened.await?;
        disable_polling(&core, &path, device).await?;
        let dma_file = OpenOptions::new()
            .read(true)
            .write(mode != OpenMode::Read)
            .dma_open(&path)
            .await
            .map_err(io::Error::from)?;
        Ok(GlommioFile {
            core,
            dma_file: Rc::new(dma_file),
            std_file: Arc::new(std_file),
            alignment,
        })
    }
}

/// Turns glommio's polled I/O off for `device`, once per device.
///
/// On Linux 6.1, glommio's polled requests to a device without poll queues can stall while the core
/// spins. Glommio has no option for this. It tests a device with a read from the first file that it
/// opens there, and doesn't poll if that fails. So the first file that it sees is an anonymous one,
/// which is open only for writing.
async fn disable_polling(core: &Rc<GlommioCore>, path: &Path, device: u64) -> io::Result<()> {
    if core.probed_devices.borrow().contains(&device) {
        return Ok(());
    }

    let dir = path.parent().unwrap_or(Path::new("/")).to_path_buf();
    let sample = core.run_blocking(move || blocking_fs::create_anonymous(&dir)).await?;

    let proc_path = format!("/proc/self/fd/{}", sample.as_raw_fd());
    let opened = OpenOptions::new().write(true).dma_open(proc_path).await;
    let opened = opened.map_err(io::Error::from)?;
    opened.close().await.map_err(io::Error::from)?;

    core.probed_devices.borrow_mut().insert(device);
    Ok(())
}

/// Returns the error for an operation that is refused because the core is shutting down.
fn shutdown_error() -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, "the core shuts down")
}

impl GlommioFile {
    /// Panics unless a position or length is a multiple of the file's alignment.
    fn assert_aligned(&self, bytes: u64) {
        assert_eq!(bytes % u64::from(self.alignment), 0, "direct I/O is aligned");
    }

    /// Writes the whole buffer through glommio's own buffers, and flushes if `durability` requires
    /// it.
    async fn write_all(
        self,
        buf: AlignedBuf,
        position: u64,
        durability: WriteDurability,
    ) -> BufResult<()> {
        self.assert_aligned(position);
        self.assert_aligned(buf.len() as u64);

        let mut written_bytes = 0;
        while written_bytes < buf.len() {
            let rest = &buf[written_bytes..];
            let mut copy = self.dma_file.alloc_dma_buffer(rest.len());
            copy.as_bytes_mut()[..rest.len()].copy_from_slice(rest);
            copy.trim_to_size(rest.len());

            let file_position = position + written_bytes as u64;
            let written = match self.dma_file.write_at(copy, file_position).await {
                Ok(count) => count,
                Err(error) => return (Err(error.into()), buf),
            };

            // Direct I/O cannot resume inside a block, so a partly written block is written again.
            let aligned_count = written - written % self.alignment as usize;
            if aligned_count == 0 {
                return (Err(io::ErrorKind::WriteZero.into()), buf);
            }
            written_bytes += aligned_count;
        }

        if durability == WriteDurability::Written || buf.is_empty() {
            return (Ok(()), buf);
        }
        let flushed = self.dma_file.fdatasync().await.map_err(io::Error::from);
        (flushed, buf)
    }

    /// Reads until the buffer is full or the file ends. After an error, the buffer is empty.
    async fn read_all(self, mut buf: AlignedBuf, position: u64) -> BufResult<u32> {
        self.assert_aligned(position);
        buf.set_len(0);

        while buf.len() < buf.capacity() {
            let spare_bytes = buf.capacity() - buf.len();
            let file_position = position + buf.len() as u64;
            match self.dma_file.read_at_aligned(file_position, spare_bytes).await {
                Ok(bytes) => {
                    buf.extend_from_slice(&bytes);
                    // A read that ends inside a block has reached the end of the file.
                    if bytes.is_empty() || bytes.len() % self.alignment as usize != 0 {
                        break;
                    }
                }
                Err(error) => {
                    buf.set_len(0);
                    return (Err(error.into()), buf);
                }
            }
        }

        (u32::try_from(buf.len()).map_err(io::Error::other), buf)
    }

    /// Runs an operation that owns a buffer, even if the returned future is dropped. During the
    /// shutdown it fails, and returns an empty buffer.
    fn run_to_completion<T: 'static, O>(
        &self,
        operation: O,
    ) -> impl Future<Output = BufResult<T>> + use<T, O>
    where
        O: Future<Output = BufResult<T>> + 'static,
    {
        let running = self.core.run_to_completion(operation);
        async move {
            running.await.unwrap_or_else(|| {
                let empty_buf = AlignedBuf::with_capacity(AlignedBuf::ALIGNMENT);
                (Err(shutdown_error()), empty_buf)
            })
        }
    }
}

/// The result of an operation, together with the buffer that it has used.
type BufResult<T> = (io::Result<T>, AlignedBuf);

impl FileBackend for GlommioFile {
    fn alignment(&self) -> u32 {
        self.alignment
    }

    fn is_unlinked(&self) -> bool {
        crate::sys::is_unlinked(std::os::fd::AsFd::as_fd(&*self.std_file))
    }

    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        std::future::ready(self.std_file.metadata().map(|meta| meta.len()))
    }

    fn read(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = BufResult<u32>> + 'static {
        self.run_to_completion(self.clone().read_all(buf, position))
    }

    fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = BufResult<()>> + 'static {
        self.run_to_completion(self.clone().write_all(buf, position, WriteDurability::Written))
    }

    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = BufResult<()>> + 'static {
        self.run_to_completion(self.clone().write_all(buf, position, WriteDurability::Durable))
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let dma_file = Rc::clone(&self.dma_file);
        let running = self.core.run_to_completion(async move { dma_file.fdatasync().await });
        async move {
            let flushed = running.await.ok_or_else(shutdown_error)?;
            flushed.map_err(io::Error::from)
        }
    }

    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Arc::clone(&self.std_file);
        self.core.run_blocking(move || file.sync_all())
    }

    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Arc::clone(&self.std_file);
        self.core.run_blocking(move || file.set_len(bytes))
    }

    fn preallocate(&self, range: Range<u64>) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Arc::clone(&self.std_file);
        self.core.run_blocking(move || crate::sys::preallocate(file.as_fd(), range))
    }
}
