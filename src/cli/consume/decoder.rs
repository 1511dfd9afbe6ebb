//! Decodes the keys and values of `consume --decode` by their schemas.
//!
//! A fault of one record, such as an unknown id, must not stop a consumer. So that record is
//! printed as it is stored. A registry that is down or refuses the client would affect all records,
//! and a group would commit them undecoded. So such a failure ends the command.
//!
//! Keys are often plain binary data, which may look like any id. So a refused id of a key is a
//! fault of its record, and the look-ups of keys pause after many misses.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use corelog_client::ConsumedRecord;
use corelog_record::{KeyOrValue, SchemaKey, split_record};
use corelog_schema::{DecodeLimits, RecordCodec};

use crate::output::error::CommandError;
use crate::output::print::print_stderr;
use crate::output::terminal::escape_output;
use crate::record_format::decoded::{DecodedField, DecodedFields};
use crate::registry::client::{INVALID_SCHEMA, RegistryClient};

/// The bounds on one key or value. Its depth stays below the 128 levels that JSON parsers read.
const DECODE_LIMITS: DecodeLimits =
    DecodeLimits { depth_max: 100, items_max: 1_000_000, output_bytes_max: 16 << 20 };
/// The most schemas and misses in the cache.
const CACHE_ENTRIES_MAX: usize = 4_096;
/// The most bytes of text in the cached schemas.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// How long a miss is cached. The schema may be imported later.
const MISS_LIFETIME: Duration = Duration::from_secs(60);
/// The most misses for one topic's keys within [`MISS_LIFETIME`].
const KEY_MISSES_MAX: u32 = 16;
/// The number of undecoded keys and values that get a warning.
const WARNINGS_MAX: u64 = 10;

/// The values of `consume --decode`.
#[derive(Clone, Copy, ValueEnum)]
pub(super) enum DecodedParts {
    Key,
    Value,
    Both,
}

/// The decoder of a consumer's records, with its cache of schemas.
pub(super) struct RecordDecoder {
    registry: RegistryClient,
    parts: &'static [KeyOrValue],
    cache: BTreeMap<CacheKey, CachedSchema>,
    /// The bytes of text in the cached schemas.
    cached_bytes: usize,
    /// The recent misses of keys, by their subject.
    key_misses: BTreeMap<String, RecentMisses>,
    undecoded_count: u64,
}

/// The number of look-ups that have missed in one period of [`MISS_LIFETIME`].
struct RecentMisses {
    count: u32,
    expires_at: Instant,
}

/// The subject with which a schema is looked up, and the name by which a record refers to it. The
/// same id may name another schema in another subject's context.
type CacheKey = (String, SchemaKey);

/// The outcome of a look-up.
enum CachedSchema {
    Found {
        id: Option<i32>,
        codec: Box<RecordCodec>,
    },
    /// The schema is unknown or can't be used.
    Miss {
        reason: String,
        expires_at: Instant,
    },
}

impl RecordDecoder {
    pub(super) fn new(registry: RegistryClient, parts: DecodedParts) -> Self {
        let parts: &[KeyOrValue] = match parts {
            DecodedParts::Key => &[KeyOrValue::Key],
            DecodedParts::Value => &[KeyOrValue::Value],
            DecodedParts::Both => &KeyOrValue::BOTH,
        };
        Self {
            registry,
            parts,
            cache: BTreeMap::new(),
            cached_bytes: 0,
            key_misses: BTreeMap::new(),
            undecoded_count: 0,
        }
    }

    /// Returns whether the record needs no look-up in the registry.
    pub(super) fn is_ready_for(&self, record: &ConsumedRecord) -> bool {
        let mut named = self.parts.iter().filter_map(|part| split_part(record, *part));
        named.all(|(key, _)| !self.needs_look_up(&key))
    }

    /// Looks up the record's schemas, unless they are cached. Cancel-safe.
    ///
    /// # Errors
    /// If the registry is unavailable, or refuses the client.
    pub(super) async fn load_schemas(
        &mut self,
        record: &ConsumedRecord,
    ) -> Result<(), CommandError> {
        // Evict only before the look-ups, so that the value's schema can't evict the key's.
        if self.cache.len() >= CACHE_ENTRIES_MAX || self.cached_bytes >= CACHE_BYTES_MAX {
            self.cache.clear();
            self.cached_bytes = 0;
        }

        for part in self.parts {
            if let Some((key, _)) =
                split_part(record, *part).filter(|(key, _)| self.needs_look_up(key))
            {
                let schema = self.look_up(&key, *part).await;
                let schema = schema.map_err(|failure| stopped_before(record, *part, failure))?;
                if *part == KeyOrValue::Key && matches!(schema, CachedSchema::Miss { .. }) {
                    self.count_key_miss(&key.0);
                }
                self.cache.insert(key, schema);
            }
        }
        Ok(())
    }

