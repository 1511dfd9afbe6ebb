//! Validates a produced batch against the settings of its topic.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{PartitionIndex, TimestampMs, TopicId};
use corelog_broker::PartitionKey;
use corelog_cluster::{Compression, SchemaValidation, TopicSettings, is_internal};
use corelog_record::{
    BatchHeader, Codec, ErrorKind, KeyOrValue, NAMED_SCHEMAS_MAX, NamedSchemas, ValidationPolicy,
    recompress, record_errors, validate_and_collect_schemas, validate_produced_batch,
};
use corelog_wire::kafka::ErrorCode;

use super::ApiError;
use super::authorizer::Authorizer;
use super::error::batch_error_code;
use super::schema_verifier::TopicSchema;
use crate::connection::LENT_BATCH_BYTES_MIN;

/// A topic as a request identifies it: by name or by id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TopicRef<'a> {
    Name(&'a str),
    Id(TopicId),
}

/// Whether a client may send zstd batches. A client that is too old to read them may not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ZstdSupport {
    Allowed,
    Refused,
}

/// The maximum number of invalid records that are reported for one batch. Even a small batch may
/// have a million of them, and the whole batch fails either way.
const RECORD_ERRORS_MAX: usize = 100;

/// The reason why a produced batch is rejected, with the records that caused it.
#[derive(Clone, Debug)]
pub(crate) struct BatchRejection {
    pub(crate) error: ApiError,
    /// The index in the batch and the reason for each of the first invalid records.
    pub(crate) record_errors: Vec<(i32, &'static str)>,
}

impl BatchRejection {
    /// Creates the rejection for invalid records, each with its index in the batch and a reason.
    pub(super) fn of_records(
        message: String,
        records: impl Iterator<Item = (u32, &'static str)>,
    ) -> Self {
        let records =
            records.filter_map(|(index, reason)| Some((i32::try_from(index).ok()?, reason)));
        // A response names each record once, in ascending order.
        let record_errors =
            Vec::from_iter(BTreeMap::from_iter(records).into_iter().take(RECORD_ERRORS_MAX));
        Self { error: ApiError::new(ErrorCode::INVALID_RECORD, message), record_errors }
    }
}

impl From<ApiError> for BatchRejection {
    fn from(api_error: ApiError) -> Self {
        Self { error: api_error, record_errors: Vec::new() }
    }
}

impl From<ErrorCode> for BatchRejection {
    fn from(code: ErrorCode) -> Self {
        ApiError::from(code).into()
    }
}

impl From<corelog_record::Error> for BatchRejection {
    fn from(error: corelog_record::Error) -> Self {
        let record_errors = match error.record.map(i32::try_from) {
            Some(Ok(index)) => vec![(index, error.context)],
            Some(Err(_)) | None => Vec::new(),
        };

        Self {
            error: ApiError::new(batch_error_code(error.kind), error.to_string()),
            record_errors,
        }
    }
}

/// A batch that has passed validation. It may be submitted once the maximum timestamp in `header`
/// has been written to its bytes.
#[derive(Debug)]
pub(crate) struct ValidatedBatch {
    pub(crate) key: PartitionKey,
    pub(crate) header: BatchHeader,
    /// The batch in the topic's codec, if the producer has used another one.
    pub(crate) recompressed: Option<BytesMut>,
    /// The schemas that a registry must confirm. `None` if the topic validates no schemas.
    pub(super) schemas: Option<BatchSchemas>,
}

/// The distinct schemas of a batch, each with the index of the first record that names it.
pub(super) type BatchSchemas = Box<[(TopicSchema, u32)]>;

/// Validates the batches that one request produces to one topic.
#[derive(Clone)]
pub(crate) struct BatchValidator {
    topic: TopicId,
    zstd: ZstdSupport,
    /// The topic's `max.message.bytes`.
    batch_bytes_max: usize,
    /// The checks of the records in a batch: keys, timestamps and decompressed size.
    policy: ValidationPolicy,
    /// The codec in which the topic stores batches. `None` keeps the producer's codec.
    topic_codec: Option<Codec>,
    schema_validation: SchemaValidation,
}

impl BatchValidator {
    /// Creates the validator for a topic. A decompressed batch may take at most
    /// `decompressed_bytes_max`.
    ///
    /// # Errors
    /// If the ACLs deny the write, or the topic is unknown or internal.
    pub(crate) fn for_topic(
        authorizer: &Authorizer<'_>,
        topic: TopicRef<'_>,
        zstd: ZstdSupport,
        decompressed_bytes_max: u32,
    ) -> Result<BatchValidator, BatchRejection> {
        authorizer.authorize_topic_ref(topic).map_err(ApiError::from)?;

        let broker = authorizer.broker;
        let now = broker.time_range();
        let decompressed_limit = decompressed_bytes_max as usize;

        broker.image(|image| {
            let topic = match topic {
                TopicRef::Id(id) => image.topic(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
                TopicRef::Name(name) => {
                    image.topic_named(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?
                }
            };
            if is_internal(&topic.name) {
                let message = "clients may not write to internal topics";
                return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message).into());
            }
            if image.is_owned_by_registry(topic) {
                let message = "only the schema registry writes to this topic while it is on";
                return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message).into());
            }

            let mut validator =
                BatchValidator::new(topic.id, topic.settings(), zstd, now, decompressed_limit);
            validator.policy.check_compressed_records =
                image.broker_settings().validates_compressed
                    || topic.settings().uses_log_append_time;
            Ok(validator)
        })
    }

