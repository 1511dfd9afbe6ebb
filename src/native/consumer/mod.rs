//! Reading records: one subscription per core that leads, and a stream over what they bring.
//!
//! There is no task in between: a link's reader puts each frame into the consumer's queue, and the
//! consumer decodes it when it is polled. Connecting and looking things up are tasks that report
//! into the same queue.
//!
//! `State` is the one engine, for any number of topics. `Consumer`, `MultiConsumer` and the consumer of a group are views
//! of it.

mod buffered;
mod builder;
mod cursor;
mod handle;
mod inbox;
mod message;
mod multi;
mod pattern;
mod reading;
mod routing;
mod source;
mod state;
mod subscription;

#[cfg(test)]
mod consumer_test;

pub use buffered::Consumed;
pub use builder::{ConsumerBuilder, OutOfRange};
pub use handle::Consumer;
pub use message::Message;
pub use multi::{MultiConsumer, MultiConsumerBuilder};

pub(crate) use builder::Options;
pub(crate) use inbox::concurrently;
pub(crate) use pattern::Selection;
pub(crate) use reading::{Progress, not_read};
pub(crate) use state::State;
