//! What a topic asks of a batch before it is submitted.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{PartitionIndex, TimestampMs, TopicId};
use corelog_broker::PartitionKey;
use corelog_cluster::{Compression, TopicSettings, is_internal};
use corelog_record::{BatchHeader, Codec, Kind, Policy, recompress, refused_records, validate};
use corelog_wire::kafka::ErrorCode;

use super::Fault;
use super::error::batch_code;
use super::rights::Rights;

/// How a client names a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TopicRef<'a> {
    Name(&'a str),
    Id(TopicId),
}

/// Whether a client may send zstd: those that cannot read it may not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Zstd {
    Taken,
    Refused,
}

/// Of the records at fault in a batch, so many are named. Even a small batch may have a million of them, and
/// the whole batch fails either way.
const RECORDS_NAMED_MAX: usize = 100;

/// Why a partition's batch is not submitted.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) fault: Fault,
    /// The first records at fault, counted from 0, and what is wrong with each.
    pub(crate) records: Vec<(i32, &'static str)>,
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self {
            fault,
            records: Vec::new(),
        }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Fault::from(code).into()
    }
}

impl From<corelog_record::Error> for Refusal {
    fn from(error: corelog_record::Error) -> Self {
        let record = error.record.and_then(|record| i32::try_from(record).ok());
        Self {
            fault: Fault::new(batch_code(error.kind), error.to_string()),
            records: record.map(|r| (r, error.context)).into_iter().collect(),
        }
    }
}

/// A batch that may be submitted, once its largest timestamp is the one in `header`.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) key: PartitionKey,
    pub(crate) header: BatchHeader,
    pub(crate) recompressed: Option<BytesMut>,
}

/// Of one topic, for one request.
pub(crate) struct Rules {
    topic: TopicId,
    zstd: Zstd,
    batch_bytes_max: usize,
    policy: Policy,
    /// Store with this codec, whatever is sent.
    codec: Option<Codec>,
}

impl Rules {
    /// The rules of a topic that the client may write. What is decompressed takes `decompressed_bytes_max` at most.
    pub(crate) fn of(
        rights: &Rights<'_>,
        topic: TopicRef<'_>,
        zstd: Zstd,
        decompressed_bytes_max: u32,
    ) -> Result<Rules, Refusal> {
        rights.topic_ref(topic).map_err(Fault::from)?;
        let broker = rights.broker;
        let now = broker.time_range();
        let cap = decompressed_bytes_max as usize;
        broker.image(|image| {
            let topic = match topic {
                TopicRef::Id(id) => image.topic(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
                TopicRef::Name(name) => image
                    .topic_named(name)
                    .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?,
            };
            if is_internal(&topic.name) {
                let why = "clients may not write to internal topics";
                return Err(Fault::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why).into());
            }
            let mut rules = Rules::new(topic.id, topic.settings(), zstd, now, cap);
            rules.policy.walk =
                image.broker_settings().checks_compressed || topic.settings().append_time;
            Ok(rules)
        })
    }

    fn new(
        topic: TopicId,
        settings: &TopicSettings,
        zstd: Zstd,
        now: RangeInclusive<TimestampMs>,
        decompressed_bytes_max: usize,
    ) -> Rules {
        let millis = |bound: Duration| i64::try_from(bound.as_millis()).unwrap_or(i64::MAX);
        // A topic that stamps its own time takes any.
        let bound = |bound: Option<Duration>| bound.filter(|_| !settings.append_time).map(millis);
        let before = bound(settings.timestamp_before_max);
        let after = bound(settings.timestamp_after_max);
        Rules {
            topic,
            zstd,
            batch_bytes_max: settings.message_bytes_max as usize,
            policy: Policy {
                walk: true,
                keys_required: settings.cleanup.compact,
                timestamp_min: TimestampMs(
                    before.map_or(i64::MIN, |ms| now.start().0.saturating_sub(ms)),
                ),
                timestamp_max: TimestampMs(
                    after.map_or(i64::MAX, |ms| now.end().0.saturating_add(ms)),
                ),
                decompressed_bytes_max: decompressed_bytes_max
                    .min(settings.decompressed_bytes_max as usize),
            },
            codec: match settings.compression {
                Compression::Producer => None,
                Compression::Uncompressed => Some(Codec::None),
                Compression::Gzip => Some(Codec::Gzip),
                Compression::Snappy => Some(Codec::Snappy),
                Compression::Lz4 => Some(Codec::Lz4),
                Compression::Zstd => Some(Codec::Zstd),
            },
        }
    }

