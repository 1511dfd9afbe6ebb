//! The runtime interface, and its implementations.
//!
//! [`Runtime`] gives the higher crates a core's tasks, timers, direct files and sockets. It is one
//! concrete type with five [backends](backend): `ring` and `epoll` (our executor with and without
//! io_uring), `glommio`, the housekeeping thread's, and the simulator's. [`start`] runs cores on
//! one of the first three. The crate also has primitives for one core ([`Shared`], [`oneshot`],
//! [`Notify`], [`Gate`], [`Credits`]) and the [`mesh`] between cores, which need no particular
//! backend.
//!
//! Only this crate uses io-uring, glommio and core_affinity, and only this crate shares state by
//! reference counting. Higher crates access a core's state through [`Shared::with`], whose borrow
//! cannot be held across an await.

// The simulator includes the conformance suite too, so the suite uses this crate's external name.
#[cfg(test)]
extern crate self as corelog_rt;

mod allocator;
pub mod backend;
mod blocking;
mod blocking_fs;
mod buffer;
mod cache_arena;
pub mod confinement;
#[cfg(test)]
mod conformance;
mod cores;
mod cpus;
mod crypto_thread;
mod epoll;
mod executor;
mod free_ranges;
mod freed_memory;
mod glommio;
mod handle;
mod housekeeping;
pub mod local;
pub mod mesh;
mod network;
mod numa;
mod page_thread;
mod portable_socket;
mod ports;
mod probe;
#[cfg(test)]
mod real_host;
mod reusable_timer;
mod ring;
mod send_parts;
mod sys;
mod task;
mod timeout;
mod types;

pub use allocator::Allocator;
pub use blocking_fs::{oversized_physical_block, space, unshare_blocks, write_small};
pub use buffer::AlignedBuf;
pub use cache_arena::CacheArena;
pub use cores::{CommitMode, CoreHeartbeats, CorePlan, CoreThreads, HOUSEKEEPING, RuntimeOptions};
pub use cpus::{allowed_cpus, effective_cpu_count};
pub use crypto_thread::{lower_background_priority, on_crypto_thread, place_background_thread};
pub use freed_memory::return_freed_memory_above;
pub use handle::{File, Listener, Runtime, TcpStream, start};
pub use housekeeping::TokioSocket;
pub use local::{Credit, Credits, Gate, GatePass, Notify, Shared, WeakShared, oneshot};
pub use numa::is_on_other_numa_node;
pub use page_thread::{prepare_pages_after, start_page_thread};
pub use portable_socket::PortableSocket;
pub use ports::PortReservation;
pub use probe::{
    ProbeError, RuntimeChoice, RuntimeKind, choose_runtime, is_memory_backed, probe,
    probe_direct_io, raise_descriptor_limit,
};
pub use reusable_timer::ReusableTimer;
pub use ring::probe_commit_mode;
pub use task::{Task, join_all, join_limited};
pub use timeout::{Elapsed, timeout, timeout_at};
pub use types::{BoxFuture, CONCURRENT_WRITES_MAX, DirEntry, FileSystemSpace, OpenMode, Stream};
