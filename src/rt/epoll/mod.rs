//! The epoll runtime: our own executor, for hosts that refuse io_uring.
//!
//! Sockets never block. Bytes are transferred while a future is polled, and epoll only signals when
//! to retry (`poller`, `source`). So the kernel never holds a socket's buffer, and a dropped
//! receive loses nothing.
//!
//! Files have no non-blocking calls. Each read, write and flush is a job for one of the core's disk
//! threads (`pool`, `disk`). The job owns the buffer and shares the file, so both live until the
//! thread is done, even if the future is dropped. Files are opened for direct I/O and flushed as on
//! the ring, so a commit gives the same guarantee.

#[cfg(test)]
mod conformance_test;
mod disk;
mod poller;
mod pool;
mod runtime;
mod socket;
mod source;
mod syscalls;

pub(crate) use runtime::start;