    /// Derives the limits from a topic's settings. `now` is the range in which the current time
    /// lies.
    fn new(
        topic: TopicId,
        settings: &TopicSettings,
        zstd: ZstdSupport,
        now: RangeInclusive<TimestampMs>,
        decompressed_bytes_max: usize,
    ) -> BatchValidator {
        let millis = |bound: Duration| i64::try_from(bound.as_millis()).unwrap_or(i64::MAX);
        let mut timestamp_min = TimestampMs(i64::MIN);
        let mut timestamp_max = TimestampMs(i64::MAX);

        // A topic with LogAppendTime replaces the timestamps, so it accepts any.
        if !settings.uses_log_append_time {
            if let Some(before) = settings.timestamp_before_max {
                timestamp_min = TimestampMs(now.start().0.saturating_sub(millis(before)));
            }
            if let Some(after) = settings.timestamp_after_max {
                timestamp_max = TimestampMs(now.end().0.saturating_add(millis(after)));
            }
        }

        BatchValidator {
            topic,
            zstd,
            batch_bytes_max: settings.message_bytes_max as usize,
            policy: ValidationPolicy {
                check_compressed_records: true,
                keys_required: settings.cleanup.compact,
                timestamp_min,
                timestamp_max,
                decompressed_bytes_max: decompressed_bytes_max
                    .min(settings.decompressed_bytes_max as usize),
            },
            schema_validation: settings.schema_validation,
            topic_codec: match settings.compression {
                Compression::Producer => None,
                Compression::Uncompressed => Some(Codec::None),
                Compression::Gzip => Some(Codec::Gzip),
                Compression::Snappy => Some(Codec::Snappy),
                Compression::Lz4 => Some(Codec::Lz4),
                Compression::Zstd => Some(Codec::Zstd),
            },
        }
    }

