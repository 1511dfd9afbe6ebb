//! System calls that std does not have, each wrapped once.

#![allow(unsafe_code)]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, IoSlice};
use std::mem::{MaybeUninit, zeroed};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use corelog_base::{Monotonic, TimestampMs};

use crate::FileSystemSpace;

/// The most connections that the kernel queues for a listener until they are accepted.
const BACKLOG: libc::c_int = 1024;
const CPU_SET_BYTES: usize = size_of::<libc::cpu_set_t>();
/// The type that `statfs` reports for ramfs.
const RAMFS_MAGIC: i64 = 0x8584_58f6;

/// Returns a system call's result, or the error in `errno` if the result is negative.
pub(crate) fn check_errno(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}

/// Reads CLOCK_BOOTTIME. Unlike CLOCK_MONOTONIC, it advances while the machine is suspended, so
/// leases expire on time.
pub(crate) fn monotonic() -> Monotonic {
    let time = read_clock(libc::CLOCK_BOOTTIME);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Monotonic(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// Returns the CPU time of the calling thread, including its time in the kernel.
pub(crate) fn thread_cpu_time() -> Duration {
    read_cpu_clock(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// Returns the CPU time of all threads of this process, including the kernel's workers for its
/// rings.
pub(crate) fn process_cpu_time() -> Duration {
    read_cpu_clock(libc::CLOCK_PROCESS_CPUTIME_ID)
}

fn read_cpu_clock(id: libc::clockid_t) -> Duration {
    let time = read_clock(id);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Returns how often the threads of this process have gone to sleep.
pub(crate) fn process_sleep_count() -> u64 {
    // SAFETY: the usage consists of integers, and the pointer is to a live local.
    let usage = unsafe {
        let mut usage: libc::rusage = zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    u64::try_from(usage.ru_nvcsw).unwrap_or(0)
}

/// Returns the size of a small page of memory.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: takes no pointers.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(bytes).expect("Linux reports its page size")
}

/// Reads the wall clock, CLOCK_REALTIME.
pub(crate) fn wall() -> TimestampMs {
    let time = read_clock(libc::CLOCK_REALTIME);
    TimestampMs(time.tv_sec * 1000 + time.tv_nsec / 1_000_000)
}

/// Calls `clock_gettime` for a clock that must exist.
fn read_clock(id: libc::clockid_t) -> libc::timespec {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live local of the right type.
    let result = unsafe { libc::clock_gettime(id, &raw mut time) };
    assert_eq!(result, 0, "the clock exists");
    time
}

/// Sets the calling thread's nice value to that of the main thread plus `nice_increment`. It also
/// selects SCHED_BATCH, so that the thread never preempts another when it wakes.
pub(crate) fn lower_priority(nice_increment: libc::c_int) -> io::Result<()> {
    // SAFETY: the parameters are integers, for which zero is valid, and the pointer is to a live
    // local. On Linux, 0 is the calling thread, and the id of the process is its main thread.
    unsafe {
        let nice = libc::getpriority(libc::PRIO_PROCESS, std::process::id());
        let lowered = check_errno(libc::setpriority(libc::PRIO_PROCESS, 0, nice + nice_increment));

        let parameters: libc::sched_param = zeroed();
        check_errno(libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters))
            .and(lowered)?;
    }
    Ok(())
}

/// Lowers the calling thread's priority, and lets any thread that wakes up preempt it at once.
///
/// From Linux 6.12 on, a thread preempts one with a longer time slice. SCHED_IDLE would do that
/// too, but could starve a thread that holds a lock of the kernel.
pub(crate) fn give_way_to_waking_threads() -> io::Result<()> {
    /// The longest time slice that Linux allows.
    const SLICE_NANOS: u64 = 100_000_000;
    /// This leaves the thread a tenth of a busy CPU.
    const NICE_INCREMENT: i32 = 10;

    // SAFETY: the attributes are integers, for which zero is valid, and the pointer is to a live
    // local of the stated size. On Linux, 0 is the calling thread.
    let result = unsafe {
        let attributes = libc::sched_attr {
            size: size_of::<libc::sched_attr>() as u32,
            sched_policy: libc::SCHED_BATCH as u32,
            sched_nice: libc::getpriority(libc::PRIO_PROCESS, 0) + NICE_INCREMENT,
            sched_runtime: SLICE_NANOS,
            ..zeroed()
        };
        libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0)
    };
    check_errno(result as libc::c_int).map(drop)
}

/// Faults the pages of a range in for writing, without changing them. `address` must be aligned to
/// a page.
pub(crate) fn populate_memory(address: usize, bytes: usize) -> io::Result<()> {
    let start = std::ptr::without_provenance_mut(address);
    // SAFETY: this advice neither reads nor changes any content, so other threads may use the
    // range. It fails where nothing is mapped, or the mapping is not writable.
    check_errno(unsafe { libc::madvise(start, bytes, libc::MADV_POPULATE_WRITE) }).map(drop)
}

/// Returns the ascending CPUs of the main thread, which is never pinned.
pub(crate) fn process_cpus() -> io::Result<Vec<usize>> {
    // SAFETY: a set is an array of integers, the pointer is to a live local of that size, and each
    // CPU is within the set.
    unsafe {
        let mut allowed: libc::cpu_set_t = zeroed();
        let result = libc::sched_getaffinity(libc::getpid(), CPU_SET_BYTES, &raw mut allowed);
        check_errno(result)?;
        let cpus = 0..8 * CPU_SET_BYTES;
        Ok(cpus.filter(|cpu| libc::CPU_ISSET(*cpu, &allowed)).collect())
    }
}

/// Returns these CPUs in the form that the kernel takes.
pub(crate) fn cpu_set(cpus: &[usize]) -> libc::cpu_set_t {
    // SAFETY: a set is an array of integers, and each CPU is within the set.
    unsafe {
        let mut set: libc::cpu_set_t = zeroed();
        for cpu in cpus.iter().filter(|cpu| **cpu < 8 * CPU_SET_BYTES) {
            libc::CPU_SET(*cpu, &mut set);
        }
        set
    }
}

/// Confines the calling thread to these CPUs. It runs on one of them when this returns.
pub(crate) fn set_affinity(cpus: &[usize]) -> io::Result<()> {
    let set = cpu_set(cpus);
    // SAFETY: the pointer is to a live local of the stated size.
    check_errno(unsafe { libc::sched_setaffinity(0, CPU_SET_BYTES, &raw const set) }).map(drop)
}

/// Sets the calling thread's affinity to the main thread's CPUs without `avoided`. If that leaves
/// none, it uses all of them.
pub(crate) fn set_affinity_avoiding(avoided: &[usize]) -> io::Result<()> {
    let allowed = process_cpus()?;
    let mut spare = allowed.clone();
    spare.retain(|cpu| !avoided.contains(cpu));
    set_affinity(if spare.is_empty() { &allowed } else { &spare })
}

/// Lets another thread of this CPU run.
pub(crate) fn yield_cpu() {
    // SAFETY: takes nothing and cannot fail on Linux.
    unsafe { libc::sched_yield() };
}

/// Returns the alignment that statx reports for direct I/O, in bytes. Returns `None` if the kernel
/// or the file system doesn't report it.
pub(crate) fn direct_io_alignment(file: &File) -> Option<u32> {
    let mut stat = MaybeUninit::<libc::statx>::zeroed();
    // SAFETY: the descriptor is open, the path is an empty C string as AT_EMPTY_PATH wants, and
    // the result has room for a statx.
    let result = unsafe {
        libc::statx(
            file.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            libc::STATX_DIOALIGN,
            stat.as_mut_ptr(),
        )
    };
    if result != 0 {
        return None;
    }

    // SAFETY: every bit pattern is a statx, and it was zeroed before.
    let stat = unsafe { stat.assume_init() };
    (stat.stx_mask & libc::STATX_DIOALIGN != 0)
        .then(|| stat.stx_dio_offset_align.max(stat.stx_dio_mem_align))
}

/// Returns the size and free space of the file system that contains `path`.
pub(crate) fn space(path: &Path) -> io::Result<FileSystemSpace> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the path ends in a zero and the result has room for a statvfs.
    check_errno(unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) })?;
    // SAFETY: every bit pattern is a statvfs, and it was zeroed before.
    let stat = unsafe { stat.assume_init() };

    Ok(FileSystemSpace {
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        reserved_bytes: stat.f_bfree.saturating_sub(stat.f_bavail).saturating_mul(stat.f_frsize),
    })
}

