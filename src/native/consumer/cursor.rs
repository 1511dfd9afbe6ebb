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
    pub reset: Option<Reset>,
    pub is_paused: bool,
    /// How many records were decoded and not discarded.
    pub decoded: u64,
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
}

/// The last move away from an offset that was out of range.
#[derive(Debug)]
pub(super) struct Reset {
    pub from: Offset,
    pub to: Offset,
    /// How many records were handed out when reading last started at `to`.
    pub delivered: u64,
}

impl Cursor {
    /// Goes back to a committed offset. If that was out of range, it goes where the reset went: a second reset would skip
    /// the records since. `covered` records were committed or rewound.
    pub(super) fn rewind(&mut self, committed: Offset, covered: u64) {
        self.seek(committed);
        let Some(reset) = self.reset.take() else {
            return;
        };
        let is_deleted = committed <= reset.from && reset.from < reset.to;
        // An offset beyond the end may have been reached and committed since.
        let is_same_commit = committed == reset.from && covered <= reset.delivered;
        if is_deleted || is_same_commit {
            self.seek(reset.to);
            self.reset = Some(Reset {
                delivered: self.decoded,
                ..reset
            });
        }
    }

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
            reset: None,
            is_paused: false,
            decoded: 0,
            high_watermark: None,
            log_start: None,
        }
    }
}
