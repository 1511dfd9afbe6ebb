//! The batches of a request that have passed, until they are submitted.

use std::ops::Range;

use bytes::{Buf, BytesMut};
use corelog_broker::{PartitionKey, ProducePart, Verified};
use corelog_record::{BatchHeader, stamp_max_timestamp};
use corelog_rt::{Credit, Credits};
use corelog_wire::kafka::ErrorCode;
use smallvec::SmallVec;

use super::Fault;
use super::batch::{Refusal, Rules};

/// A batch that has passed, and where it stands in the body.
pub(super) struct Accepted {
    pub(super) key: PartitionKey,
    pub(super) header: BatchHeader,
    range: Range<usize>,
    /// In place of the body's bytes, where the topic has a codec of its own.
    recompressed: Option<BytesMut>,
    pub(super) verified: Verified,
}

/// For which partition a batch is, and where it stands in the body.
pub(crate) struct Place {
    pub(crate) partition: i32,
    pub(crate) range: Range<usize>,
}

/// In the order of the body.
#[derive(Default)]
pub(crate) struct Batches {
    pub(super) accepted: SmallVec<[Accepted; 1]>,
    /// For batches that were recompressed: what a client sends may be a thousandth of them.
    recompressed: Vec<Credit>,
}

impl Batches {
    /// The place of a good batch among those to submit.
    pub(crate) fn accept(
        &mut self,
        rules: &Rules,
        place: Place,
        bytes: &[u8],
        records: &Credits,
    ) -> Result<usize, Refusal> {
        let checked = rules.check(place.partition, bytes)?;
        if let Some(batch) = &checked.recompressed {
            let none = "no memory is free to recompress this batch";
            let credit = take_from_core(records, batch.len() as u64);
            // Retriable: others give theirs back once their batches are committed.
            let credit = credit.ok_or_else(|| Fault::new(ErrorCode::REQUEST_TIMED_OUT, none))?;
            self.recompressed.push(credit);
        }
        self.accepted.push(Accepted {
            key: checked.key,
            header: checked.header,
            range: place.range,
            recompressed: checked.recompressed,
            verified: Verified::No,
        });
        Ok(self.accepted.len() - 1)
    }

    /// Takes the batches out of the body, from the last to the first, without a copy, and writes the
    /// largest timestamp where a client has named another one. The memory is for as long as those that
    /// were recompressed are held.
    pub(crate) fn split(&mut self, mut body: BytesMut) -> (Vec<ProducePart>, Vec<Credit>) {
        let mut parts = Vec::with_capacity(self.accepted.len());
        while let Some(accepted) = self.accepted.pop() {
            body.truncate(accepted.range.end);
            let own = if self.accepted.is_empty() {
                body.advance(accepted.range.start);
                std::mem::take(&mut body)
            } else {
                body.split_off(accepted.range.start)
            };
            let mut batch = accepted.recompressed.unwrap_or(own);
            stamp_max_timestamp(&mut batch, accepted.header.max_timestamp);
            parts.push(ProducePart {
                key: accepted.key,
                verified: accepted.verified,
                header: accepted.header,
                batch,
            });
        }
        parts.reverse();
        (parts, std::mem::take(&mut self.recompressed))
    }
}

/// Not from the principal's share: its fetches may hold all of that, and a batch can't wait.
fn take_from_core(records: &Credits, bytes: u64) -> Option<Credit> {
    let pool = records.whole().unwrap_or_else(|| records.clone());
    // One that is larger than all that there is takes all of it, as in a read.
    pool.try_take(bytes.min(pool.total()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_recompressed_while_fetches_hold_the_share_of_its_principal() {
        let share = Credits::new(100).share(50);
        let _fetches = share.try_take(50).unwrap();
        assert!(take_from_core(&share, 50).is_some());
        assert!(take_from_core(&share, 51).is_none());
    }
}
