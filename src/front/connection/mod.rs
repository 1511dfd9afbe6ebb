//! Connection handling that all listeners share: reading frames, ordering requests, enforcing
//! deadlines, and sending responses.
//!
//! It runs on every core, once per listener. It owns the sockets and knows no protocol: a listener
//! supplies a [`Framing`] that delimits the frames, and a [`RequestService`] that handles them.
//!
//! The listeners of different cores have a mesh of their own. Connections move over it to less
//! loaded cores, and busy connections lend the checks of their batches.

mod budget;
#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod connection;
mod deadlines;
mod deferred;
mod disconnect;
mod dispatcher;
mod frame_reader;
mod kept_fetcher;
mod lender;
mod limits;
mod listener;
mod mesh;
mod meter;
mod mover;
mod options;
mod permit;
mod pipeline;
mod push_sender;
mod quota_wait;
mod request_reader;
mod request_timer;
mod response_memory;
mod sampler;
mod service;
mod session;
mod slots;
mod speed;
mod sweep;
mod transfer_pool;
mod urgent_requests;

#[cfg(test)]
mod connection_test;
#[cfg(test)]
mod deadlines_test;
#[cfg(test)]
mod disconnect_test;
#[cfg(test)]
mod shares_test;
#[cfg(test)]
mod slow_clients_test;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tls_test;

pub use budget::ListenerBudget;
pub(crate) use budget::MemoryPools;
pub(crate) use frame_reader::{Framing, PrefixMode};
pub(crate) use kept_fetcher::{FetcherSlot, KeptFetcher, SessionPosition};
pub use lender::LendingCounters;
pub(crate) use lender::{CheckLender, LENT_BATCH_BYTES_MIN, LentCheck};
pub use limits::ConnectionRegistry;
pub use listener::{ClientListener, ListenerCounters};
pub use mesh::{ListenerMeshEnd, build_listener_mesh};
pub use meter::{ApiId, ClientCost, ClientName, RequestMeter, RequestTime, RequestsSample};
pub use options::ListenerOptions;
pub(crate) use options::{FRAME_HEAD_BYTES, LOGIN_FRAME_BYTES_MAX};
pub(crate) use push_sender::PushSender;
pub(crate) use request_timer::FrameLabels;
pub use response_memory::ResponseMemory;
pub(crate) use service::{
    FrameMemory, OutOfBandReply, RequestEffect, RequestFrame, RequestOrdering, RequestService,
    ResponseFrame, ServiceSnapshot, Started,
};
pub use service::{Reply, Task};
pub(crate) use session::ClientSession;
