//! The records that a dead-letter topic gets (KIP-1191), as Kafka 4.4 writes them.
//!
//! | part | content |
//! |---|---|
//! | partition | that of the original, modulo the topic's number of partitions |
//! | timestamp | the time of the write |
//! | key, value | null; the original's if the group copies records, and they can be read and fit |
//! | headers | `__dlq.errors.` and `topic`, `partition`, `offset`, `group`, `delivery.count`, `message`, all as text |

use bytes::{Bytes, BytesMut};
use corelog_base::{Offset, PartitionIndex, TimestampMs};
use corelog_cluster::{Compression, Topic};
use corelog_coordinator::shares::{Cause, DeadLetter, Key};
use corelog_record::{
    BatchBuilder, BatchHeader, Codec, Header, Record, batches, record_bytes_max, records,
};

use crate::api::PartitionKey;

/// Of a batch of several letters.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Of a batch whose records are copied, stored or decompressed, and of one letter. Half of a frame between nodes.
pub(crate) const ORIGINAL_BYTES_MAX: usize = 32 << 20;

/// Where the dead letters of one partition go, and what they say of their origin.
pub(crate) struct Destination {
    pub(crate) partition: PartitionKey,
    source: Key,
    source_topic: String,
    bytes_max: usize,
    needs_keys: bool,
    codec: Codec,
}

/// What was read of the source.
pub(crate) struct Originals {
    pub(crate) batches: Bytes,
    /// A record before this offset that is not in the batches can't be copied.
    pub(crate) end: Offset,
}

/// The first letters of a list, in one batch.
pub(crate) struct Packed {
    /// None if the topic takes none of them.
    pub(crate) batch: Option<BytesMut>,
    /// At least 1.
    pub(crate) count: usize,
    /// How many of them the topic doesn't take, and why.
    pub(crate) refused: Option<(usize, &'static str)>,
}

impl Originals {
    pub(crate) fn none_before(end: Offset) -> Self {
        let batches = Bytes::new();
        Self { batches, end }
    }
}

impl Destination {
    pub(crate) fn new(topic: &Topic, source: &Key, source_topic: &str) -> Self {
        let settings = topic.settings();
        let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
        Self {
            partition: PartitionKey {
                topic: topic.id,
                partition: PartitionIndex(source.partition.rem_euclid(count)),
            },
            source: source.clone(),
            source_topic: source_topic.to_owned(),
            bytes_max: (settings.message_bytes_max as usize).min(ORIGINAL_BYTES_MAX),
            needs_keys: settings.cleanup.compact,
            codec: match settings.compression {
                Compression::Producer | Compression::Uncompressed => Codec::None,
                Compression::Gzip => Codec::Gzip,
                Compression::Snappy => Codec::Snappy,
                Compression::Lz4 => Codec::Lz4,
                Compression::Zstd => Codec::Zstd,
            },
        }
    }

    /// Packs letters from the first one on, which must lie before the end of `originals`.
    pub(crate) fn pack(
        &self,
        letters: &[DeadLetter],
        originals: &Originals,
        now: TimestampMs,
    ) -> Packed {
        let mut packer = Packer {
            to: self,
            now,
            builder: BatchBuilder::new(self.codec),
            count: 0,
            refused: None,
        };
        let letters = letters.iter().take_while(|l| l.offset < originals.end);
        let mut letters = letters.peekable();
        for (header, batch) in batches(&originals.batches).flatten() {
            if letters
                .peek()
                .is_none_or(|l| l.offset > header.last_offset())
            {
                continue;
            }
            let Ok(records) = records(batch, ORIGINAL_BYTES_MAX) else {
                continue;
            };
            for record in records.iter().map_while(Result::ok) {
                // Compaction may have removed a letter's original.
                while let Some(letter) = letters.next_if(|l| l.offset <= record.offset) {
                    if !packer.push(letter, Some(&record).filter(|r| r.offset == letter.offset)) {
                        return packer.finish();
                    }
                }
            }
        }
        for letter in letters {
            if !packer.push(letter, None) {
                break;
            }
        }
        packer.finish()
    }

    fn headers(&self, letter: &DeadLetter) -> [(&'static str, String); 6] {
        // Programs compare these sentences, so they are Kafka's.
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        [
            ("__dlq.errors.topic", self.source_topic.clone()),
            ("__dlq.errors.partition", self.source.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.0.to_string()),
            ("__dlq.errors.group", self.source.group.clone()),
            ("__dlq.errors.delivery.count", letter.deliveries.to_string()),
            ("__dlq.errors.message", message.to_owned()),
        ]
    }
}

struct Packer<'a> {
    to: &'a Destination,
    now: TimestampMs,
    builder: BatchBuilder,
    count: usize,
    refused: Option<(usize, &'static str)>,
}

impl Packer<'_> {
    /// False if the letter belongs into the next batch.
    fn push(&mut self, letter: &DeadLetter, original: Option<&Record<'_>>) -> bool {
        let texts = self.to.headers(letter);
        let headers = texts.each_ref().map(|(key, value)| Header {
            key: key.as_bytes(),
            value: Some(value.as_bytes()),
        });
        let bytes = |(key, value)| record_bytes_max(key, value, &headers);
        let fits = |content: &_| BatchHeader::BYTES + bytes(*content) <= self.to.bytes_max;
        let copy = original.map(|record| (record.key, record.value));
        let content = copy.filter(fits).unwrap_or((None, None));
        let refusal = match content {
            _ if !fits(&content) => Some("their headers alone exceed its max.message.bytes"),
            (None, _) if self.to.needs_keys => Some("it is compacted, and they have no key"),
            _ => None,
        };
        if let Some(why) = refusal {
            self.refused.get_or_insert((0, why)).0 += 1;
        } else {
            let total = self.builder.uncompressed_bytes() + bytes(content);
            if !self.builder.is_empty() && total > self.to.bytes_max.min(BATCH_BYTES_MAX) {
                return false;
            }
            let pushed = self.builder.push(self.now, content.0, content.1, &headers);
            pushed.expect("a letter is bounded by ORIGINAL_BYTES_MAX");
        }
        self.count += 1;
        true
    }

    fn finish(self) -> Packed {
        assert!(self.count > 0, "the first letter always has room");
        Packed {
            batch: (!self.builder.is_empty()).then(|| self.builder.finish()),
            count: self.count,
            refused: self.refused,
        }
    }
}
