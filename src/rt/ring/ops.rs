//! The io_uring operations of the runtime. Each is a safe function that passes its memory to the
//! driver, and returns that memory when the kernel is done.

#![allow(unsafe_code)]

use std::io;
use std::mem::zeroed;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use io_uring::{cqueue, opcode, types};

use super::driver::{Driver, Op};
use super::slot::{Done, Keep};
use super::state::Chain;
use crate::AlignedBuf;
use crate::executor::{At, Flush};
use crate::parts::Parts;
use crate::sys::RawAddress;

/// The most bytes that one operation transfers. The kernel's own limit is a little below 2 GiB.
const OPERATION_BYTES_MAX: usize = 1 << 30;
/// The flag IORING_RECVSEND_POLL_FIRST: wait until the socket is ready before the first attempt.
const POLL_FIRST: u16 = 1;
/// The most slices in one gathered send (IOV_MAX).
const SLICES_MAX: usize = 1024;

/// Converts a completion's result, which is a count or a negated error number.
fn outcome/*>to_io_result*/(result: i32) -> io::Result<u32> {
    u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))
}

/// Extracts the buffer from the memory of a completed file operation.
fn aligned/*>into_aligned_buf*/(memory: Keep) -> AlignedBuf {
    let Keep::Aligned(buf) = memory else {
        unreachable!("the driver returns the memory that was submitted")
    };
    buf
}

/// Makes one read into `buf`, from the cursor up to the capacity. The buffer then ends after the
/// bytes that were read. Returns their number, which is 0 at the end of the file.
pub(super) async fn read(
    driver: &Rc<Driver>,
    file: &Rc<OwnedFd>,
    mut buf: AlignedBuf,
    cursor: At,
) -> (io::Result<u32>, AlignedBuf) {
    assert!(cursor.skip <= buf.len() && cursor.skip < buf.capacity());
    let spare_bytes = (buf.capacity() - cursor.skip).min(OPERATION_BYTES_MAX);
    // SAFETY: inside the buffer's allocation, as asserted.
    let start = unsafe { buf.as_mut_ptr().add(cursor.skip) };
    let entry = opcode::Read::new(types::Fd(file.as_raw_fd()), start, spare_bytes as u32)
        .offset(cursor.position)
        .build();
    // SAFETY: `start` has `spare_bytes` inside the buffer's heap memory, which the slot owns.
    let op = unsafe { driver.submit(file, Keep::Aligned(buf), Chain::One(entry)) };
    let completion = op.await;
    let result = outcome(completion.results[0]);
    let mut buf = aligned(completion.keep);
    if let Ok(count) = result {
        // SAFETY: the bytes before the cursor were read earlier, and the kernel has written the
        // others.
        unsafe { buf.set_filled(cursor.skip + count as usize) };
    }
    (result, buf)
}

/// Builds the submission entry that writes `buf` from the cursor on, with these `RWF_*` flags.
fn write_entry(
    file: &Rc<OwnedFd>,
    buf: &mut AlignedBuf,
    cursor: At,
    flags: i32,
) -> io_uring::squeue::Entry {
    assert!(cursor.skip < buf.len());
    let count = (buf.len() - cursor.skip).min(OPERATION_BYTES_MAX);
    // SAFETY: inside the buffer's allocation, as asserted.
    let start = unsafe { buf.as_mut_ptr().add(cursor.skip) };
    opcode::Write::new(types::Fd(file.as_raw_fd()), start, count as u32)
        .offset(cursor.position)
        .rw_flags(flags)
        .build()
}

/// Whether a write uses `RWF_DSYNC`, and so is durable without a separate flush.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Durable/*>WriteMode*/ {
    No/*>Plain*/,
    Yes/*>Dsync*/,
}

