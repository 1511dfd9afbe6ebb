//! How far one partition was read.

use corelog_base::Offset;

use crate::topics::Leader;

#[derive(Debug)]
pub(super) struct Cursor {
    /// The next offset to decode.
    pub position: Offset,
    /// The next offset to come: `position`, or further by what is buffered.
    pub fetch_from: Offset,
    /// The subscription that has it.
    pub leader: Option<Leader>,
    /// The lookup under way, because this offset does not exist. An earlier one counts no more.
    pub lookup: Option<u64>,
    pub is_paused: bool,
    /// How many records were decoded and not discarded.
    pub decoded: u64,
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

    /// Whether a subscription should have it.
    pub(super) fn is_active(&self) -> bool {
        self.lookup.is_none() && !self.is_paused
    }

    pub(super) fn new(position: Offset) -> Self {
        Self {
            position,
            fetch_from: position,
            leader: None,
            lookup: None,
            is_paused: false,
            decoded: 0,
            high_watermark: None,
            log_start: None,
        }
    }
}
