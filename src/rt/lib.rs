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
mod buffer;
mod cold/*>blocking_fs*/;
#[cfg(test)]
mod conformance;
mod cores;
mod cpus;
mod crypto_thread;
mod epoll;
mod executor;
mod glommio;
mod handle;
mod housekeeping;
pub mod local;
pub mod mesh;
mod network;
mod parts/*>send_parts*/;
mod ports;
mod probe;
#[cfg(test)]
mod real_host;
mod ring;
mod seam/*>types*/;
mod sys;
mod task;
mod timeout;

pub use allocator::{Allocator, keep_freed_memory};
pub use buffer::AlignedBuf;
pub use cold::{oversized_physical_block, space, unshare};
pub use cores::{CommitMode, CorePlan, Cores, HOUSEKEEPING, Heartbeats, Options};
pub use cpus::{allowed_cpus, cpus_in_time};
pub use crypto_thread::on_crypto_thread;
pub use handle::{File, Listener, Runtime, TcpStream, start};
pub use housekeeping::TokioSocket;
pub use local::{Credit, Credits, Gate, GatePass, Notify, Shared, WeakShared, oneshot};
pub use ports::HeldPort;
pub use probe::{
    Choice, Missing, RuntimeKind, choose_runtime, is_memory, probe, probe_direct_io,
    raise_descriptor_limit,
};
pub use ring::probe_commit;
pub use seam::{BoxFuture, DirEntry, OpenMode, Space, Stream, WRITES_MAX};
pub use task::{Task, join_all};
pub use timeout::{Elapsed, timeout, timeout_at};