/// Whether `path` is on tmpfs or ramfs.
pub(crate) fn is_memory_backed(path: &Path) -> io::Result<bool> {
    const MEMORY_FILE_SYSTEMS: [i64; 2] = [libc::TMPFS_MAGIC, RAMFS_MAGIC];

    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: the path ends in a zero and the result has room for a statfs.
    check_errno(unsafe { libc::statfs(path.as_ptr(), stat.as_mut_ptr()) })?;

    // SAFETY: every bit pattern is a statfs, and it was zeroed before.
    let stat = unsafe { stat.assume_init() };
    Ok(MEMORY_FILE_SYSTEMS.contains(&stat.f_type))
}

/// Gives a file private copies of the blocks that it shares with other files. Does nothing if the
/// file system doesn't share blocks.
pub(crate) fn unshare_blocks(file: &File) -> io::Result<()> {
    let bytes = file.metadata()?.len();
    if bytes == 0 {
        return Ok(());
    }

    let bytes = libc::off_t::try_from(bytes).map_err(io::Error::other)?;
    let mode = libc::FALLOC_FL_UNSHARE_RANGE;
    // SAFETY: the descriptor is open; takes no pointers.
    match check_errno(unsafe { libc::fallocate(file.as_raw_fd(), mode, 0, bytes) }) {
        Err(error) if !matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL)) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// Allocates blocks for a range of a file, without changing the file's length.
