//! Mirrors batches into a corelog cluster.
//!
//! Records flow from the *sender* to the *receiver*. In reverse mirroring, the sender is the
//! destination.
//!
//! Each partition has a task (`partition`), whose code deals with that partition alone (`session`).
//! One task per broker and kind of request batches the partitions' requests (`link`). `jobs` passes
//! the metadata of both clusters to the partitions, `topics` creates topics, and `settings` follows
//! their settings.

mod appender;
mod caught_up;
mod engine;
mod fetcher;
mod job;
mod jobs;
mod link;
mod partition;
mod progress;
mod session;
mod settings;
mod topics;
mod view;

pub(crate) use engine::{MirrorEngine, NamedClient};
pub(crate) use jobs::JobSupervisor;
pub(crate) use topics::TopicSync;
pub(crate) use view::{ClusterView, MirrorDirection};