/// Makes one write of `buf` from the cursor on. Returns the number of bytes written.
pub(super) async fn write(
    driver: &Rc<Driver>,
    file: &Rc<OwnedFd>,
    mut buf: AlignedBuf,
    cursor: At,
    mode: Durable,
) -> (io::Result<u32>, AlignedBuf) {
    let flags = match mode {
        Durable::No => 0,
        Durable::Yes => libc::RWF_DSYNC,
    };
    let entry = write_entry(file, &mut buf, cursor, flags);
    // SAFETY: the entry points into the buffer's heap memory, which the slot owns.
    let op = unsafe { driver.submit(file, Keep::Aligned(buf), Chain::One(entry)) };
    let completion = op.await;
    (outcome(completion.results[0]), aligned(completion.keep))
}

/// The results of the two linked operations of [`write_flush`].
pub(super) struct WriteFlush/*>LinkedWriteResults*/ {
    /// The number of bytes written.
    pub(super) written: io::Result<u32>,
    /// The result of the flush. It is ECANCELED if the write failed or was short.
    pub(super) flushed: io::Result<u32>,
}

/// Makes one write of `buf` from the cursor on, linked to an fdatasync that starts only if all of
/// it is written.
pub(super) async fn write_flush/*>write_and_flush*/(
    driver: &Rc<Driver>,
    file: &Rc<OwnedFd>,
    mut buf: AlignedBuf,
    cursor: At,
) -> (WriteFlush, AlignedBuf) {
    let write = write_entry(file, &mut buf, cursor, 0);
    let flush = opcode::Fsync::new(types::Fd(file.as_raw_fd()))
        .flags(types::FsyncFlags::DATASYNC)
        .build();
    // SAFETY: the write points into the buffer's heap memory, which the slot owns. The flush has no
    // pointers.
    let op = unsafe { driver.submit(file, Keep::Aligned(buf), Chain::Linked(write, flush)) };
    let completion = op.await;
    let outcomes = WriteFlush {
        written: outcome(completion.results[0]),
        flushed: outcome(completion.results[1]),
    };
    (outcomes, aligned(completion.keep))
}

/// Runs fdatasync or fsync on a file.
pub(super) async fn flush(driver: &Rc<Driver>, file: &Rc<OwnedFd>, scope: Flush) -> io::Result<()> {
    let flags = match scope {
        Flush::Data => types::FsyncFlags::DATASYNC,
        Flush::All => types::FsyncFlags::empty(),
    };
    let entry = opcode::Fsync::new(types::Fd(file.as_raw_fd()))
        .flags(flags)
        .build();
    let completion = plain(driver, file, entry).await;
    outcome(completion.results[0]).map(|_| ())
}

/// Submits an entry that contains no pointers.
fn plain/*>submit_without_memory*/(driver: &Rc<Driver>, file: &Rc<OwnedFd>, entry: io_uring::squeue::Entry) -> Op {
    // SAFETY: the callers in this module build entries without pointers.
    unsafe { driver.submit(file, Keep::Nothing, Chain::One(entry)) }
}

/// The state in which the last receive left a socket, which decides how the next one starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expect/*>ReceiveHint*/ {
    /// The socket had more bytes than fitted, so the next receive tries at once.
    Data/*>MoreData*/,
    /// The socket was drained, so the next receive first waits until it is readable.
    Silence/*>Drained*/,
}

/// Receives into the spare capacity of `buf`. Also returns the hint for the next receive.
pub(super) async fn receive(
    driver: &Rc<Driver>,
    socket: &Rc<OwnedFd>,
    mut buf: BytesMut,
    hint: Expect,
) -> (io::Result<usize>, BytesMut, Expect) {
    let spare = buf.spare_capacity_mut();
    assert!(!spare.is_empty(), "a receive needs spare capacity");
    let spare_bytes = spare.len().min(OPERATION_BYTES_MAX);
    let flags = match hint {
        Expect::Data => 0,
        Expect::Silence => POLL_FIRST,
    };
    let start = spare.as_mut_ptr().cast::<u8>();
    let entry = opcode::Recv::new(types::Fd(socket.as_raw_fd()), start, spare_bytes as u32)
        .ioprio(flags)
        .build();
    // SAFETY: `start` has `spare_bytes` of the buffer's heap memory. BytesMut doesn't move that
    // memory unless it is accessed, and the slot owns it.
    let op = unsafe { driver.submit(socket, Keep::Chunk(buf), Chain::One(entry)) };
    let completion = op.await;
    let Keep::Chunk(mut buf) = completion.keep else {
        unreachable!("the driver returns the memory that was submitted")
    };
    let hint = if cqueue::sock_nonempty(completion.flags) {
        Expect::Data
    } else {
        Expect::Silence
    };
    let result = outcome(completion.results[0]).map(|count| {
        let count = count as usize;
        assert!(count <= spare_bytes);
        // SAFETY: the kernel has written `count` bytes into the spare capacity.
        unsafe { buf.advance_mut(count) };
        count
    });
    (result, buf, hint)
}

