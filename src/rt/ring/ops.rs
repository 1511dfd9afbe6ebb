//! The io_uring operations of the runtime. Each is a safe function that passes its memory to the
//! driver, and returns that memory when the kernel is done.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::io;
use std::mem::zeroed;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use io_uring::{cqueue, opcode, squeue, types};

use super::driver::{RingDriver, RingOp};
use super::runtime::RingFile;
use super::slot::{OpCompletion, OpMemory};
use super::state::SubmissionChain;
use crate::AlignedBuf;
use crate::blocking_fs::FileAccess;
use crate::executor::{FlushScope, IoCursor};
use crate::send_parts::SendParts;
use crate::sys::RawSocketAddr;

/// The most bytes that one operation transfers. The kernel's own limit is a little below 2 GiB.
const OPERATION_BYTES_MAX: usize = 1 << 30;
/// The flag IORING_RECVSEND_POLL_FIRST: wait until the socket is ready before the first attempt.
const POLL_FIRST: u16 = 1;
/// The most slices in one gathered send (IOV_MAX).
const SLICES_MAX: usize = 1024;
/// The most finished sends whose memory a core keeps. One turn starts about this many at most.
const SPARE_SENDS_MAX: usize = 64;
/// The number of slices for which a finished send keeps its memory, which is 1 KiB.
const SPARE_SLICES_MAX: usize = 64;

/// Converts a completion's result, which is a count or a negated error number.
fn to_io_result(result: i32) -> io::Result<u32> {
    u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))
}

/// Extracts the buffer from the memory of a completed file operation.
fn into_aligned_buf(memory: OpMemory) -> AlignedBuf {
    let OpMemory::FileBuffer(buf) = memory else {
        unreachable!("the driver returns the memory that was submitted")
    };
    buf
}

/// Makes one read into `buf`, from the cursor up to the capacity. The buffer then ends after the
/// bytes that were read. Returns their number, which is 0 at the end of the file.
pub(super) async fn read(
    driver: &Rc<RingDriver>,
    file: &Rc<OwnedFd>,
    mut buf: AlignedBuf,
    cursor: IoCursor,
) -> (io::Result<u32>, AlignedBuf) {
    assert!(cursor.buffer_start <= buf.len() && cursor.buffer_start < buf.capacity());
    let spare_bytes = (buf.capacity() - cursor.buffer_start).min(OPERATION_BYTES_MAX);
    // SAFETY: inside the buffer's allocation, as asserted.
    let start = unsafe { buf.as_mut_ptr().add(cursor.buffer_start) };
    let entry = opcode::Read::new(types::Fd(file.as_raw_fd()), start, spare_bytes as u32)
        .offset(cursor.file_position)
        .build();

    // SAFETY: `start` has `spare_bytes` inside the buffer's heap memory, which the slot owns.
    let op =
        unsafe { driver.submit(file, OpMemory::FileBuffer(buf), SubmissionChain::Single(entry)) };
    let completion = op.await;

    let result = to_io_result(completion.results[0]);
    let mut buf = into_aligned_buf(completion.memory);
    if let Ok(count) = result {
        // SAFETY: the bytes before the cursor were read earlier, and the kernel has written the
        // others.
        unsafe { buf.set_filled(cursor.buffer_start + count as usize) };
    }
    (result, buf)
}

/// Builds the submission entry that writes `buf` from the cursor on, with these `RWF_*` flags.
fn write_entry(
    file: &RingFile,
    buf: &mut AlignedBuf,
    cursor: IoCursor,
    flags: i32,
) -> io_uring::squeue::Entry {
    assert!(cursor.buffer_start < buf.len());
    let count = (buf.len() - cursor.buffer_start).min(OPERATION_BYTES_MAX);
    // SAFETY: inside the buffer's allocation, as asserted.
    let start = unsafe { buf.as_mut_ptr().add(cursor.buffer_start) };

    let descriptor = types::Fd(file.descriptor().as_raw_fd());
    let entry = opcode::Write::new(descriptor, start, count as u32)
        .offset(cursor.file_position)
        .rw_flags(flags)
        .build();
    if file.access() == FileAccess::WriteThatMaySleep {
        // A worker of the kernel starts the write, and sleeps in place of the core.
        return entry.flags(squeue::Flags::ASYNC);
    }
    entry
}

/// Whether a write uses `RWF_DSYNC`, and so is durable without a separate flush.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    Plain,
    Dsync,
}

/// Makes one write of `buf` from the cursor on. Returns the number of bytes written.
pub(super) async fn write(
    file: &RingFile,
    mut buf: AlignedBuf,
    cursor: IoCursor,
    mode: WriteMode,
) -> (io::Result<u32>, AlignedBuf) {
    let flags = match mode {
        WriteMode::Plain => 0,
        WriteMode::Dsync => libc::RWF_DSYNC,
    };
    let entry = write_entry(file, &mut buf, cursor, flags);

    // SAFETY: the entry points into the buffer's heap memory, which the slot owns.
    let op = unsafe {
        file.reactor().submit(
            file.descriptor(),
            OpMemory::FileBuffer(buf),
            SubmissionChain::Single(entry),
        )
    };
    let completion = op.await;

    (to_io_result(completion.results[0]), into_aligned_buf(completion.memory))
}