pub(crate) fn preallocate(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<()> {
    let start = libc::off_t::try_from(range.start).map_err(io::Error::other)?;
    let bytes = libc::off_t::try_from(range.end - range.start).map_err(io::Error::other)?;
    let mode = libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: the descriptor is open; takes no pointers.
    check_errno(unsafe { libc::fallocate(file.as_raw_fd(), mode, start, bytes) }).map(drop)
}

/// Returns the length of an open file.
pub(crate) fn file_bytes(file: BorrowedFd<'_>) -> io::Result<u64> {
    u64::try_from(fstat(file)?.st_size).map_err(io::Error::other)
}

/// Whether an open file is known to have no name left.
pub(crate) fn is_unlinked(file: BorrowedFd<'_>) -> bool {
    fstat(file).is_ok_and(|stat| stat.st_nlink == 0)
}

/// Returns the metadata of an open file.
fn fstat(file: BorrowedFd<'_>) -> io::Result<libc::stat> {
    let mut stat = MaybeUninit::<libc::stat>::zeroed();
    // SAFETY: the descriptor is open and the result has room for a stat.
    check_errno(unsafe { libc::fstat(file.as_raw_fd(), stat.as_mut_ptr()) })?;
    // SAFETY: every bit pattern is a stat, and it was zeroed before.
    Ok(unsafe { stat.assume_init() })
}

/// Creates a non-blocking eventfd, which other threads signal to wake a core.
pub(crate) fn create_eventfd() -> io::Result<OwnedFd> {
    // SAFETY: takes no pointers.
    let fd = check_errno(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) })?;
    // SAFETY: just made, owned by nobody else.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Increments an eventfd's counter. Errors are ignored, because a full counter wakes the reader
/// too.
pub(crate) fn signal_eventfd(eventfd: &OwnedFd) {
    let increment = 1u64.to_ne_bytes();
    // SAFETY: eight readable bytes.
    unsafe { libc::write(eventfd.as_raw_fd(), increment.as_ptr().cast(), increment.len()) };
}

/// A socket address in the layout that system calls expect.
pub(crate) struct RawSocketAddr {
    storage: libc::sockaddr_storage,
    len: libc::socklen_t,
}

impl RawSocketAddr {
    pub(crate) fn new(address: SocketAddr) -> Self {
        // SAFETY: all zeros is a sockaddr_storage.
        let mut storage: libc::sockaddr_storage = unsafe { zeroed() };
        let len = match address {
            SocketAddr::V4(v4) => {
                let raw = libc::sockaddr_in {
                    sin_family: libc::AF_INET as libc::sa_family_t,
                    sin_port: v4.port().to_be(),
                    sin_addr: libc::in_addr { s_addr: u32::from_ne_bytes(v4.ip().octets()) },
                    sin_zero: [0; 8],
                };
                // SAFETY: the storage is larger than and aligned for any address.
                unsafe { (&raw mut storage).cast::<libc::sockaddr_in>().write(raw) };
                size_of::<libc::sockaddr_in>()
            }
            SocketAddr::V6(v6) => {
                let raw = libc::sockaddr_in6 {
                    sin6_family: libc::AF_INET6 as libc::sa_family_t,
                    sin6_port: v6.port().to_be(),
                    sin6_flowinfo: v6.flowinfo(),
                    sin6_addr: libc::in6_addr { s6_addr: v6.ip().octets() },
                    sin6_scope_id: v6.scope_id(),
                };
                // SAFETY: as above.
                unsafe { (&raw mut storage).cast::<libc::sockaddr_in6>().write(raw) };
                size_of::<libc::sockaddr_in6>()
            }
        };

        Self { storage, len: len as libc::socklen_t }
    }