    /// Checks what was sent for one partition: exactly one good batch of format 2.
    pub(crate) fn check(&self, partition: i32, bytes: &[u8]) -> Result<Checked, Refusal> {
        check_shape(bytes)?;
        self.check_size(bytes)?;
        let header = validate(bytes, &self.policy).map_err(|error| self.refusal(bytes, error))?;
        let codec = header.attributes.codec()?;
        if codec == Codec::Zstd && self.zstd == Zstd::Refused {
            let why = "zstd needs Produce version 7 or later";
            return Err(Fault::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, why).into());
        }
        let mut checked = Checked {
            key: PartitionKey {
                topic: self.topic,
                partition: PartitionIndex(partition),
            },
            header,
            recompressed: None,
        };
        if let Some(wanted) = self.codec.filter(|wanted| *wanted != codec) {
            let batch = recompress(bytes, wanted, self.policy.decompressed_bytes_max)
                .map_err(|error| self.refusal(bytes, error))?;
            // What is stored must be within the bound too: consumers size their buffers by it.
            self.check_size(&batch)?;
            checked.header = BatchHeader {
                max_timestamp: header.max_timestamp,
                ..BatchHeader::parse(&batch)?
            };
            checked.recompressed = Some(batch);
        }
        Ok(checked)
    }

    /// Names the records at fault, so that a client can send the others again (KIP-467).
    fn refusal(&self, bytes: &[u8], error: corelog_record::Error) -> Refusal {
        if error.kind == Kind::TooLarge {
            let why = format!(
                "{error}: the limit is {} bytes, the smaller of max.decompressed.message.bytes and \
                 socket.request.max.bytes",
                self.policy.decompressed_bytes_max
            );
            return Fault::new(batch_code(error.kind), why).into();
        }
        let mut refusal = Refusal::from(error);
        if error.record.is_some()
            && let Ok(all) = refused_records(bytes, &self.policy, RECORDS_NAMED_MAX)
        {
            let each = all.iter().filter_map(|error| {
                let record = i32::try_from(error.record?).ok()?;
                Some((record, error.context))
            });
            refusal.records = each.collect();
        }
        refusal
    }

    fn check_size(&self, batch: &[u8]) -> Result<(), Refusal> {
        let bytes = batch.len();
        let bytes_max = self.batch_bytes_max;
        if bytes <= bytes_max {
            return Ok(());
        }
        let why = format!("the batch has {bytes} bytes, and max.message.bytes is {bytes_max}");
        Err(Fault::new(ErrorCode::MESSAGE_TOO_LARGE, why).into())
    }
}

/// Tells what is no single batch of format 2 (87) from what is one and corrupt (2).
fn check_shape(bytes: &[u8]) -> Result<(), Refusal> {
    /// Where formats 0, 1 and 2 have their number.
    const MAGIC_AT: usize = 16;
    let refuse = |why: &str| Err(Fault::new(ErrorCode::INVALID_RECORD, why).into());
    if bytes.is_empty() {
        return refuse("a partition needs exactly one batch, and there is none");
    }
    if bytes.get(MAGIC_AT).is_some_and(|magic| *magic < 2) {
        return refuse("message formats 0 and 1 are not supported: upgrade the client");
    }
    if let Ok(first) = BatchHeader::parse(bytes) {
        let rest = bytes.get(first.batch_bytes as usize..).unwrap_or_default();
        if BatchHeader::parse(rest).is_ok() {
            return refuse("a partition needs exactly one batch, and there are more");
        }
        if let Err(error) = first.attributes.codec() {
            debug_assert_eq!(error.kind, Kind::Codec);
            let why = error.to_string();
            return Err(Fault::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, why).into());
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "batch_test.rs"]
mod tests;