/// The buffers of a vectored send, with the `msghdr` and iovecs that describe the unsent bytes to
/// the kernel.
pub(super) struct Gather/*>VectoredSend*/ {
    header: libc::msghdr,
    slices: Vec<libc::iovec>,
    parts: Parts,
}

impl Gather {
    fn new(parts: Vec<Bytes>) -> Self {
        Self {
            // SAFETY: all zeros is a valid, empty msghdr.
            header: unsafe { zeroed() },
            slices: Vec::with_capacity(parts.len().min(SLICES_MAX)),
            parts: Parts::new(parts),
        }
    }

    /// Points the header at the next unsent slices. Returns false if everything is sent.
    fn prepare/*>prepare_next*/(&mut self) -> bool {
        self.slices.clear();
        let remaining = self.parts.left().take(SLICES_MAX);
        self.slices.extend(remaining.map(|slice| libc::iovec {
            iov_base: slice.as_ptr().cast_mut().cast(),
            iov_len: slice.len(),
        }));
        self.header.msg_iov = self.slices.as_mut_ptr();
        self.header.msg_iovlen = self.slices.len();
        !self.slices.is_empty()
    }
}

/// Sends all parts in order. A partial send is resumed after its last byte.
pub(super) async fn send(
    driver: &Rc<Driver>,
    socket: &Rc<OwnedFd>,
    parts: Vec<Bytes>,
) -> io::Result<()> {
    let mut message = Box::new(Gather::new(parts));
    while message.prepare() {
        // With MSG_WAITALL, the kernel itself resumes most partial sends.
        let entry = opcode::SendMsg::new(types::Fd(socket.as_raw_fd()), &raw const message.header)
            .flags((libc::MSG_NOSIGNAL | libc::MSG_WAITALL) as u32)
            .build();
        // SAFETY: the header, the slices and their bytes are on the heap, and the box owns them.
        let op = unsafe { driver.submit(socket, Keep::Gather(message), Chain::One(entry)) };
        let completion: Done = op.await;
        let Keep::Gather(returned) = completion.keep else {
            unreachable!("the driver returns the memory that was submitted")
        };
        message = returned;
        match outcome(completion.results[0]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => message.parts.advance(count as usize),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Connects `socket` to `address`.
pub(super) async fn connect(
    driver: &Rc<Driver>,
    socket: &Rc<OwnedFd>,
    address: SocketAddr,
) -> io::Result<()> {
    let raw = Box::new(RawAddress::new(address));
    let entry =
        opcode::Connect::new(types::Fd(socket.as_raw_fd()), raw.as_ptr(), raw.len()).build();
    // SAFETY: the address is on the heap, owned by the box.
    let op = unsafe { driver.submit(socket, Keep::Address(raw), Chain::One(entry)) };
    outcome(op.await.results[0]).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_parts_go_in_rounds() {
        let mut message = Gather::new(vec![Bytes::from_static(b"x"); SLICES_MAX + 1]);
        assert!(message.prepare());
        assert_eq!(message.slices.len(), SLICES_MAX);
        message.parts.advance(SLICES_MAX);
        assert!(message.prepare());
        assert_eq!(message.slices.len(), 1);
        message.parts.advance(1);
        assert!(!message.prepare());
    }
}
