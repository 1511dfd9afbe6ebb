//! Mirrors batches into a corelog cluster.
//!
//! Each partition has a task (`partition`), which reads like a program for that partition alone (`session`). One task per
//! broker and kind of request gathers the partitions' questions (`link`). `jobs` tells the partitions what both clusters
//! say of them, `topics` creates topics, and `settings` follows their settings.

mod appender;
mod engine;
mod fetcher;
mod job;
mod jobs;
mod level;
mod link;
mod partition;
mod progress;
mod session;
mod settings;
mod topics;
mod view;

pub(crate) use engine::{Engine, Side};
pub(crate) use jobs::Jobs;
pub(crate) use topics::Topics;
pub(crate) use view::{Direction, View};