/// The results of the two linked operations of [`write_and_flush`].
pub(super) struct LinkedWriteResults {
    /// The number of bytes written.
    pub(super) written: io::Result<u32>,
    /// The result of the flush. It is ECANCELED if the write failed or was short.
    pub(super) flushed: io::Result<u32>,
}

/// Makes one write of `buf` from the cursor on, linked to an fdatasync that starts only if all of
/// it is written.
pub(super) async fn write_and_flush(
    file: &RingFile,
    mut buf: AlignedBuf,
    cursor: IoCursor,
) -> (LinkedWriteResults, AlignedBuf) {
    let write = write_entry(file, &mut buf, cursor, 0);
    let flush = opcode::Fsync::new(types::Fd(file.descriptor().as_raw_fd()))
        .flags(types::FsyncFlags::DATASYNC)
        .build();

    // SAFETY: the write points into the buffer's heap memory, which the slot owns. The flush has no
    // pointers.
    let op = unsafe {
        file.reactor().submit(
            file.descriptor(),
            OpMemory::FileBuffer(buf),
            SubmissionChain::Linked(write, flush),
        )
    };
    let completion = op.await;

    let outcomes = LinkedWriteResults {
        written: to_io_result(completion.results[0]),
        flushed: to_io_result(completion.results[1]),
    };
    (outcomes, into_aligned_buf(completion.memory))
}

/// Runs fdatasync or fsync on a file.
pub(super) async fn flush(
    driver: &Rc<RingDriver>,
    file: &Rc<OwnedFd>,
    scope: FlushScope,
) -> io::Result<()> {
    let flags = match scope {
        FlushScope::Data => types::FsyncFlags::DATASYNC,
        FlushScope::All => types::FsyncFlags::empty(),
    };
    let entry = opcode::Fsync::new(types::Fd(file.as_raw_fd())).flags(flags).build();

    let completion = submit_without_memory(driver, file, entry).await;
    to_io_result(completion.results[0]).map(|_| ())
}

/// Submits an entry that contains no pointers.
fn submit_without_memory(
    driver: &Rc<RingDriver>,
    file: &Rc<OwnedFd>,
    entry: io_uring::squeue::Entry,
) -> RingOp {
    // SAFETY: the callers in this module build entries without pointers.
    unsafe { driver.submit(file, OpMemory::Nothing, SubmissionChain::Single(entry)) }
}

/// The state in which the last receive left a socket, which decides how the next one starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReceiveHint {
    /// The socket had more bytes than fitted, so the next receive tries at once.
    MoreData,
    /// The socket was drained, so the next receive first waits until it is readable.
    Drained,
}

