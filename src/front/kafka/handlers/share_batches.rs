//! The batches of a share fetch: which were read, and which of them a member gets.

use bytes::Bytes;
use corelog_broker::Fetched;
use corelog_coordinator::shares::{Acquired, Batch};
use corelog_record::{BatchHeader, batches};

/// Where the batches are that were read, up to the first one that cannot be told: what is missing
/// between two of them counts as gone. Nobody gets what belongs to an aborted transaction, or the offsets of an
/// empty batch, which may be billions.
pub(super) fn spans(fetched: &Fetched) -> Vec<Batch> {
    let is_aborted = |header: &BatchHeader| {
        let mut aborted = fetched.aborted.iter();
        aborted.any(|gone| {
            let within = gone.first <= header.base_offset && header.base_offset <= gone.last;
            within && gone.producer == header.producer_id
        })
    };
    let mut spans = Vec::new();
    for chunk in &fetched.batches {
        let mut all = batches(chunk);
        for batch in all.by_ref() {
            let Ok((header, _)) = batch else {
                return spans;
            };
            spans.push(Batch {
                first: header.base_offset,
                last: header.last_offset(),
                control: header.attributes.is_control()
                    || header.record_count == 0
                    || header.attributes.is_transactional() && is_aborted(&header),
            });
        }
        if all.remaining_bytes() > 0 {
            return spans;
        }
    }
    spans
}

/// The batches of which the member gets something, without a copy.
pub(super) fn given(chunks: &[Bytes], acquired: &[Acquired]) -> Vec<Bytes> {
    let mut given = Vec::new();
    for chunk in chunks {
        // Batches that stand together are one slice.
        let mut begin = 0;
        let mut end = 0;
        let mut at = 0;
        for (header, batch) in batches(chunk).flatten() {
            let place = acquired.partition_point(|a| a.last < header.base_offset);
            let first = acquired.get(place).map(|a| a.first);
            if first.is_some_and(|first| first <= header.last_offset()) {
                if end != at {
                    given.push(chunk.slice(begin..end));
                    begin = at;
                }
                end = at + batch.len();
            }
            at += batch.len();
        }
        given.push(chunk.slice(begin..end));
    }
    given.retain(|slice| !slice.is_empty());
    given
}

#[cfg(test)]
mod tests {
    use corelog_base::Offset;

    use super::*;

    #[test]
    fn nobody_gets_the_offsets_of_an_empty_batch() {
        let mut fetched = Fetched::default();
        let filler = corelog_record::filler(Offset(1), 1 << 31);
        fetched.batches.push(filler.freeze());
        let expected = Batch {
            first: Offset(1),
            last: Offset(1 << 31),
            control: true,
        };
        assert_eq!(spans(&fetched), [expected]);
    }
}
