//! Which of the fillers in a mirror's log a read gives.

use corelog_base::Offset;
use corelog_record::BatchHeader;

/// Some clients panic at two empty batches in a row, and all pass over a gap. So a client gets a filler only to reach
/// the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fillers {
    /// A repair needs every byte.
    All,
    /// The one that reaches the end of the range, if the read has nothing else.
    Last,
    Never,
}

impl Fillers {
    /// For the rest of a read that has found so many bytes.
    pub(crate) fn after(self, found_bytes: u64) -> Self {
        match self {
            Self::Last if found_bytes > 0 => Self::Never,
            _ => self,
        }
    }

    /// Whether a read that ends before `upto` leaves out this batch. One with records is told by its length alone.
    pub(crate) fn skips(self, batch: &[u8], upto: Offset) -> bool {
        let is_skipped = |header: BatchHeader| match self {
            Self::All => false,
            Self::Last => header.is_filler() && header.next_offset() < upto,
            Self::Never => header.is_filler(),
        };
        batch.len() == BatchHeader::BYTES && BatchHeader::parse(batch).is_ok_and(is_skipped)
    }
}