/// Receives into the spare capacity of `buf`. Also returns the hint for the next receive.
pub(super) async fn receive(
    driver: &Rc<RingDriver>,
    socket: &Rc<OwnedFd>,
    mut buf: BytesMut,
    hint: ReceiveHint,
) -> (io::Result<usize>, BytesMut, ReceiveHint) {
    let spare = buf.spare_capacity_mut();
    assert!(!spare.is_empty(), "a receive needs spare capacity");
    let spare_bytes = spare.len().min(OPERATION_BYTES_MAX);

    let flags = match hint {
        ReceiveHint::MoreData => 0,
        ReceiveHint::Drained => POLL_FIRST,
    };
    let start = spare.as_mut_ptr().cast::<u8>();
    let entry = opcode::Recv::new(types::Fd(socket.as_raw_fd()), start, spare_bytes as u32)
        .ioprio(flags)
        .build();

    // SAFETY: `start` has `spare_bytes` of the buffer's heap memory. BytesMut doesn't move that
    // memory unless it is accessed, and the slot owns it.
    let op = unsafe {
        driver.submit(socket, OpMemory::ReceiveBuffer(buf), SubmissionChain::Single(entry))
    };
    let completion = op.await;
    let OpMemory::ReceiveBuffer(mut buf) = completion.memory else {
        unreachable!("the driver returns the memory that was submitted")
    };

    let hint = if cqueue::sock_nonempty(completion.flags) {
        ReceiveHint::MoreData
    } else {
        ReceiveHint::Drained
    };
    let result = to_io_result(completion.results[0]).map(|count| {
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
pub(super) struct VectoredSend {
    header: libc::msghdr,
    slices: Vec<libc::iovec>,
    parts: SendParts,
}

impl VectoredSend {
    fn new(parts: Vec<Bytes>) -> Self {
        Self {
            // SAFETY: all zeros is a valid, empty msghdr.
            header: unsafe { zeroed() },
            slices: Vec::with_capacity(parts.len().min(SLICES_MAX)),
            parts: SendParts::new(parts),
        }
    }

    /// Points the header at the next unsent slices. Returns false if everything is sent.
    fn prepare_next(&mut self) -> bool {
        self.slices.clear();
        let remaining = self.parts.remaining().take(SLICES_MAX);
        self.slices.extend(remaining.map(|slice| libc::iovec {
            iov_base: slice.as_ptr().cast_mut().cast(),
            iov_len: slice.len(),
        }));

        self.header.msg_iov = self.slices.as_mut_ptr();
        self.header.msg_iovlen = self.slices.len();
        !self.slices.is_empty()
    }
}

/// The memory of a core's finished sends, which later sends reuse. It holds none of their bytes.
#[derive(Default)]
#[expect(clippy::vec_box, reason = "the boxes are what is reused")]
pub(super) struct SpareSends(RefCell<Vec<Box<VectoredSend>>>);

impl SpareSends {
    /// Returns a send of `parts`, in spare memory if there is any.
    fn take(&self, parts: Vec<Bytes>) -> Box<VectoredSend> {
        let Some(mut message) = self.0.borrow_mut().pop() else {
            return Box::new(VectoredSend::new(parts));
        };
        message.parts = SendParts::new(parts);
        message
    }

    /// Releases the buffers of a send that the kernel has finished, and keeps its memory.
    fn recycle(&self, mut message: Box<VectoredSend>) {
        message.parts = SendParts::new(Vec::new());
        message.slices.clear();
        message.slices.shrink_to(SPARE_SLICES_MAX);

        let mut spares = self.0.borrow_mut();
        if spares.len() < SPARE_SENDS_MAX {
            spares.push(message);
        }
    }
}

/// Sends all parts in order. A partial send is resumed after its last byte.
pub(super) async fn send(
    driver: &Rc<RingDriver>,
    socket: &Rc<OwnedFd>,
    parts: Vec<Bytes>,
) -> io::Result<()> {
    let mut message = driver.spare_sends.take(parts);
    while message.prepare_next() {
        // With MSG_WAITALL, the kernel itself resumes most partial sends.
        let entry = opcode::SendMsg::new(types::Fd(socket.as_raw_fd()), &raw const message.header)
            .flags((libc::MSG_NOSIGNAL | libc::MSG_WAITALL) as u32)
            .build();

        // SAFETY: the header, the slices and their bytes are on the heap, and the box owns them.
        let op = unsafe {
            driver.submit(socket, OpMemory::Send(message), SubmissionChain::Single(entry))
        };
        let completion: OpCompletion = op.await;
        let OpMemory::Send(returned) = completion.memory else {
            unreachable!("the driver returns the memory that was submitted")
        };
        message = returned;

        match to_io_result(completion.results[0]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => message.parts.advance(count as usize),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    driver.spare_sends.recycle(message);
    Ok(())
}

/// Connects `socket` to `address`.
pub(super) async fn connect(
    driver: &Rc<RingDriver>,
    socket: &Rc<OwnedFd>,
    address: SocketAddr,
) -> io::Result<()> {
    let raw = Box::new(RawSocketAddr::new(address));
    let entry =
        opcode::Connect::new(types::Fd(socket.as_raw_fd()), raw.as_ptr(), raw.len()).build();

    // SAFETY: the address is on the heap, owned by the box.
    let op =
        unsafe { driver.submit(socket, OpMemory::Address(raw), SubmissionChain::Single(entry)) };
    to_io_result(op.await.results[0]).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finished_send_releases_its_bytes_and_leaves_its_memory_to_the_next() {
        let spares = SpareSends::default();
        let bytes = Bytes::from(vec![7; 10]);
        let mut first = spares.take(vec![bytes.clone(); SLICES_MAX]);
        assert!(first.prepare_next());
        first.parts.advance(10 * SLICES_MAX);
        let address = &raw const *first;
        spares.recycle(first);
        assert!(bytes.is_unique());

        let mut second = spares.take(vec![Bytes::from_static(b"abc")]);
        assert_eq!(&raw const *second, address);
        assert_eq!(second.slices.capacity(), SPARE_SLICES_MAX);
        assert!(second.prepare_next());
        assert_eq!((second.header.msg_iovlen, second.slices[0].iov_len), (1, 3));
    }

    #[test]
    fn a_burst_of_sends_leaves_a_bounded_number_of_spares() {
        let spares = SpareSends::default();
        let burst = Vec::from_iter((0..2 * SPARE_SENDS_MAX).map(|_| spares.take(Vec::new())));
        burst.into_iter().for_each(|message| spares.recycle(message));
        assert_eq!(spares.0.borrow().len(), SPARE_SENDS_MAX);
    }

    #[test]
    fn many_parts_go_in_rounds() {
        let mut message = VectoredSend::new(vec![Bytes::from_static(b"x"); SLICES_MAX + 1]);
        assert!(message.prepare_next());
        assert_eq!(message.slices.len(), SLICES_MAX);

        message.parts.advance(SLICES_MAX);
        assert!(message.prepare_next());
        assert_eq!(message.slices.len(), 1);

        message.parts.advance(1);
        assert!(!message.prepare_next());
    }
}
