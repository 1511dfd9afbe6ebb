//! Our own executor, one per core. The runtimes `ring` and `epoll` are this executor with a
//! [`Reactor`] each.
//!
//! A core is one thread with a queue of tasks (`core_loop`), timers, a reactor, and helper threads
//! for blocking file operations. A turn runs the ready tasks and those that they wake, polls the
//! reactor once, and fires the timers that are due. An idle core parks in the reactor. Cores share
//! only [`RemoteQueue`], through which other threads wake a core.
//!
//! The reactor is a type parameter, so a turn has no branch for the kind of runtime. Nothing here
//! refers to io_uring or epoll.

mod core_loop;
mod file;
mod reactor;
mod remote;
mod runtime;
mod timers;

pub(crate) use core_loop::{CurrentCore, ExecutorCore, with_current};
pub(crate) use file::DirectFile;
pub(crate) use reactor::{
    FlushScope, IoCursor, Reactor, WriteDurability, WriteProgress, flush_failure,
};
pub(crate) use remote::RemoteQueue;
pub(crate) use runtime::{Executor, start};
