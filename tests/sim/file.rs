//! Direct I/O on the files of a simulated disk.

use std::future::Future;
use std::io;
use std::sync::Arc;

use corelog_rt::AlignedBuf;
use corelog_rt::backend::FileBackend;

use crate::disk::{Data, Inode};
use crate::request::{Reply, Request};
use crate::runtime::SimRuntime;

/// Linux's error number for a write to a file that is open only for reading.
const EBADF: i32 = 9;

/// A simulated file that is open for direct I/O.
#[derive(Clone)]
pub(crate) struct SimFile {
    rt: SimRuntime,
    inode: Inode,
    writable: bool,
    alignment: u32,
    /// The write lock, which is held until the last clone is dropped.
    _lock: Option<Arc<()>>,
}

/// Asserts that a reply carries no data.
fn done/*>expect_done*/(reply: Reply) {
    assert!(matches!(reply, Reply::Done));
}

impl SimFile {
    /// Wraps an opened inode. The file is writable if `lock` holds its write lock.
    pub(crate) fn new(rt: SimRuntime, inode: Inode, lock: Option<Arc<()>>) -> Self {
        let alignment = rt.host().disk(|disk| disk.alignment);
        Self {
            rt,
            inode,
            alignment,
            writable: lock.is_some(),
            _lock: lock,
        }
    }

    fn assert_aligned(&self, bytes: u64) {
        assert_eq!(
            bytes % u64::from(self.alignment),
            0,
            "direct I/O is aligned"
        );
    }

    /// Writes `buf` at `position`, as the plain or durable write that `make_request` builds.
    /// Returns the buffer with the result.
    #[track_caller]
    fn put/*>submit_write*/(
        &self,
        buf: AlignedBuf,
        position: u64,
        make_request: fn(Inode, Data) -> Request,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + use<> + 'static {
        self.assert_aligned(position);
        self.assert_aligned(buf.len() as u64);
        let writable = self.writable;
        // Don't move this into a closure: `#[track_caller]` would report the closure as the call
        // site.
        let reply = if writable && !buf.is_empty() {
            Some(self.rt.ask(make_request(self.inode, Data::new(position, &buf))))
        } else {
            None
        };
        async move {
            match reply {
                Some(reply) => (reply.await.map(done), buf),
                None if writable => (Ok(()), buf),
                None => (Err(io::Error::from_raw_os_error(EBADF)), buf),
            }
        }
    }
}

impl FileBackend for SimFile {
    fn alignment(&self) -> u32 {
        self.alignment
    }

    fn is_unlinked(&self) -> bool {
        self.rt.host().disk(|disk| disk.is_unlinked(self.inode))
    }

    #[track_caller]
    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static {
        let reply = self.rt.ask(Request::Bytes(self.inode));
        async move { reply.await.map(Reply::bytes) }
    }

    #[track_caller]
    fn read(
        &self,
        mut buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + 'static {
        self.assert_aligned(position);
        self.assert_aligned(buf.capacity() as u64);
        let reply = self.rt.ask(Request::Read {
            file: self.inode,
            position,
            room: buf.capacity(),
        });
        async move {
            buf.set_len(0);
            let result = reply.await.map(|reply| {
                let content = reply.content();
                buf.extend_from_slice(&content);
                content.len() as u32
            });
            (result, buf)
        }
    }

    #[track_caller]
    fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        self.put(buf, position, |file, data| Request::Write { file, data })
    }

    #[track_caller]
    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static {
        self.put(buf, position, |file, data| Request::Commit { file, data })
    }

    #[track_caller]
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let flush = Request::Flush {
            file: self.inode,
            upto: 0,
        };
        let reply = self.rt.ask(flush);
        async move { reply.await.map(done) }
    }

    #[track_caller]
    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let flush = Request::Flush {
            file: self.inode,
            upto: 0,
        };
        let reply = self.rt.ask(flush);
        async move { reply.await.map(done) }
    }

    #[track_caller]
    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.inode;
        let reply = self.rt.ask(Request::SetBytes { file, bytes });
        async move { reply.await.map(done) }
    }
}

impl SimFile {
    /// Builds the request for a buffered write of a whole small file. Its length need not be
    /// aligned.
    pub(crate) fn small/*>whole_file_write*/(&self, bytes: &[u8]) -> Request {
        Request::Write {
            file: self.inode,
            data: Data::new(0, bytes),
        }
    }
}
