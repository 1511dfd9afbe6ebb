//! What a consumer sees at each offset of a log, and the comparison of two logs by that.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use corelog_base::{Offset, ProducerId, TimestampMs};
use corelog_record::{
    Aborted, BatchHeader, Error, ProducerState, Record, batches, records, verify,
};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The answer to a fetch.
pub(super) struct Fetched {
    pub batches: Bytes,
    pub aborted: Vec<(Offset, ProducerId)>,
    /// The batches may reach beyond these offsets on both sides.
    pub wanted: Range<Offset>,
}

impl Fetched {
    /// Visits each wanted offset that compaction has left: with its record, or with None for a marker or an aborted
    /// record. Returns the offset of the next fetch.
    pub(super) fn walk(
        &self,
        mut visit: impl FnMut(&BatchHeader, Offset, Option<&Record<'_>>) -> Result<(), Error>,
    ) -> Result<Offset, Error> {
        let mut aborted = Aborted::new(self.aborted.clone());
        let mut next = self.wanted.start;
        for batch in batches(&self.batches) {
            let (header, batch) = batch?;
            verify(batch)?;
            next = next.max(header.next_offset().min(self.wanted.end));
            if header.record_count == 0 {
                continue;
            }
            let is_control = header.attributes.is_control();
            for record in &records(batch, DECOMPRESSED_BYTES_MAX)? {
                let record = record?;
                let is_hidden =
                    aborted.hides(&header, record.key.filter(|_| is_control)) || is_control;
                if self.wanted.contains(&record.offset) {
                    visit(&header, record.offset, (!is_hidden).then_some(&record))?;
                }
            }
        }
        Ok(next)
    }
}

/// Some offsets of one log.
#[derive(Default)]
pub(super) struct History {
    digests: BTreeMap<Offset, Option<Digest>>,
    pub last_producer: Option<ProducerState>,
}

/// An offset that retention or compaction has taken from either log counts neither way.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Comparison {
    /// The last record that both logs have, before any difference.
    pub last_shared: Option<Offset>,
    pub first_difference: Option<Offset>,
}

struct Digest {
    hash: u64,
    /// None under LogAppendTime, where each cluster has its own.
    created: Option<TimestampMs>,
}

impl History {
    /// Returns the offset of the next fetch.
    pub(super) fn add(&mut self, fetched: &Fetched) -> Result<Offset, Error> {
        fetched.walk(|header, offset, record| {
            self.digests
                .insert(offset, record.map(|record| Digest::of(header, record)));
            self.last_producer = Some(ProducerState {
                id: header.producer_id,
                epoch: header.producer_epoch,
                base_sequence: header.base_sequence,
            });
            Ok(())
        })
    }

    /// Without markers and aborted records, which then count neither way.
    pub(super) fn only_records(mut self) -> Self {
        self.digests.retain(|_, digest| digest.is_some());
        self
    }

    pub(super) fn compare(&self, other: &Self) -> Comparison {
        let mut found = Comparison::default();
        for (offset, digest) in &self.digests {
            match (digest, other.digests.get(offset)) {
                (_, None) | (None, Some(None)) => {}
                (Some(digest), Some(Some(other))) if digest.matches(other) => {
                    found.last_shared = Some(*offset)
                }
                _ => {
                    found.first_difference = Some(*offset);
                    break;
                }
            }
        }
        found
    }
}

impl Digest {
    fn of(batch: &BatchHeader, record: &Record<'_>) -> Self {
        let mut hasher = DefaultHasher::new();
        (record.key, record.value).hash(&mut hasher);
        for header in record.headers() {
            (header.key, header.value).hash(&mut hasher);
        }
        Self {
            hash: hasher.finish(),
            created: (!batch.attributes.is_append_time()).then_some(record.timestamp),
        }
    }

    fn matches(&self, other: &Self) -> bool {
        self.hash == other.hash && self.created.zip(other.created).is_none_or(|(a, b)| a == b)
    }
}
