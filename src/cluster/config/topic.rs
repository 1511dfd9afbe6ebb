//! The table of topic configs: all those of Kafka 4, and corelog's additions.

use super::schema_validation::{
    BY_TOPIC, KEY_STRATEGY, KEY_VALIDATION, STRATEGIES, VALUE_STRATEGY, VALUE_VALIDATION,
};
use super::types::{INT_MAX, LONG_MAX, LONG_MAX_TEXT, find_definition};
use super::{ConfigAccess, ConfigDefinition, ConfigType, ConfigValidator};
use ConfigType::{Boolean, Double, Int, List, Long, String};
use ConfigValidator::{Any, Fraction, ListOf, OneOf, Range, ThrottledReplicas};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;

/// Defines a topic config.
const fn row(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    validator: ConfigValidator,
    synonyms: &'static [(&'static str, i64)],
    documentation: &'static str,
) -> ConfigDefinition {
    ConfigDefinition {
        name,
        kind,
        default: Some(default),
        validator,
        access: ConfigAccess::Topic,
        synonyms,
        documentation,
    }
}

pub(super) const COMPRESSION_TYPES: &[&str] =
    &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
pub(super) const CLEANUP_POLICIES: &[&str] = &["delete", "compact"];
pub(super) const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];
/// The accepted values of `durability`.
pub(super) const DURABILITIES: &[&str] = &["disk", "written", "memory"];
/// The accepted value of `unclean.leader.election.enable`.
pub(super) const NO_UNCLEAN_ELECTION: ConfigValidator = ConfigValidator::Only(
    "false",
    "a replica that lacks acknowledged records never leads by itself",
);
/// The topic config that lets the planner move replicas automatically.
pub(crate) const BALANCE_ENABLE: &str = "corelog.balance.enable";
/// The topic config that allows share groups to use the topic for dead letters.
pub(crate) const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// All topic configs, sorted by name. A row has the name, the type, the default and the accepted
/// values. Below them are the broker configs that it inherits, and the documentation.
#[rustfmt::skip]
static DEFINITIONS: &[ConfigDefinition] = &[
    row("cleanup.policy", List, "delete", ListOf(CLEANUP_POLICIES),
        &[("log.cleanup.policy", 1)],
        "How old records are removed: delete whole segments by time and size, or compact, which \
         keeps the last value of each key; or both. Empty: records stay for ever."),
    row("compression.gzip.level", Int, "-1", Range(-1, 9),
        &[("compression.gzip.level", 1)],
        "The level of gzip where the broker compresses. Accepted; the broker uses its own level."),
    row("compression.lz4.level", Int, "9", Range(1, 17),
        &[("compression.lz4.level", 1)],
        "The level of lz4 where the broker compresses. Accepted; the broker uses its own level."),
    row("compression.type", String, "producer", OneOf(COMPRESSION_TYPES),
        &[("compression.type", 1)],
        "The codec in which batches are stored; 'producer' keeps them as they were sent."),
    row("compression.zstd.level", Int, "3", Range(-131_072, 22),
        &[("compression.zstd.level", 1)],
        "The level of zstd where the broker compresses. Accepted; the broker uses its own level."),
    row(KEY_VALIDATION, Boolean, "false", Any, &[],
        "Whether a record is refused if its key names no schema of the key's subject. A node must \
         run the schema registry."),
    row(KEY_STRATEGY, String, BY_TOPIC, OneOf(STRATEGIES), &[],
        "How the subject of a key is named, where keys are validated."),
    row(VALUE_VALIDATION, Boolean, "false", Any, &[],
        "Whether a record is refused if its value names no schema of the value's subject. A node \
         must run the schema registry."),
    row(VALUE_STRATEGY, String, BY_TOPIC, OneOf(STRATEGIES), &[],
        "How the subject of a value is named, where values are validated."),
    row(BALANCE_ENABLE, Boolean, "true", OneOf(&["true", "false"]), &[],
        "Whether the cluster moves replicas by itself, to spread them over racks, disks and nodes. \
         Naming nodes for a partition also stops these moves, until this is set to true."),
    row("delete.retention.ms", Long, "86400000", Range(0, LONG_MAX),
        &[("log.cleaner.delete.retention.ms", 1)],
        "How long a compacted topic keeps tombstones, and the markers of transactions without \
         remaining records, after compaction."),
    row("durability", String, "disk", OneOf(DURABILITIES),
        &[("corelog.durability", 1)],
        "When a record is acknowledged: 'disk' once it is flushed and survives power loss, \
         'written' once it is written and survives the process, 'memory' at once. A partition with \
         several replicas treats 'memory' as 'written'."),
    row(DEAD_LETTER_ENABLE, Boolean, "false", Any, &[],
        "Whether share groups may use this topic as their dead-letter topic."),
    row("file.delete.delay.ms", Long, "60000", Range(0, LONG_MAX),
        &[("log.segment.delete.delay.ms", 1)],
        "Accepted without effect: files are removed as soon as nobody reads them."),
    row("flush.messages", Long, LONG_MAX_TEXT, Range(1, LONG_MAX),
        &[("log.flush.interval.messages", 1)],
        "Accepted without effect: 'durability' decides when records are flushed."),
    row("flush.ms", Long, LONG_MAX_TEXT, Range(0, LONG_MAX),
        &[("log.flush.interval.ms", 1)],
        "Accepted without effect: 'durability' decides when records are flushed."),
    row("follower.replication.throttled.replicas", List, "", ThrottledReplicas, &[],
        "The replicas to which follower.replication.throttled.rate applies, as partition:broker. \
         If none is listed, it applies to all."),
    row("index.interval.bytes", Int, "4096", Range(0, INT_MAX),
        &[("log.index.interval.bytes", 1)],
        "Accepted without effect: indexes have an interval of their own."),
    row("leader.replication.throttled.replicas", List, "", ThrottledReplicas, &[],
        "The leaders to which leader.replication.throttled.rate applies, as partition:broker. If \
         none is listed, it applies to all."),
    row("local.retention.bytes", Long, "-2", Range(-2, LONG_MAX),
        &[("log.local.retention.bytes", 1)],
        "How much a partition of a tiered topic keeps on disk, in bytes, before its oldest \
         uploaded segments are dropped; -2 is retention.bytes, and -1 is no limit."),
    row("local.retention.ms", Long, "-2", Range(-2, LONG_MAX),
        &[("log.local.retention.ms", 1)],
        "How long a tiered topic keeps uploaded records on disk too; -2 is retention.ms, and -1 is \
         for ever."),
    row("max.compaction.lag.ms", Long, LONG_MAX_TEXT, Range(1, LONG_MAX),
        &[("log.cleaner.max.compaction.lag.ms", 1)],
        "How old a record of a compacted topic gets before its segment is closed and compacted, \
         regardless of min.cleanable.dirty.ratio."),
    row("max.decompressed.message.bytes", Int, "2147483639", Range(1, INT_MAX),
        &[("max.decompressed.message.bytes", 1)],
        "The maximum size of a batch after the broker has decompressed it, in bytes; \
         socket.request.max.bytes at most."),
    row("max.message.bytes", Int, "1048588", Range(0, INT_MAX),
        &[("message.max.bytes", 1)],
        "The largest record batch that is accepted, in bytes."),
    row("message.timestamp.after.max.ms", Long, "3600000", Range(0, LONG_MAX),
        &[("log.message.timestamp.after.max.ms", 1)],
        "How far a record's timestamp may be ahead of the broker's clock."),
    row("message.timestamp.before.max.ms", Long, LONG_MAX_TEXT, Range(0, LONG_MAX),
        &[("log.message.timestamp.before.max.ms", 1)],
        "How far a record's timestamp may be behind the broker's clock."),
    row("message.timestamp.type", String, "CreateTime", OneOf(TIMESTAMP_TYPES),
        &[("log.message.timestamp.type", 1)],
        "Whether a record keeps the producer's timestamp or gets the time of the append."),
    row("min.cleanable.dirty.ratio", Double, "0.5", Fraction,
        &[("log.cleaner.min.cleanable.ratio", 1)],
        "How much of a compacted partition's closed segments must be uncompacted before it is \
         compacted again."),
    row("min.compaction.lag.ms", Long, "0", Range(0, LONG_MAX),
        &[("log.cleaner.min.compaction.lag.ms", 1)],
        "The minimum time that a record of a compacted topic stays uncompacted."),
    row("min.insync.replicas", Int, "1", Range(1, INT_MAX),
        &[("min.insync.replicas", 1)],
        "With acks=all, how many replicas must have a record before it is acknowledged."),
    row("preallocate", Boolean, "false", Any,
        &[("log.preallocate", 1)],
        "Accepted without effect: the journal is always written ahead."),
    row("remote.copy.lag.bytes", Long, "-1", Range(-1, LONG_MAX), &[],
        "Accepted without effect: records are uploaded once they fill an object."),
    row("remote.copy.lag.ms", Long, "0", Range(-1, LONG_MAX), &[],
        "Accepted without effect: records are uploaded within an hour by default."),
    row("remote.log.copy.disable", Boolean, "false", Any, &[],
        "Whether a tiered topic stops uploading. Its records in the bucket stay readable until \
         they expire. The local retention must then be -2, or equal the total one."),
    row("remote.log.delete.on.disable", Boolean, "false", Any, &[],
        "Whether remote.storage.enable may go back to false, which deletes the records that are \
         only in the bucket. Enabling tiered storage resets it, unless the same request sets it."),
    row("remote.storage.enable", Boolean, "false", Any, &[],
        "Whether the topic is tiered: its records are uploaded to the bucket that 'corelog tier \
         init' has named. It can't be compacted, and has durability=disk."),
    row("retention.bytes", Long, "-1", Range(-1, LONG_MAX),
        &[("log.retention.bytes", 1)],
        "How much a partition keeps, in bytes, before its oldest segments are deleted; -1 is no \
         limit."),
    row("retention.ms", Long, "604800000", Range(-1, LONG_MAX),
        &[("log.retention.ms", 1),
          ("log.retention.minutes", MINUTE_MS),
          ("log.retention.hours", HOUR_MS)],
        "How long a partition keeps records before their segment is deleted; -1 is for ever."),
    row("segment.bytes", Int, "1073741824", Range(1 << 20, INT_MAX),
        &[("log.segment.bytes", 1)],
        "The size of a segment, in bytes. Retention deletes whole segments."),
    row("segment.index.bytes", Int, "10485760", Range(4, INT_MAX),
        &[("log.index.size.max.bytes", 1)],
        "Accepted without effect: indexes grow as needed."),
    row("segment.jitter.ms", Long, "0", Range(0, LONG_MAX),
        &[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", HOUR_MS)],
        "Accepted without effect: cores roll their segments one after another anyway."),
    row("segment.ms", Long, "604800000", Range(1, LONG_MAX),
        &[("log.roll.ms", 1), ("log.roll.hours", HOUR_MS)],
        "The age at which a segment is rolled even if it is not full, so that retention can delete \
         it."),
    row("unclean.leader.election.enable", Boolean, "false", NO_UNCLEAN_ELECTION,
        &[("unclean.leader.election.enable", 1)],
        "Whether a replica that lacks acknowledged records may lead by itself: never."),
];

/// Returns the definitions of all topic configs, sorted by name.
pub fn topic_definitions() -> &'static [ConfigDefinition] {
    DEFINITIONS
}