    pub(crate) fn as_ptr(&self) -> *const libc::sockaddr {
        (&raw const self.storage).cast()
    }

    /// Returns the length of the address in bytes.
    pub(crate) fn len(&self) -> libc::socklen_t {
        self.len
    }
}

/// Creates an unbound TCP socket for the address family of `address`.
pub(crate) fn tcp_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => libc::AF_INET,
        SocketAddr::V6(_) => libc::AF_INET6,
    };
    // SAFETY: takes no pointers.
    let fd =
        check_errno(unsafe { libc::socket(family, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, 0) })?;
    // SAFETY: just made, owned by nobody else.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Sets a boolean socket option.
fn set_socket_flag(
    socket: &OwnedFd,
    level: libc::c_int,
    name: libc::c_int,
    enabled: bool,
) -> io::Result<()> {
    let enabled = libc::c_int::from(enabled);
    // SAFETY: the value is a live c_int and its size is given.
    check_errno(unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            name,
            (&raw const enabled).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    })?;
    Ok(())
}

pub(crate) fn set_nodelay(socket: &OwnedFd) -> io::Result<()> {
    set_socket_flag(socket, libc::IPPROTO_TCP, libc::TCP_NODELAY, true)
}

pub(crate) fn set_reuse_address(socket: &OwnedFd, enabled: bool) -> io::Result<()> {
    set_socket_flag(socket, libc::SOL_SOCKET, libc::SO_REUSEADDR, enabled)
}

pub(crate) fn set_reuse_port(socket: &OwnedFd) -> io::Result<()> {
    set_socket_flag(socket, libc::SOL_SOCKET, libc::SO_REUSEPORT, true)
}

/// Binds `socket` to `address`, and starts to listen.
pub(crate) fn bind_and_listen(socket: &OwnedFd, address: SocketAddr) -> io::Result<()> {
    let raw = RawSocketAddr::new(address);
    // SAFETY: the address lives through the call and its length is right.
    check_errno(unsafe { libc::bind(socket.as_raw_fd(), raw.as_ptr(), raw.len()) })?;
    // SAFETY: takes no pointers.
    check_errno(unsafe { libc::listen(socket.as_raw_fd(), BACKLOG) })?;
    Ok(())
}

/// Creates a listening socket with SO_REUSEADDR and SO_REUSEPORT.
pub(crate) fn listen(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = tcp_socket(address)?;
    set_reuse_address(&socket, true)?;
    set_reuse_port(&socket)?;
    bind_and_listen(&socket, address)?;
    Ok(socket)
}

/// Shuts down both directions of a socket. Errors are ignored, because a disconnected socket needs
/// no shutdown.
pub(crate) fn shutdown(socket: &impl AsRawFd) {
    // SAFETY: takes no pointers.
    unsafe { libc::shutdown(socket.as_raw_fd(), libc::SHUT_RDWR) };
}

/// Returns how many bytes the peer of a TCP socket has acknowledged, or `None` if the kernel does
/// not report that.
pub(crate) fn acknowledged_bytes(socket: &impl AsRawFd) -> Option<u64> {
    // A kernel without this counter leaves it at 0.
    tcp_info(socket).map(|info| info.tcpi_bytes_acked).filter(|bytes| *bytes > 0)
}

/// Returns whether the peer of a socket has closed or reset the connection. Doesn't wait.
pub(crate) fn has_peer_closed(socket: &impl AsRawFd) -> bool {
    // The kernel adds the events of a reset by itself.
    let mut entry = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: the pointer is to one live entry.
    unsafe { libc::poll(&raw mut entry, 1, 0) > 0 }
}

