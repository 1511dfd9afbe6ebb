//! Ids for idempotent producers.

use std::ops::Range;

use corelog_base::ProducerId;

/// The producer ids that this core has reserved and not assigned yet.
#[derive(Default)]
pub(crate) struct ProducerIdBlock(Range<i64>);

impl ProducerIdBlock {
    /// Takes the next id, or returns `None` if the block is used up.
    pub(crate) fn next(&mut self) -> Option<ProducerId> {
        self.0.next().map(ProducerId)
    }

    /// Switches to a newly reserved block. The rest of the previous block is discarded: ids are
    /// plentiful, and gaps are harmless.
    pub(crate) fn replace(&mut self, block: Range<i64>) {
        self.0 = block;
    }
}
