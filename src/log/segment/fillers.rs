//! Selects the fillers that a read returns. A filler is an empty batch that takes up offsets in a
//! mirror's log.

use corelog_base::Offset;
use corelog_record::BatchHeader;

/// Selects which fillers, the empty batches that only take up offsets, a read returns.
///
/// Some clients panic at two empty batches in a row, and all clients skip a gap. So a client gets a
/// filler only to reach the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FillerPolicy {
    /// Returns every filler. A repair needs every byte.
    All,
    /// Returns only the filler that reaches the end of the range, and only if the read has nothing
    /// else.
    Last,
    /// Returns no filler.
    Never,
}

impl FillerPolicy {
    /// Returns the policy for the rest of a read that has collected `read_bytes` so far.
    pub(crate) fn after_reading(self, read_bytes: u64) -> Self {
        match self {
            Self::Last if read_bytes > 0 => Self::Never,
            _ => self,
        }
    }

    /// Returns whether a read that ends before `end` omits this batch.
    pub(crate) fn skips(self, batch: &[u8], end: Offset) -> bool {
        // A batch with records is recognized by its length, without parsing it.
        if batch.len() != BatchHeader::BYTES {
            return false;
        }
        let Ok(header) = BatchHeader::parse(batch) else {
            return false;
        };

        match self {
            Self::All => false,
            Self::Last => header.is_filler() && header.next_offset() < end,
            Self::Never => header.is_filler(),
        }
    }
}
