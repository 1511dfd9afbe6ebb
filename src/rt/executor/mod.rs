//! Our own executor, one per core. The runtimes `ring` and `epoll` are this executor with a [`Reactor`] each.
//!
//! A core is one thread with a queue of tasks (`core_loop`), timers, a reactor, and a thread for cold file work. A turn
//! runs the tasks that are ready, lets the reactor visit the kernel, and fires the timers that are due. An idle core
//! parks in the reactor. Cores share nothing but [`Remote`], through which other threads wake this one.
//!
//! The reactor is a type parameter, so a turn has no branch for the kind of runtime. Nothing here names io_uring or epoll.

mod core_loop;
mod file;
mod reactor;
mod remote;
mod runtime;
mod timers;

pub(crate) use core_loop::{Core, Current, with_current};
pub(crate) use file::DirectFile;
pub(crate) use reactor::{At, Flush, Goal, Reactor, Step};
pub(crate) use remote::Remote;
pub(crate) use runtime::{Executor, start};
