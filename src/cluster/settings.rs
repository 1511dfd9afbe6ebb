//! The effective settings of topics and brokers: typed values that are resolved through all config
//! layers.

use std::time::Duration;

use crate::config::{
    BALANCE_ENABLE, ConfigLayers, Configs, ConnectionLimits, RACK_AWARE_SELECTOR,
    RANGE_ASSIGNOR_CLASS, REMOTE_COPY_RATE, REMOTE_FETCH_RATE, SchemaValidation, broker_definition,
    list_elements, topic_definition,
};
use crate::throttle::{self, ThrottledReplicas};
use crate::{GroupSettings, TieringSettings};

/// The topic config `durability`: how safely a record is stored before it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// The record is flushed to disk, and survives a power loss.
    #[default]
    Disk,
    /// The record is written with direct I/O. It survives a crash of the process, but not a power
    /// loss.
    Written,
    /// The record is in memory, and is written soon afterwards.
    Memory,
}

impl Durability {
    /// Returns the value as it is written in the config.
    pub fn name(self) -> &'static str {
        match self {
            Durability::Disk => "disk",
            Durability::Written => "written",
            Durability::Memory => "memory",
        }
    }
}

/// The topic config `compression.type`: the codec with which batches are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compression {
    /// Batches keep the producer's codec.
    #[default]
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The topic config `cleanup.policy`: how old records are removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupPolicy {
    /// Whether retention by time and size applies.
    pub delete: bool,
    /// Whether the topic is compacted to the last value of each key. Records without a key are then
    /// rejected.
    pub compact: bool,
}

/// The settings for the log compaction of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionSettings {
    /// The minimum time that a record stays uncompacted.
    pub lag_min: Duration,
    /// The maximum time that a record stays uncompacted. `None` means no limit.
    pub lag_max: Option<Duration>,
    /// The share of uncompacted bytes that triggers the next pass, in parts per million.
    pub dirty_ppm_min: u32,
    /// The time for which tombstones are kept after they have been compacted.
    pub delete_retention: Duration,
}

/// The effective settings of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicSettings {
    pub durability: Durability,
    pub segment_bytes: u64,
    /// The age at which a segment is rolled even if it is not full.
    pub segment_age: Duration,
    /// The size limit of a partition. `None` means no limit.
    pub retention_bytes: Option<u64>,
    /// The time for which records are retained. `None` means forever.
    pub retention_age: Option<Duration>,
    pub tiering: TieringSettings,
    pub cleanup: CleanupPolicy,
    pub compaction: CompactionSettings,
    /// The maximum size of a whole record batch.
    pub message_bytes_max: u32,
    /// The maximum size of a batch after decompression.
    pub decompressed_bytes_max: u32,
    pub compression: Compression,
    /// Whether the broker sets each timestamp to the time of the append (LogAppendTime).
    pub uses_log_append_time: bool,
    /// The maximum time by which a timestamp may be behind the broker's clock. `None` means no
    /// limit.
    pub timestamp_before_max: Option<Duration>,
    /// The maximum time by which a timestamp may be ahead of the broker's clock. `None` means no
    /// limit.
    pub timestamp_after_max: Option<Duration>,
    pub schema_validation: SchemaValidation,
    pub min_insync_replicas: u32,
    /// Whether replicas may move automatically to less loaded nodes.
    pub balancing_enabled: bool,
    /// The replicas to which the leader's replication throttle applies.
    pub throttled_leaders: ThrottledReplicas,
    /// The replicas to which the follower's replication throttle applies.
    pub throttled_followers: ThrottledReplicas,
}

/// The effective values of a broker's Kafka configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerSettings {
    pub auto_create_topics: bool,
    /// Whether topics may be deleted.
    pub delete_topics: bool,
    /// The partition count of a topic that is created without one.
    pub partitions_default: u32,
    /// The replication factor of a topic that is created without one.
    pub replication_default: u16,
    /// A replica that has not caught up for this long is out of sync.
    pub replica_lag_time_max: Duration,
    /// The bytes per second that this broker may send to replicas that are catching up. `None`
    /// means no limit.
    pub leader_throttle_rate: Option<u64>,
    /// The bytes per second that this broker may upload to the bucket. `None` means no limit.
    pub remote_copy_rate: Option<u64>,
    /// The bytes per second that this broker may download for consumers. `None` means no limit.
    pub remote_fetch_rate: Option<u64>,
    /// Whether consumers that set `client.rack` fetch from a replica in their rack.
    pub rack_aware_fetch: bool,
    /// The largest request, in bytes.
    pub request_bytes_max: u32,
    /// The time after which a connection without a request is closed. `None` means never.
    pub connection_idle_max: Option<Duration>,
    pub connections: ConnectionLimits,
    /// The time without a write after which an idempotent producer's state expires.
    pub producer_id_expiration: Duration,
    /// The interval at which a partition is checked for compaction.
    pub compaction_backoff: Duration,
    /// The time for which records are retained for a mirror's other cluster while it makes no
    /// progress.
    pub mirror_hold: Duration,
    /// The minimum time between the write of a record and its deletion by age:
    /// `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// Whether compressed batches are decompressed and validated before they are stored.
    pub validates_compressed: bool,
    pub groups: GroupLimits,
    /// The settings of groups that have no configs of their own.
    pub group_defaults: GroupSettings,
    pub transactions: TransactionLimits,
}

