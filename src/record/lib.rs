//! Kafka's record batch v2, the one format in which records are journaled, replicated, stored and
//! fetched.
//!
//! This crate reads, checks, stamps, builds and recompresses batches. It owns no state, does no
//! I/O and runs on whichever core holds the bytes. It never panics on untrusted input, and never
//! allocates by a count or a length that the input declares. Memory is bounded by the size of the
//! input and, for decompression, by a limit that the caller passes.
//!
//! The layout is Kafka's ("Record Batch" in the protocol documentation, KIP-98). All integers are
//! big-endian:
//!
//! | position | bytes | field |
//! |---|---|---|
//! | 0 | 8 | base offset |
//! | 8 | 4 | length of what follows this field |
//! | 12 | 4 | partition leader epoch |
//! | 16 | 1 | magic, 2 |
//! | 17 | 4 | CRC32C of everything from position 21 on |
//! | 21 | 2 | attributes |
//! | 23 | 4 | last offset delta |
//! | 27 | 8 | base timestamp |
//! | 35 | 8 | max timestamp |
//! | 43 | 8 | producer id |
//! | 51 | 2 | producer epoch |
//! | 53 | 4 | base sequence |
//! | 57 | 4 | record count |
//! | 61 | | records, compressed as a whole if the attributes name a codec |

mod aborted;
mod builder;
mod codec;
mod cursor;
mod error;
mod gzip;
mod header;
mod iter;
mod lookup;
mod lz4;
mod marker;
mod named_schemas;
mod owned;
mod partitioner;
mod recompress;
mod records;
mod schema_key;
mod snappy;
mod stamp;
mod thin;
mod validate;
mod zstandard;

pub use aborted::AbortedFilter;
pub use builder::{BatchBuilder, BatchProducer, compressed_filler, filler_batch, record_bytes_max};
pub use codec::{Codec, compress, decompress_capped};
/// The released name of [`ErrorKind`]. Errors of `corelog-native` carry this type.
#[doc(hidden)]
pub use error::ErrorKind as Kind;
pub use error::{Error, ErrorKind};
pub use header::{BatchAttributes, BatchHeader};
pub use iter::{BatchIter, Record, RecordHeader, RecordHeaders, RecordIter, iter_batches};
pub use lookup::{first_record_at_or_after, max_timestamp_record};
pub use marker::EndMarker;
pub use named_schemas::{NAMED_SCHEMAS_MAX, NamedSchemas, SchemaOfPart};
pub use owned::{OwnedRecord, owned_records, owned_records_section};
pub use partitioner::{StickyPartitioner, key_partition};
pub use recompress::recompress;
pub use records::{BatchRecords, read_records, records_section};
pub use schema_key::{KeyOrValue, SchemaKey, join_record, split_record};
pub use stamp::{stamp, stamp_append_time, stamp_max_timestamp, stamp_producer};
pub use thin::{BatchCompactor, CompactionRecord, CompactionRecords, without_records};
pub use validate::{
    ValidationPolicy, record_errors, validate_and_collect_schemas, validate_produced_batch,
    verify_batch,
};
