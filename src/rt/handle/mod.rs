//! The concrete types that all higher crates hold: [`Runtime`], [`File`], [`Listener`] and
//! [`TcpStream`].
//!
//! They are not generic, so each crate is compiled once for the product, the simulator and the
//! tests. A handle is the ring's own type, or a pointer to any other backend. On the ring, an
//! operation on the path of records costs one branch, and its future is stored inline. Every other
//! operation has a boxed future, so that it doesn't enlarge its caller's future.
//!
//! Every future returned here is `'static`, and owns its data. Dropping it discards the result, but
//! never frees memory early: an operation keeps its buffer until the kernel's last completion.
//! After a drop, it is unknown whether the operation took effect.
//!
//! Operations on files and directories are `#[track_caller]`, because the simulator identifies each
//! by its call site.
//!
//! An `async fn` is compiled where it is awaited, like generic code. So large public ones in higher
//! crates, such as `Log::open`, return a `BoxFuture`.

mod dispatch;
mod file;
mod runtime;
mod socket;

pub use file::File;
pub use runtime::{Runtime, start};
pub use socket::{Listener, TcpStream};