/// The settings of the transaction coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionLimits {
    /// The longest transaction timeout that a producer may request.
    pub timeout_max: Duration,
    /// How long an unused transactional id is kept.
    pub id_expiration: Duration,
    /// The partition count with which `__transaction_state` is created.
    pub state_partitions: u32,
    /// The configured replication factor of `__transaction_state`.
    pub state_replication: u16,
}

/// The settings of the group coordinator that apply to all groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupLimits {
    /// The shortest session timeout that a member may request.
    pub session_min: Duration,
    /// The longest session timeout that a member may request.
    pub session_max: Duration,
    /// How long an empty classic group waits for more members.
    pub initial_delay: Duration,
    /// The maximum number of members per group.
    pub members_max: u32,
    /// The maximum size of the metadata that is committed with an offset.
    pub offset_metadata_bytes_max: u32,
    /// The time for which offsets are kept after the group's last member has left.
    pub offsets_retention: Duration,
    /// The partition count with which `__consumer_offsets` is created.
    pub offsets_partitions: u32,
    /// The configured replication factor of `__consumer_offsets`.
    pub offsets_replication: u16,
    /// The short names of the assignors that members of consumer groups may request. The first one
    /// is the default.
    pub consumer_assignors: &'static [&'static str],
}

/// Converts milliseconds to a duration. A negative value becomes zero.
fn millis(value: i64) -> Duration {
    Duration::from_millis(u64::try_from(value).unwrap_or(0))
}

/// Converts a limit in milliseconds. Returns `None` for a negative value or `i64::LONG_MAX`, by
/// which Kafka means no limit.
fn optional_millis(value: i64) -> Option<Duration> {
    (value >= 0 && value != i64::MAX).then(|| millis(value))
}

impl TopicSettings {
    /// Computes the settings of a topic on which `configs` are set, with defaults from `layers`.
    pub(crate) fn resolve(configs: &Configs, layers: &ConfigLayers<'_>) -> Self {
        let text = |name| layers.resource_value(configs, topic_definition(name));
        let long = |name: &'static str| parse_validated_number(name, &text(name));
        let cleanup = text("cleanup.policy");
        let has_policy = |wanted| cleanup.split(',').any(|part| part.trim() == wanted);

        Self {
            durability: match text("durability").as_str() {
                "written" => Durability::Written,
                "memory" => Durability::Memory,
                _ => Durability::Disk,
            },
            segment_bytes: u64::try_from(long("segment.bytes")).unwrap_or(0),
            segment_age: millis(long("segment.ms")),
            retention_bytes: u64::try_from(long("retention.bytes")).ok(),
            retention_age: optional_millis(long("retention.ms")),
            tiering: TieringSettings::resolve(configs, layers),
            cleanup: CleanupPolicy { delete: has_policy("delete"), compact: has_policy("compact") },
            compaction: CompactionSettings {
                lag_min: millis(long("min.compaction.lag.ms")),
                lag_max: optional_millis(long("max.compaction.lag.ms")),
                dirty_ppm_min: parse_ppm(&text("min.cleanable.dirty.ratio")),
                delete_retention: millis(long("delete.retention.ms")),
            },
            message_bytes_max: u32::try_from(long("max.message.bytes")).unwrap_or(0),
            decompressed_bytes_max: u32::try_from(long("max.decompressed.message.bytes"))
                .unwrap_or(0),
            compression: match text("compression.type").as_str() {
                "uncompressed" => Compression::Uncompressed,
                "gzip" => Compression::Gzip,
                "snappy" => Compression::Snappy,
                "lz4" => Compression::Lz4,
                "zstd" => Compression::Zstd,
                _ => Compression::Producer,
            },
            uses_log_append_time: text("message.timestamp.type") == "LogAppendTime",
            timestamp_before_max: optional_millis(long("message.timestamp.before.max.ms")),
            timestamp_after_max: optional_millis(long("message.timestamp.after.max.ms")),
            schema_validation: SchemaValidation::resolve(configs, layers),
            min_insync_replicas: u32::try_from(long("min.insync.replicas")).unwrap_or(1),
            balancing_enabled: text(BALANCE_ENABLE) == "true",
            throttled_leaders: ThrottledReplicas::parse(&text(
                "leader.replication.throttled.replicas",
            )),
            throttled_followers: ThrottledReplicas::parse(&text(
                "follower.replication.throttled.replicas",
            )),
        }
    }
}