    /// Returns the parts of the record that can be decoded, and warns of the others that name a
    /// schema. Call [`Self::load_schemas`] first, unless the decoder is ready for the record.
    pub(super) fn decode(&mut self, record: &ConsumedRecord) -> DecodedFields {
        let mut fields = Vec::new();
        for &part in self.parts {
            let Some((key, payload)) = split_part(record, part) else {
                continue;
            };

            let decoded = match self.cache.get(&key) {
                Some(CachedSchema::Found { id, codec }) => {
                    // Escape for a pipe too, which may end on a terminal. It stays the same JSON.
                    let to_field = |json: String| DecodedField {
                        part,
                        schema_id: *id,
                        message: codec.message_name(&payload),
                        json: escape_output(&json),
                    };
                    codec.decode(&payload, DECODE_LIMITS).map(to_field).map_err(|error| error.0)
                }
                Some(CachedSchema::Miss { reason, .. }) => Err(reason.clone()),
                None => Err("its schema was not looked up, after too many misses".to_owned()),
            };
            match decoded {
                Ok(field) => fields.push(field),
                Err(reason) => self.warn_undecoded(record, part, &reason),
            }
        }
        fields
    }

    fn needs_look_up(&self, key: &CacheKey) -> bool {
        match self.cache.get(key) {
            Some(CachedSchema::Found { .. }) => false,
            Some(CachedSchema::Miss { expires_at, .. }) if Instant::now() < *expires_at => false,
            _ => self.key_misses.get(&key.0).is_none_or(|misses| {
                misses.count < KEY_MISSES_MAX || Instant::now() >= misses.expires_at
            }),
        }
    }

    /// Counts a miss for the keys of `subject`, and warns if their look-ups now pause.
    fn count_key_miss(&mut self, subject: &str) {
        let now = Instant::now();
        self.key_misses.retain(|_, misses| now < misses.expires_at);
        let first = RecentMisses { count: 0, expires_at: now + MISS_LIFETIME };
        let misses = self.key_misses.entry(subject.to_owned()).or_insert(first);

        misses.count += 1;
        if misses.count == KEY_MISSES_MAX {
            print_stderr(&format!(
                "corelog: warning: {KEY_MISSES_MAX} ids of {subject} have no usable schema, so new \
                 ones are not looked up for up to {} s. For plain keys, use --decode=value",
                MISS_LIFETIME.as_secs()
            ));
        }
    }

    /// Fetches a schema with its references, and prepares its codec.
    async fn look_up(
        &mut self,
        (subject, key): &CacheKey,
        part: KeyOrValue,
    ) -> Result<CachedSchema, CommandError> {
        let miss =
            |reason| CachedSchema::Miss { reason, expires_at: Instant::now() + MISS_LIFETIME };
        let fetched = match self.registry.fetch_by_key(*key, Some(subject)).await {
            Ok(schema) => {
                let id = schema.id;
                self.registry.fetch_imports(schema, subject).await.map(|source| (id, source))
            }
            Err(error) => Err(error),
        };

        let (id, source) = match fetched {
            Ok(fetched) => fetched,
            Err(error) if error.is_not_found() || error.code == Some(INVALID_SCHEMA) => {
                return Ok(miss(error.failure.message));
            }
            Err(error) if error.is_forbidden() && part == KeyOrValue::Key => {
                let reason = error.failure.message;
                return Ok(miss(format!("{reason}. For plain keys, use --decode=value")));
            }
            Err(error) => return Err(error.into()),
        };

        let import_bytes: usize = source.imports.iter().map(|import| import.text.len()).sum();
        self.cached_bytes += source.text.len() + import_bytes;
        Ok(match RecordCodec::new(&source) {
            Ok(codec) => CachedSchema::Found { id, codec: Box::new(codec) },
            Err(error) => miss(format!("its schema is invalid: {error}")),
        })
    }

    fn warn_undecoded(&mut self, record: &ConsumedRecord, part: KeyOrValue, reason: &str) {
        self.undecoded_count += 1;
        if self.undecoded_count <= WARNINGS_MAX {
            let part = describe_part(record, part);
            print_stderr(&format!("corelog: warning: {part} is not decoded: {reason}"));
        }
        if self.undecoded_count == WARNINGS_MAX {
            print_stderr("corelog: warning: further records that are not decoded get no warning");
        }
    }
}

/// Returns the schema that a key or value names, and its payload. Returns `None` if it names none.
fn split_part(record: &ConsumedRecord, part: KeyOrValue) -> Option<(CacheKey, Cow<'_, [u8]>)> {
    let bytes = match part {
        KeyOrValue::Key => record.key.as_deref()?,
        KeyOrValue::Value => record.value.as_deref()?,
    };
    let header = record.headers.iter().rfind(|(key, _)| key == part.schema_header());

    let (key, payload) = split_record(bytes, header.and_then(|(_, value)| value.as_deref()))?;
    // No schema has a negative id, and a registry may refuse it as an invalid request.
    if matches!(key, SchemaKey::Id(..0)) {
        return None;
    }
    Some(((format!("{}-{}", record.partition.topic, part.name()), key), payload))
}

/// Adds the record, and the way past it, to the failure of a look-up.
fn stopped_before(
    record: &ConsumedRecord,
    part: KeyOrValue,
    failure: CommandError,
) -> CommandError {
    let way_past = match part {
        KeyOrValue::Key => "With --decode=value, the key is printed as it is stored.",
        KeyOrValue::Value => "Without --decode, the record is printed as it is stored.",
    };
    CommandError {
        code: failure.code,
        message: format!("stopped before {}: {}", describe_part(record, part), failure.message),
        hint: Some(failure.hint.map_or(way_past.to_owned(), |hint| format!("{hint}\n{way_past}"))),
    }
}

/// Names a key or value in a message.
fn describe_part(record: &ConsumedRecord, part: KeyOrValue) -> String {
    format!("the {} at offset {} of {}", part.name(), record.offset, record.partition)
}