/// Sends the acknowledgement that a TCP socket has delayed, if there is one. Returns the shortest
/// round trip that the kernel has measured, or zero if it reports none.
pub(crate) fn acknowledge_now(socket: &impl AsRawFd) -> Duration {
    let is_enabled: libc::c_int = 1;
    // SAFETY: the pointer is to a live value of the given length. A failure only leaves the
    // acknowledgement delayed.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_QUICKACK,
            (&raw const is_enabled).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };

    match tcp_info(socket).map(|info| info.tcpi_min_rtt) {
        None | Some(u32::MAX) => Duration::ZERO,
        Some(microseconds) => Duration::from_micros(microseconds.into()),
    }
}

/// Returns the kernel's statistics of a TCP socket. The fields that it lacks are 0.
fn tcp_info(socket: &impl AsRawFd) -> Option<libc::tcp_info> {
    // SAFETY: all zeros is a valid tcp_info.
    let mut info: libc::tcp_info = unsafe { zeroed() };
    let mut info_bytes = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: both pointers are to live values, and the length is that of `info`.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut info_bytes,
        )
    };

    (result == 0).then_some(info)
}

/// Sends as much of `slices` as the socket accepts without blocking. Fails with `WouldBlock` if
/// that is nothing.
pub(crate) fn try_send(socket: &impl AsRawFd, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    // SAFETY: all zeros is a valid, empty msghdr.
    let mut header: libc::msghdr = unsafe { zeroed() };
    // IoSlice has the layout of an iovec, and a send only reads it.
    header.msg_iov = slices.as_ptr().cast_mut().cast();
    header.msg_iovlen = slices.len();

    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: the header points to slices that outlive the call.
    let sent = unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const header, flags) };
    usize::try_from(sent).map_err(|_| io::Error::last_os_error())
}

/// Returns this process's soft and hard limit for a resource.
fn resource_limit(resource: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live rlimit.
    check_errno(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok(limit)
}

fn set_descriptor_limit(limit: libc::rlimit) -> io::Result<()> {
    // SAFETY: a live rlimit.
    check_errno(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })?;
    Ok(())
}

/// Returns how much memory this process may lock.
pub(crate) fn memlock_limit_bytes() -> io::Result<u64> {
    Ok(resource_limit(libc::RLIMIT_MEMLOCK)?.rlim_cur)
}

/// Whether `ulimit -v` or `ulimit -d` limits the addresses that this process may reserve.
pub(crate) fn has_address_limit() -> bool {
    [libc::RLIMIT_AS, libc::RLIMIT_DATA].into_iter().any(|resource| {
        resource_limit(resource).is_ok_and(|limit| limit.rlim_cur != libc::RLIM_INFINITY)
    })
}

/// Raises the soft limit on descriptors to `wanted`, or to the hard limit if that is lower. Returns
/// the resulting limit.
pub(crate) fn raise_descriptor_limit(wanted: u64) -> io::Result<u64> {
    let mut limit = resource_limit(libc::RLIMIT_NOFILE)?;
    let target = wanted.min(limit.rlim_max);
    if target > limit.rlim_cur {
        limit.rlim_cur = target;
        set_descriptor_limit(limit)?;
    }
    Ok(limit.rlim_cur)
}

/// Lowers the limit of descriptors.
#[cfg(test)]
pub(crate) fn lower_descriptor_limit(count: u64) -> io::Result<()> {
    let mut limit = resource_limit(libc::RLIMIT_NOFILE)?;
    limit.rlim_cur = count.min(limit.rlim_max);
    set_descriptor_limit(limit)
}

/// Makes writes beyond `bytes` fail with EFBIG, and without the signal that goes with it.
#[cfg(test)]
pub(crate) fn limit_file_bytes(bytes: u64) -> io::Result<()> {
    // SAFETY: ignoring a signal runs no code.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    let mut limit = resource_limit(libc::RLIMIT_FSIZE)?;
    limit.rlim_cur = bytes;
    // SAFETY: a live rlimit.
    check_errno(unsafe { libc::setrlimit(libc::RLIMIT_FSIZE, &raw const limit) })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn addresses_keep_their_shape() {
        for text in ["127.0.0.1:0", "[::1]:0"] {
            let socket = listen(text.parse().unwrap()).unwrap();
            let bound = TcpListener::from(socket).local_addr().unwrap();
            assert_ne!(bound.port(), 0);
            assert!(bound.ip().is_loopback());

            // SO_REUSEPORT allows a second listener on the same port.
            listen(bound).unwrap();
        }
    }

    #[test]
    fn clocks_move() {
        let before = monotonic();
        assert!(monotonic() >= before);
        assert!(wall().0 > 1_600_000_000_000);
    }
}