impl BrokerSettings {
    /// Computes the broker's settings from the config layers.
    pub(crate) fn resolve(layers: &ConfigLayers<'_>) -> Self {
        let text = |name| {
            let definition = broker_definition(name).expect("the config is in the table");
            layers.broker_value(definition).unwrap_or_default()
        };
        let long = |name: &'static str| parse_validated_number(name, &text(name));
        let replication = |name| u16::try_from(long(name)).unwrap_or(1);

        Self {
            auto_create_topics: text("auto.create.topics.enable") == "true",
            delete_topics: text("delete.topic.enable") == "true",
            partitions_default: u32::try_from(long("num.partitions")).unwrap_or(1),
            replication_default: replication("default.replication.factor"),
            replica_lag_time_max: millis(long("replica.lag.time.max.ms")),
            leader_throttle_rate: throttle::rate_limit(long("leader.replication.throttled.rate")),
            remote_copy_rate: throttle::rate_limit(long(REMOTE_COPY_RATE)),
            remote_fetch_rate: throttle::rate_limit(long(REMOTE_FETCH_RATE)),
            rack_aware_fetch: text("replica.selector.class") == RACK_AWARE_SELECTOR,
            request_bytes_max: u32::try_from(long("socket.request.max.bytes")).unwrap_or(0),
            connection_idle_max: optional_millis(long("connections.max.idle.ms")),
            connections: ConnectionLimits {
                per_address: u32::try_from(long(ConnectionLimits::PER_ADDRESS)).unwrap_or(u32::MAX),
                overrides: ConnectionLimits::merge_overrides(
                    &text(ConnectionLimits::OVERRIDES),
                    layers.local.and_then(|local| local.get(ConnectionLimits::OVERRIDES)),
                ),
                per_user: u32::try_from(long(ConnectionLimits::PER_USER)).unwrap_or(u32::MAX),
            },
            producer_id_expiration: millis(long("producer.id.expiration.ms")),
            compaction_backoff: millis(long("log.cleaner.backoff.ms")),
            mirror_hold: millis(long("mirror.hold.ms")),
            retention_interval: millis(long("log.retention.check.interval.ms")),
            validates_compressed: text("corelog.compressed.check.enable") == "true",
            group_defaults: GroupSettings::resolve(&Configs::new(), layers),
            transactions: TransactionLimits {
                timeout_max: millis(long("transaction.max.timeout.ms")),
                id_expiration: millis(long("transactional.id.expiration.ms")),
                state_partitions: u32::try_from(long("transaction.state.log.num.partitions"))
                    .unwrap_or(1),
                state_replication: replication("transaction.state.log.replication.factor"),
            },
            groups: GroupLimits {
                session_min: millis(long("group.min.session.timeout.ms")),
                session_max: millis(long("group.max.session.timeout.ms")),
                initial_delay: millis(long("group.initial.rebalance.delay.ms")),
                members_max: u32::try_from(long("group.max.size")).unwrap_or(u32::MAX),
                offset_metadata_bytes_max: u32::try_from(long("offset.metadata.max.bytes"))
                    .unwrap_or(0),
                offsets_retention: millis(long("offsets.retention.minutes") * 60_000),
                offsets_partitions: u32::try_from(long("offsets.topic.num.partitions"))
                    .unwrap_or(1),
                offsets_replication: replication("offsets.topic.replication.factor"),
                consumer_assignors: parse_assignors(&text("group.consumer.assignors")),
            },
        }
    }
}

/// Converts a validated list of assignors to their short names. An empty list means the default.
fn parse_assignors(list: &str) -> &'static [&'static str] {
    let is_range = |name: &str| name == "range" || name == RANGE_ASSIGNOR_CLASS;
    let is_range_first = list_elements(list).next().is_some_and(is_range);
    let has_both = list_elements(list).any(|name| is_range(name) != is_range_first);

    match (is_range_first, has_both) {
        (true, true) => &["range", "uniform"],
        (true, false) => &["range"],
        (false, false) if !list.is_empty() => &["uniform"],
        (false, _) => &["uniform", "range"],
    }
}

/// Converts a validated fraction to parts per million.
fn parse_ppm(text: &str) -> u32 {
    let fraction: f64 = text.parse().unwrap_or(1.0);
    // The clamp keeps the result within a `u32`.
    (fraction.clamp(0.0, 1.0) * 1e6).round() as u32
}

/// Parses the value of the numeric config `name`.
///
/// # Panics
/// If it is not a number. The layers return only validated values.
pub(crate) fn parse_validated_number(name: &str, text: &str) -> i64 {
    text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}"))
}