pub(crate) fn find_topic_definition(name: &str) -> Option<&'static ConfigDefinition> {
    find_definition(DEFINITIONS, name)
}

/// Returns the definition of a topic config that is known to exist.
///
/// # Panics
/// If the table doesn't have the name.
pub(crate) fn topic_definition(name: &str) -> &'static ConfigDefinition {
    find_topic_definition(name).expect("the config is in the table")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigLayers, broker_definition};
    use std::collections::BTreeMap;

    #[test]
    fn sorted_valid_and_with_the_default_of_their_synonyms() {
        assert!(DEFINITIONS.is_sorted_by(|a, b| a.name < b.name));
        for definition in DEFINITIONS {
            let default = definition.default.expect("a default");
            assert_eq!(definition.parse(default).as_deref(), Ok(default), "{}", definition.name);
            let resolved = ConfigLayers::default().resource_value(&BTreeMap::new(), definition);
            assert_eq!(resolved, default, "{}", definition.name);

            for (name, factor) in definition.synonyms {
                let synonym = broker_definition(name).expect("a broker's configuration");
                // Kafka accepts a retention of 0 for a topic, but not as the broker's default.
                if *factor == 1 && *name != "log.retention.ms" {
                    assert_eq!(synonym.validator, definition.validator, "{}", definition.name);
                }
            }
        }
    }

    #[test]
    fn all_of_kafka_4_and_ours() {
        assert_eq!(DEFINITIONS.len(), 43);
        assert!(find_topic_definition("retention.ms").is_some());
        assert!(find_topic_definition("retention").is_none());
    }
}
