//! How far groups have read, for their lag. A coordinator may know millions of offsets, so it tells them page by page.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::{Offset, PartitionIndex, TimestampMs, TopicId};

/// So many groups and partitions together are looked at for one page.
pub const PAGE_STEPS: usize = 128;

/// One group in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    pub group: Arc<str>,
    /// None for a share group, whose members another coordinator knows.
    pub members: Option<u32>,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The first record that the group is not done with. None if it has committed nothing here.
    pub offset: Option<Offset>,
    /// None for a share group too.
    pub committed_at: Option<TimestampMs>,
    /// Of the records after that one, so many are done with.
    pub done: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProgressPage {
    pub rows: Vec<Progress>,
    /// None after the last page.
    pub next: Option<Bookmark>,
}

/// Where a page begins. The default is the first page.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Bookmark {
    pub(crate) group: String,
    /// Committed offsets are sorted by the topic's name, and share groups by its id.
    pub(crate) topic: String,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
    /// The topics that the members of `group` read. They are looked up once for all of its pages.
    pub(crate) read: Option<Arc<BTreeSet<String>>>,
}
