//! The system calls that only this runtime makes, each wrapped once. Linux 4.7 has them all.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::ptr::null_mut;
use std::time::Duration;

use bytes::{BufMut, BytesMut};

use crate::AlignedBuf;
use crate::executor::At;
use crate::sys::{RawAddress, check};

pub(super) type Event = libc::epoll_event;

/// Whether a call waits for the first event.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    No = 0,
    Yes = -1,
}

fn count(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

pub(super) fn epoll() -> io::Result<OwnedFd> {
    // SAFETY: takes no pointers. The descriptor is new, and owned by nobody else.
    unsafe { check(libc::epoll_create1(libc::EPOLL_CLOEXEC)).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Asks for an event with this token whenever one of `interest` happens: edge-triggered.
pub(super) fn watch(
    epoll: &OwnedFd,
    fd: &impl AsRawFd,
    interest: i32,
    token: u64,
) -> io::Result<()> {
    let mut event = Event {
        events: (interest | libc::EPOLLET).cast_unsigned(),
        u64: token,
    };
    let epoll = epoll.as_raw_fd();
    let fd = fd.as_raw_fd();
    // SAFETY: the pointer is to a live local.
    check(unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_ADD, fd, &raw mut event) }).map(drop)
}

/// Also discards the events of `fd` that nobody has fetched yet.
pub(super) fn unwatch(epoll: &OwnedFd, fd: &impl AsRawFd) -> io::Result<()> {
    let epoll = epoll.as_raw_fd();
    let fd = fd.as_raw_fd();
    // SAFETY: a removal doesn't read the event.
    check(unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_DEL, fd, null_mut()) }).map(drop)
}

/// Fills the start of `events`, and returns with how many.
pub(super) fn fetch(epoll: &OwnedFd, events: &mut [Event], wait: Wait) -> io::Result<usize> {
    let room = i32::try_from(events.len()).unwrap_or(i32::MAX);
    // SAFETY: the slice has room for so many events.
    let found =
        unsafe { libc::epoll_wait(epoll.as_raw_fd(), events.as_mut_ptr(), room, wait as i32) };
    count(found as isize)
}

/// A timer on the clock of [`crate::sys::monotonic`].
pub(super) fn timer() -> io::Result<OwnedFd> {
    let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
    // SAFETY: takes no pointers. The descriptor is new, and owned by nobody else.
    unsafe {
        check(libc::timerfd_create(libc::CLOCK_BOOTTIME, flags)).map(|fd| OwnedFd::from_raw_fd(fd))
    }
}

/// Makes the timer expire once, after this time. Replaces what was set before.
pub(super) fn set_timer(timer: &OwnedFd, after: Duration) -> io::Result<()> {
    // Zero would switch it off.
    let after = after.max(Duration::from_nanos(1));
    let time = libc::itimerspec {
        it_interval: libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        },
        it_value: libc::timespec {
            tv_sec: after.as_secs().try_into().map_err(io::Error::other)?,
            tv_nsec: after.subsec_nanos().into(),
        },
    };
    // SAFETY: the pointer is to a live local, and the former setting is not asked for.
    check(unsafe { libc::timerfd_settime(timer.as_raw_fd(), 0, &raw const time, null_mut()) })
        .map(drop)
}

/// Starts to connect a socket that doesn't block.
pub(super) fn start_connecting(socket: &impl AsRawFd, address: SocketAddr) -> io::Result<()> {
    let raw = RawAddress::new(address);
    // SAFETY: the address lives through the call and its length is right.
    match check(unsafe { libc::connect(socket.as_raw_fd(), raw.as_ptr(), raw.len()) }) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        _ => Ok(()),
    }
}

/// Appends what has arrived, up to the spare capacity. `WouldBlock` if that is nothing.
pub(super) fn receive_now(socket: &impl AsRawFd, buf: &mut BytesMut) -> io::Result<usize> {
    let spare = buf.spare_capacity_mut();
    let start = spare.as_mut_ptr().cast();
    let room = spare.len();
    // SAFETY: `start` has `room` spare bytes, and the kernel has written those that it counts.
    unsafe {
        let received = count(libc::recv(
            socket.as_raw_fd(),
            start,
            room,
            libc::MSG_DONTWAIT,
        ))?;
        buf.advance_mut(received);
        Ok(received)
    }
}

/// One read into `buf[at.skip..capacity]`. The buffer then ends behind the bytes that arrived.
pub(super) fn read(file: &File, buf: &mut AlignedBuf, at: At) -> io::Result<usize> {
    assert!(at.skip <= buf.len() && at.skip < buf.capacity());
    let position = at.position.try_into().map_err(io::Error::other)?;
    let room = buf.capacity() - at.skip;
    // SAFETY: inside the buffer's allocation, as asserted. The bytes before `skip` were read before, and the kernel has
    // written those that it counts.
    unsafe {
        let start = buf.as_mut_ptr().add(at.skip).cast();
        let read = count(libc::pread(file.as_raw_fd(), start, room, position))?;
        buf.set_filled(at.skip + read);
        Ok(read)
    }
}

/// One write whose bytes are durable when it returns.
pub(super) fn write_dsync(file: &File, bytes: &[u8], position: u64) -> io::Result<usize> {
    let position = position.try_into().map_err(io::Error::other)?;
    let slice = libc::iovec {
        iov_base: bytes.as_ptr().cast_mut().cast(),
        iov_len: bytes.len(),
    };
    // SAFETY: the one slice names bytes that live through the call, and a write only reads them.
    count(unsafe {
        libc::pwritev2(
            file.as_raw_fd(),
            &raw const slice,
            1,
            position,
            libc::RWF_DSYNC,
        )
    })
}