    /// Checks that `bytes` is exactly one valid batch of format 2, and recompresses the batch if
    /// the topic requires another codec.
    pub(crate) fn validate(
        &self,
        partition: i32,
        bytes: &[u8],
    ) -> Result<ValidatedBatch, BatchRejection> {
        check_single_batch(bytes)?;
        self.check_size(bytes)?;

        let (header, schemas) = if self.schema_validation.is_on() {
            let (header, schemas) = self.validate_with_schemas(bytes)?;
            (header, Some(schemas))
        } else {
            let header = validate_produced_batch(bytes, &self.policy);
            (header.map_err(|error| self.build_rejection(bytes, error))?, None)
        };
        let codec = header.attributes.codec()?;
        if codec == Codec::Zstd && self.zstd == ZstdSupport::Refused {
            let message = "zstd needs Produce version 7 or later";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, message).into());
        }

        let mut validated =
            ValidatedBatch { key: self.key(partition), header, recompressed: None, schemas };
        if let Some(topic_codec) = self.topic_codec
            && topic_codec != codec
        {
            let batch = recompress(bytes, topic_codec, self.policy.decompressed_bytes_max)
                .map_err(|error| self.build_rejection(bytes, error))?;
            // The stored batch must be within the limit too, because consumers size their buffers
            // by it.
            self.check_size(&batch)?;

            validated.header =
                BatchHeader { max_timestamp: header.max_timestamp, ..BatchHeader::parse(&batch)? };
            validated.recompressed = Some(batch);
        }

        Ok(validated)
    }

    /// Checks a batch and its records, and returns its header with the schemas that they name.
    fn validate_with_schemas(
        &self,
        bytes: &[u8],
    ) -> Result<(BatchHeader, BatchSchemas), BatchRejection> {
        let strategy_of = |part| match part {
            KeyOrValue::Key => self.schema_validation.key,
            KeyOrValue::Value => self.schema_validation.value,
        };
        let mut named = NamedSchemas::new(|part| strategy_of(part).is_some());
        let header = validate_and_collect_schemas(bytes, &self.policy, &mut named)
            .map_err(|error| self.build_rejection(bytes, error))?;
        let Some(named) = named.finish() else {
            let message =
                format!("the records of a batch may name {NAMED_SCHEMAS_MAX} schemas at most");
            return Err(ApiError::new(ErrorCode::INVALID_RECORD, message).into());
        };

        let mut schemas = Vec::with_capacity(named.len());
        for ((part, schema), record) in named {
            let Some((schema, strategy)) = schema.zip(strategy_of(part)) else {
                return Err(missing_schema(part, record));
            };
            schemas.push((TopicSchema { topic: self.topic, part, strategy, schema }, record));
        }
        Ok((header, schemas.into()))
    }

    /// Returns the key of one of the topic's partitions.
    pub(super) fn key(&self, partition: i32) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: PartitionIndex(partition) }
    }

    /// Returns the unverified header of a batch if another core may validate the batch: it is
    /// large, must be decompressed, and keeps its codec. A batch in a new codec may be a thousand
    /// times as large, and only this core can reserve that memory.
    pub(super) fn lendable_header(&self, bytes: &[u8]) -> Option<BatchHeader> {
        let reads_records = self.policy.check_compressed_records
            || self.policy.keys_required
            || self.schema_validation.is_on();
        if !reads_records || !(LENT_BATCH_BYTES_MIN..=self.batch_bytes_max).contains(&bytes.len()) {
            return None;
        }

        let header = BatchHeader::parse(bytes).ok()?;
        let codec = header.attributes.codec().ok()?;
        let keeps_codec = self.topic_codec.is_none_or(|stored| stored == codec);
        if codec == Codec::None || !keeps_codec {
            return None;
        }

        Some(header)
    }

    /// Converts a validation error to a rejection that lists the invalid records, so that the
    /// client can resend the others (KIP-467).
    fn build_rejection(&self, bytes: &[u8], error: corelog_record::Error) -> BatchRejection {
        if error.kind == ErrorKind::TooLarge {
            let message = format!(
                "{error}: the limit is {} bytes, the smaller of max.decompressed.message.bytes and \
                 socket.request.max.bytes",
                self.policy.decompressed_bytes_max
            );
            return ApiError::new(batch_error_code(error.kind), message).into();
        }

        let mut rejection = BatchRejection::from(error);
        if error.record.is_some()
            && let Ok(invalid_records) = record_errors(bytes, &self.policy, RECORD_ERRORS_MAX)
        {
            let record_errors = invalid_records.iter().filter_map(|error| {
                let record = i32::try_from(error.record?).ok()?;
                Some((record, error.context))
            });
            rejection.record_errors = record_errors.collect();
        }
        rejection
    }

    /// Rejects a batch that is larger than the topic's `max.message.bytes`.
    fn check_size(&self, batch: &[u8]) -> Result<(), BatchRejection> {
        let bytes = batch.len();
        let bytes_max = self.batch_bytes_max;
        if bytes <= bytes_max {
            return Ok(());
        }

        let message = format!("the batch has {bytes} bytes, and max.message.bytes is {bytes_max}");
        Err(ApiError::new(ErrorCode::MESSAGE_TOO_LARGE, message).into())
    }
}

/// Returns the rejection for the record at this index, whose key or value names no schema.
fn missing_schema(part: KeyOrValue, record: u32) -> BatchRejection {
    let reason = match part {
        KeyOrValue::Key => "the key names no schema",
        KeyOrValue::Value => "the value names no schema",
    };
    let message = format!(
        "{reason}, and the topic has confluent.{}.schema.validation=true: use a serializer of the \
         schema registry",
        part.name()
    );
    BatchRejection::of_records(message, [(record, reason)].into_iter())
}

/// Rejects bytes that hold no batch, several batches, an old message format or an unknown codec.
///
/// It runs before the checksum is verified, so that these cases are not reported as
/// CORRUPT_MESSAGE.
fn check_single_batch(bytes: &[u8]) -> Result<(), BatchRejection> {
    /// The magic byte of the only supported message format.
    const SUPPORTED_MAGIC: u8 = 2;
    /// The position of the magic byte, which is the same in message formats 0, 1 and 2.
    const MAGIC_POSITION: usize = 16;
    let refuse = |message: &str| Err(ApiError::new(ErrorCode::INVALID_RECORD, message).into());

    if bytes.is_empty() {
        return refuse("a partition needs exactly one batch, and there is none");
    }
    if bytes.get(MAGIC_POSITION).is_some_and(|magic| *magic < SUPPORTED_MAGIC) {
        return refuse("message formats 0 and 1 are not supported: upgrade the client");
    }

    if let Ok(first) = BatchHeader::parse(bytes) {
        let rest = bytes.get(first.batch_bytes as usize..).unwrap_or_default();
        if BatchHeader::parse(rest).is_ok() {
            return refuse("a partition needs exactly one batch, and there are more");
        }
        if let Err(error) = first.attributes.codec() {
            debug_assert_eq!(error.kind, ErrorKind::Codec);
            let message = error.to_string();
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, message).into());
        }
    }

    Ok(())
}

#[cfg(test)]
#[path = "batch_test.rs"]
mod tests;
