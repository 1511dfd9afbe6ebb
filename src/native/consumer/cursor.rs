//! How far one partition was read.

use corelog_base::{Offset, PartitionIndex};

use crate::topics::Leader;

#[derive(Debug)]
pub(super) struct Cursor {
    pub partition: PartitionIndex,
    /// The next offset for the caller.
    pub position: Offset,
    /// The next offset to come: `position`, or further by what is buffered.
    pub fetch_from: Offset,
    /// The subscription that has it.
    pub leader: Option<Leader>,
    /// The lookup under way, because this offset does not exist. An earlier one counts no more.
    pub lookup: Option<u64>,
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
}

impl Cursor {
    /// Goes on elsewhere, whatever is being looked up.
    pub(super) fn seek(&mut self, to: Offset) {
        self.position = to;
        self.fetch_from = to;
        self.lookup = None;
    }

    pub(super) fn new(partition: PartitionIndex, position: Offset) -> Self {
        Self {
            partition,
            position,
            fetch_from: position,
            leader: None,
            lookup: None,
            high_watermark: None,
            log_start: None,
        }
    }
}
