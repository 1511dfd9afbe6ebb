//! The concrete types that all crates above hold: [`Runtime`], [`File`], [`Listener`] and [`TcpStream`].
//!
//! They are not generic, so each crate is compiled once for the product, the simulator and the tests. A handle is the
//! ring's own type, or a pointer to any other backend. On the ring, an operation that records pass through costs one
//! branch, and its future lies inline. Every other operation has its future on the heap, so that it makes no caller's
//! future larger.
//!
//! Every future returned here is `'static`: it owns what it works on. Dropping it abandons the result, never the
//! memory: an operation that the kernel may still touch keeps its buffer until its last completion. After a drop it is
//! unknown whether the operation took effect.
//!
//! Operations on files and folders are `#[track_caller]`, because the simulator knows each by the line that asks for it.

mod dispatch;
mod file;
mod runtime;
mod socket;

pub use file::File;
pub use runtime::{Runtime, start};
pub use socket::{Listener, TcpStream};
