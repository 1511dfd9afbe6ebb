//! The positions of groups in their partitions, from which lag is computed. A coordinator may have
//! millions of offsets, so it reports them in pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::{Offset, PartitionIndex, TimestampMs, TopicId};

/// The most groups and partitions, counted together, that are visited for one page of progress.
pub const PROGRESS_PAGE_STEPS: usize = 128;

/// The position of one group in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupPartitionProgress {
    pub group: Arc<str>,
    /// The number of members. `None` for a share group, whose members another coordinator tracks.
    pub member_count: Option<u32>,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The first offset that the group has not finished, or `None` if it has committed none in this
    /// partition.
    pub offset: Option<Offset>,
    /// The time of the commit. `None` without a commit, and for a share group.
    pub committed_at: Option<TimestampMs>,
    /// The number of records after `offset` that a share group has finished already.
    pub completed_count: u64,
}

/// One page of the positions of a coordinator's groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProgressPage {
    pub rows: Vec<GroupPartitionProgress>,
    /// The start of the next page, or `None` after the last page.
    pub next: Option<ProgressCursor>,
}

/// The group and the partition at which a page of progress begins. The default is the first page.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProgressCursor {
    pub(crate) group: String,
    /// The topic's name, by which committed offsets are sorted.
    pub(crate) topic: String,
    /// The topic's id, by which the partitions of share groups are sorted.
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
    /// The topics that the members of `group` read. They are looked up once for all of its pages.
    pub(crate) consumed_topics: Option<Arc<BTreeSet<String>>>,
}
