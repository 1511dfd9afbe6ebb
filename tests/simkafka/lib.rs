//! Kafka's protocol in the simulator: the product's listener on a simulated core, a client's connection to it, and the
//! questions of `corelog cluster health` and `may-stop`. It decides nothing: workloads say what is asked, and judge the
//! answers.
//!
//! This is a crate of its own because of the build time. Generic and `async` code is compiled in the crate that uses it,
//! and test builds optimise `workload`. Here the listener and the client are compiled without optimisation. So no public
//! function is generic or `async`: each returns a [`Task`].

mod calls;
mod commands;
mod connection;
mod listener;
mod messages;

pub use commands::{is_healthy, may_stop};
pub use connection::{Answer, Call, Connection, Task};
pub use corelog_wire::kafka::ErrorCode;
pub use listener::Listener;
pub use messages::{
    Acks, Fetch, FetchPart, Fetched, Leader, Metadata, Partition, Produce, Refusal, Transactional,
};
