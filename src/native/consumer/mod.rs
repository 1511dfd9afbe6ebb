//! Consumers: one subscription per leading core, and a stream of the records that these deliver.
//!
//! Records pass through no intermediate task. A link's reader puts each frame into the consumer's
//! queue, and the consumer decodes the frame when it is polled. Connecting and lookups run as tasks
//! that report to the same queue.
//!
//! [`ConsumerEngine`] is the only engine, for any number of topics. `Consumer`, `MultiConsumer` and
//! `GroupConsumer` wrap it.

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

pub(crate) use builder::ConsumerOptions;
pub(crate) use inbox::run_concurrently;
pub(crate) use pattern::TopicSelection;
pub(crate) use reading::{ReadProgress, not_assigned_error};
pub(crate) use state::ConsumerEngine;
