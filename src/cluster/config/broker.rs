//! The table of broker configs that DescribeConfigs lists.
//!
//! Informational rows report this broker's behaviour under the name that tools expect. They can't
//! be set, because nothing would read them. Static rows are read at startup, and dynamic rows at
//! any time.

use super::topic::{CODECS, DURABILITIES, POLICIES, TIMESTAMPS, topic_definitions};
use super::types::find;
use super::{Access, Check, ConfigType, ConnectionLimits, Definition};
use Access::{Dynamic, File, Told};
use ConfigType::{Boolean, Double, Int, List, Long, Short, String};

const MAX/*>LONG_MAX*/: i64 = i64::MAX;
const INT_MAX: i64 = i32::MAX as i64;

/// Defines a broker config.
const fn row(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    check: Check,
    access: Access,
    documentation: &'static str,
) -> Definition {
    Definition {
        name,
        kind,
        default,
        check,
        access,
        synonyms: &[],
        documentation,
    }
}

/// Defines a read-only broker config that only reports the broker's behaviour.
const fn told/*>informational*/(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    documentation: &'static str,
) -> Definition {
    row(name, kind, default, Check::Any, Told, documentation)
}

/// The placeholder documentation of a config that is the default of a topic config.
/// [`Definition::meaning`] replaces it with that config's text.
const DEFAULT_OF_TOPICS/*>DOC_TOPIC_DEFAULT*/: &str = "The default of the topic configuration of the same meaning.";
/// The documentation of a config that is accepted but ignored. [`Definition::is_obeyed`] recognizes
/// such configs by this text.
const NOT_READ/*>DOC_NO_EFFECT*/: &str = "The default of a topic configuration that has no effect here.";

/// The value of `replica.selector.class` that lets consumers fetch from a replica in their rack.
pub(crate) const NEAREST/*>RACK_AWARE_SELECTOR*/: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
/// The config that stops a broker from getting new replicas. It can only be set dynamically, for
/// one broker, because the controller doesn't read the files of other nodes.
pub(crate) const CORDONED/*>CORDONED_LOG_DIRS*/: &str = "cordoned.log.dirs";
/// The accepted values of `replica.selector.class`.
const SELECTORS/*>REPLICA_SELECTORS*/: &[&str] = &[
    "",
    "org.apache.kafka.common.replica.LeaderSelector",
    NEAREST,
];

/// All broker configs, sorted by name.
static DEFINITIONS: &[Definition] = &[
    told(
        "advertised.listeners",
        List,
        Some(""),
        "Where clients connect: --advertise-kafka.",
    ),
    row(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Check::Any,
        File,
        "Whether requesting a topic's metadata creates it. Off by default when the broker listens beyond loopback.",
    ),
    told(
        "auto.leader.rebalance.enable",
        Boolean,
        Some("true"),
        "Leadership moves back to preferred replicas by itself.",
    ),
    told(
        "background.threads",
        Int,
        Some("1"),
        "Each core has its own threads for file operations that block.",
    ),
    told(
        "broker.id",
        Int,
        Some("0"),
        "This node's id, kept in its data directory.",
    ),
    told("broker.rack", String, None, "The rack of this node."),
    row(
        "compression.gzip.level",
        Int,
        Some("-1"),
        Check::Range(-1, 9),
        Dynamic,
        NOT_READ,
    ),
    row(
        "compression.lz4.level",
        Int,
        Some("9"),
        Check::Range(1, 17),
        Dynamic,
        NOT_READ,
    ),
    row(
        "compression.type",
        String,
        Some("producer"),
        Check::OneOf(CODECS),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "compression.zstd.level",
        Int,
        Some("3"),
        Check::Range(-131_072, 22),
        Dynamic,
        NOT_READ,
    ),
    row(
        "connections.max.idle.ms",
        Long,
        Some("600000"),
        Check::Range(-1, MAX),
        File,
        "A connection without a request for this long is closed; -1 keeps it.",
    ),
    told(
        "controller.quorum.voters",
        List,
        Some(""),
        "The metadata group is one more group of the brokers; there are no separate controllers.",
    ),
    row(
        CORDONED,
        List,
        Some(""),
        Check::Any,
        Dynamic,
        "With * or its data directory, this broker keeps its replicas and gets no new ones. It is set for one broker while it runs.",
    ),
    row(
        "corelog.compressed.check.enable",
        Boolean,
        Some("true"),
        Check::Any,
        Dynamic,
        "Whether compressed batches are validated before they are stored. A batch is refused if consumers could not read it, or if its records don't match its header. Without the check, the header's largest timestamp is trusted.",
    ),
    row(
        "corelog.durability",
        String,
        Some("disk"),
        Check::OneOf(DURABILITIES),
        Dynamic,
        "The durability of topics that have none of their own: disk, written or memory.",
    ),
    row(
        ConnectionLimits::PER_USER,
        Int,
        Some("2147483647"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "How many connections one principal may have to a node that enforces ACLs. Super users have no limit.",
    ),
    row(
        "default.replication.factor",
        Int,
        Some("1"),
        Check::Range(1, 32_767),
        File,
        "The replication factor of a topic that is created without one. The default is 3 as soon as the cluster has ever had three members.",
    ),
    row(
        "delete.topic.enable",
        Boolean,
        Some("true"),
        Check::Any,
        File,
        "Whether topics may be deleted.",
    ),
    row(
        "errors.deadletterqueue.auto.create.topics.enable",
        Boolean,
        Some("false"),
        Check::Any,
        Dynamic,
        "Whether a share group's dead-letter topic is created when its first record comes.",
    ),
    row(
        "errors.deadletterqueue.topic.name.prefix",
        String,
        Some("dlq."),
        Check::Any,
        Dynamic,
        "The required prefix of dead-letter topic names. If empty, any name is allowed.",
    ),
    told(
        "fetch.max.bytes",
        Int,
        Some("8388608"),
        "The most that one fetch returns, in bytes, unless one batch is larger; less where memory is short.",
    ),
    row(
        "follower.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        Check::Range(0, MAX),
        Dynamic,
        "The bytes per second that this broker may receive for replicas that are catching up. It applies to all partitions, or to those listed in their topic's follower.replication.throttled.replicas.",
    ),
    row(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The heartbeat interval for members of consumer groups.",
    ),
    row(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's consumer.heartbeat.interval.ms.",
    ),
    row(
        "group.consumer.max.session.timeout.ms",
        Int,
        Some("60000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's consumer.session.timeout.ms.",
    ),
    row(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's consumer.heartbeat.interval.ms.",
    ),
    row(
        "group.consumer.min.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's consumer.session.timeout.ms.",
    ),
    row(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The session timeout for members of consumer groups.",
    ),
    row(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("0"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "How long a new group waits for more members.",
    ),
    row(
        "group.max.session.timeout.ms",
        Int,
        Some("1800000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The longest session timeout that a member may request.",
    ),
    row(
        "group.max.size",
        Int,
        Some("2147483647"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "How many members a group may have.",
    ),
    row(
        "group.min.session.timeout.ms",
        Int,
        Some("6000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The shortest session timeout that a member may request.",
    ),
    row(
        "group.share.delivery.count.limit",
        Int,
        Some("5"),
        Check::Range(2, 25),
        Dynamic,
        "The maximum number of delivery attempts for a record in a share group.",
    ),
    row(
        "group.share.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The heartbeat interval for members of share groups.",
    ),
    row(
        "group.share.max.delivery.count.limit",
        Int,
        Some("10"),
        Check::Range(2, 25),
        Dynamic,
        "The upper limit for a group's share.delivery.count.limit.",
    ),
    row(
        "group.share.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's share.heartbeat.interval.ms.",
    ),
    row(
        "group.share.max.partition.max.record.locks",
        Int,
        Some("4000"),
        Check::Range(100, 10_000),
        Dynamic,
        "The upper limit for a group's share.partition.max.record.locks.",
    ),
    row(
        "group.share.max.record.lock.duration.ms",
        Int,
        Some("60000"),
        Check::Range(1000, 3_600_000),
        Dynamic,
        "The upper limit for a group's share.record.lock.duration.ms.",
    ),
    row(
        "group.share.max.session.timeout.ms",
        Int,
        Some("60000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's share.session.timeout.ms.",
    ),
    row(
        "group.share.min.delivery.count.limit",
        Int,
        Some("2"),
        Check::Range(2, 25),
        Dynamic,
        "The lower limit for a group's share.delivery.count.limit.",
    ),
    row(
        "group.share.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's share.heartbeat.interval.ms.",
    ),
    row(
        "group.share.min.partition.max.record.locks",
        Int,
        Some("100"),
        Check::Range(100, 10_000),
        Dynamic,
        "The lower limit for a group's share.partition.max.record.locks.",
    ),
    row(
        "group.share.min.record.lock.duration.ms",
        Int,
        Some("15000"),
        Check::Range(1000, 3_600_000),
        Dynamic,
        "The lower limit for a group's share.record.lock.duration.ms.",
    ),
    row(
        "group.share.min.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's share.session.timeout.ms.",
    ),
    row(
        "group.share.partition.max.record.locks",
        Int,
        Some("2000"),
        Check::Range(100, 10_000),
        Dynamic,
        "How many records of a partition may be in flight in a share group.",
    ),
    row(
        "group.share.record.lock.duration.ms",
        Int,
        Some("30000"),
        Check::Range(1000, 3_600_000),
        Dynamic,
        "How long a member of a share group may hold a record.",
    ),
    row(
        "group.share.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The session timeout for members of share groups.",
    ),
    row(
        "group.streams.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The heartbeat interval for members of streams groups.",
    ),
    row(
        "group.streams.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "How long a new streams group waits for more members.",
    ),
    row(
        "group.streams.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's streams.heartbeat.interval.ms.",
    ),
    row(
        "group.streams.max.session.timeout.ms",
        Int,
        Some("60000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The upper limit for a group's streams.session.timeout.ms.",
    ),
    row(
        "group.streams.max.standby.replicas",
        Int,
        Some("2"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "The upper limit for a group's streams.num.standby.replicas.",
    ),
    row(
        "group.streams.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's streams.heartbeat.interval.ms.",
    ),
    row(
        "group.streams.min.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The lower limit for a group's streams.session.timeout.ms.",
    ),
    row(
        "group.streams.num.standby.replicas",
        Int,
        Some("0"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "The number of standby replicas for each task of a Kafka Streams application.",
    ),
    row(
        "group.streams.session.timeout.ms",
        Int,
        Some("45000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The session timeout for members of streams groups.",
    ),
    told(
        "inter.broker.listener.name",
        String,
        Some("PLAINTEXT"),
        "How brokers reach each other.",
    ),
    row(
        "leader.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        Check::Range(0, MAX),
        Dynamic,
        "The bytes per second that this broker may send to replicas that are catching up. It applies to all partitions, or to those listed in their topic's leader.replication.throttled.replicas.",
    ),
    told(
        "listener.security.protocol.map",
        List,
        Some("PLAINTEXT:PLAINTEXT"),
        "The security of each listener.",
    ),
    told(
        "listeners",
        List,
        Some("PLAINTEXT://127.0.0.1:9092"),
        "Where this broker listens: --listen-kafka.",
    ),
    row(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        Check::Range(0, MAX),
        Dynamic,
        "How often a compacted partition is checked for compaction; at most once a second.",
    ),
    row(
        "log.cleaner.delete.retention.ms",
        Long,
        Some("86400000"),
        Check::Range(0, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    told(
        "log.cleaner.enable",
        Boolean,
        Some("true"),
        "Compaction cannot be switched off as a whole.",
    ),
    row(
        "log.cleaner.max.compaction.lag.ms",
        Long,
        Some("9223372036854775807"),
        Check::Range(1, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.cleaner.min.cleanable.ratio",
        Double,
        Some("0.5"),
        Check::Fraction,
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.cleaner.min.compaction.lag.ms",
        Long,
        Some("0"),
        Check::Range(0, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    told(
        "log.cleaner.threads",
        Int,
        Some("1"),
        "Each core compacts its own partitions.",
    ),
    row(
        "log.cleanup.policy",
        List,
        Some("delete"),
        Check::Each(POLICIES),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    told(
        "log.dir",
        String,
        Some("corelog-data"),
        "The data directory: --data.",
    ),
    told("log.dirs", String, None, "The data directory: --data."),
    row(
        "log.flush.interval.messages",
        Long,
        Some("9223372036854775807"),
        Check::Range(1, MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.flush.interval.ms",
        Long,
        Some("9223372036854775807"),
        Check::Range(0, MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.index.interval.bytes",
        Int,
        Some("4096"),
        Check::Range(0, INT_MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.index.size.max.bytes",
        Int,
        Some("10485760"),
        Check::Range(4, INT_MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.local.retention.bytes",
        Long,
        Some("-2"),
        Check::Range(-2, MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.local.retention.ms",
        Long,
        Some("-2"),
        Check::Range(-2, MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.message.timestamp.after.max.ms",
        Long,
        Some("3600000"),
        Check::Range(0, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        Check::Range(0, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.message.timestamp.type",
        String,
        Some("CreateTime"),
        Check::OneOf(TIMESTAMPS),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.preallocate",
        Boolean,
        Some("false"),
        Check::Any,
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.retention.bytes",
        Long,
        Some("-1"),
        Check::Range(-1, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        Check::Range(1, MAX),
        File,
        "A record that was written within this time is not deleted by time-based retention, whatever its timestamp.",
    ),
    row(
        "log.retention.hours",
        Int,
        Some("168"),
        Check::Bound(INT_MAX),
        File,
        "The default of retention.ms, in hours; log.retention.minutes and log.retention.ms take precedence.",
    ),
    row(
        "log.retention.minutes",
        Int,
        None,
        Check::Bound(INT_MAX),
        File,
        "The default of retention.ms, in minutes; log.retention.ms takes precedence.",
    ),
    row(
        "log.retention.ms",
        Long,
        None,
        Check::Bound(MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.roll.hours",
        Int,
        Some("168"),
        Check::Range(1, INT_MAX),
        File,
        "The default of segment.ms, in hours; log.roll.ms takes precedence.",
    ),
    row(
        "log.roll.jitter.hours",
        Int,
        Some("0"),
        Check::Range(0, INT_MAX),
        File,
        NOT_READ,
    ),
    row(
        "log.roll.jitter.ms",
        Long,
        None,
        Check::Range(0, MAX),
        Dynamic,
        NOT_READ,
    ),
    row(
        "log.roll.ms",
        Long,
        None,
        Check::Range(1, MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.segment.bytes",
        Int,
        Some("1073741824"),
        Check::Range(1 << 20, INT_MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "log.segment.delete.delay.ms",
        Long,
        Some("60000"),
        Check::Range(0, MAX),
        Dynamic,
        NOT_READ,
    ),
    told(
        "max.connections",
        Int,
        Some("2147483647"),
        "Connections are bounded by memory and by the limit on open files.",
    ),
    row(
        ConnectionLimits::PER_ADDRESS,
        Int,
        Some("2147483647"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "How many connections one address may have to a node. With 0, only addresses with an override can connect.",
    ),
    row(
        ConnectionLimits::OVERRIDES,
        String,
        Some(""),
        Check::AddressCounts,
        Dynamic,
        "Addresses that have another limit than max.connections.per.ip.",
    ),
    row(
        "max.decompressed.message.bytes",
        Int,
        Some("2147483639"),
        Check::Range(1, INT_MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    told(
        "max.incremental.fetch.session.cache.slots",
        Int,
        Some("1000"),
        "How many fetch sessions each core keeps.",
    ),
    row(
        "message.max.bytes",
        Int,
        Some("1048588"),
        Check::Range(0, INT_MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    told(
        "metadata.log.dir",
        String,
        None,
        "The metadata is stored in the data directory with everything else.",
    ),
    row(
        "min.insync.replicas",
        Int,
        Some("1"),
        Check::Range(1, INT_MAX),
        Dynamic,
        DEFAULT_OF_TOPICS,
    ),
    row(
        "mirror.hold.ms",
        Long,
        Some("86400000"),
        Check::Range(0, MAX),
        Dynamic,
        "How long records are kept for a mirror's other cluster while it makes no progress; 0 keeps none.",
    ),
    told(
        "node.id",
        Int,
        Some("0"),
        "This node's id, kept in its data directory.",
    ),
    told(
        "num.io.threads",
        Int,
        Some("1"),
        "Each core is one thread that does its own network and disk work: --cores.",
    ),
    told(
        "num.network.threads",
        Int,
        Some("1"),
        "Each core is one thread that does its own network and disk work: --cores.",
    ),
    row(
        "num.partitions",
        Int,
        Some("1"),
        Check::Range(1, INT_MAX),
        File,
        "The partition count of a topic that is created without one.",
    ),
    told(
        "num.recovery.threads.per.data.dir",
        Int,
        Some("2"),
        "Each core recovers its own partitions.",
    ),
    told(
        "num.replica.fetchers",
        Int,
        Some("1"),
        "Replication is pushed by the leader, core to core.",
    ),
    row(
        "offset.metadata.max.bytes",
        Int,
        Some("4096"),
        Check::Range(0, INT_MAX),
        Dynamic,
        "The longest metadata that a committed offset may carry.",
    ),
    told(
        "offsets.commit.timeout.ms",
        Int,
        Some("30000"),
        "How long a commit of offsets may take.",
    ),
    row(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "How long the offsets of an empty group are kept.",
    ),
    row(
        "offsets.topic.num.partitions",
        Int,
        Some("50"),
        Check::Range(1, 10_000),
        Dynamic,
        "Partitions of __consumer_offsets.",
    ),
    row(
        "offsets.topic.replication.factor",
        Short,
        Some("1"),
        Check::Range(1, 32_767),
        File,
        "Replicas of __consumer_offsets and __share_group_state, when they are created. The default is 3 as soon as the cluster has ever had three members.",
    ),
    told(
        "offsets.topic.segment.bytes",
        Int,
        Some("104857600"),
        "The segment size of __consumer_offsets.",
    ),
    told(
        "process.roles",
        List,
        Some("broker,controller"),
        "Every node is both a broker and a controller.",
    ),
    row(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        Check::Range(1, INT_MAX),
        File,
        "The state of an idempotent producer expires after this long without a write.",
    ),
    told(
        "queued.max.requests",
        Int,
        Some("500"),
        "Requests are bounded by memory.",
    ),
    row(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        Check::Range(0, MAX),
        Dynamic,
        "Accepted without effect: a broker has one data directory.",
    ),
    row(
        "replica.lag.time.max.ms",
        Long,
        Some("30000"),
        Check::Range(1, MAX),
        File,
        "A replica that has not caught up for this long is not in sync.",
    ),
    row(
        "replica.selector.class",
        String,
        None,
        Check::OneOf(SELECTORS),
        File,
        "With Kafka's RackAwareReplicaSelector, consumers that set client.rack read from a replica in their rack.",
    ),
    told(
        "request.timeout.ms",
        Int,
        Some("30000"),
        "How long a broker waits for another.",
    ),
    told(
        "sasl.enabled.mechanisms",
        List,
        Some(""),
        "Not reported here: a listener names its mechanisms in the SASL handshake.",
    ),
    told(
        "security.inter.broker.protocol",
        String,
        Some("PLAINTEXT"),
        "How brokers reach each other.",
    ),
    told(
        "socket.receive.buffer.bytes",
        Int,
        Some("-1"),
        "The kernel decides.",
    ),
    row(
        "socket.request.max.bytes",
        Int,
        Some("104857600"),
        Check::Range(1024, INT_MAX),
        File,
        "The largest request, in bytes; the connection of a larger one is closed.",
    ),
    told(
        "socket.send.buffer.bytes",
        Int,
        Some("-1"),
        "The kernel decides.",
    ),
    row(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "The longest transaction timeout that a producer may request.",
    ),
    told(
        "transaction.state.log.min.isr",
        Int,
        Some("1"),
        "The minimum ISR of __transaction_state.",
    ),
    row(
        "transaction.state.log.num.partitions",
        Int,
        Some("50"),
        Check::Range(1, 10_000),
        Dynamic,
        "Partitions of __transaction_state.",
    ),
    row(
        "transaction.state.log.replication.factor",
        Short,
        Some("1"),
        Check::Range(1, 32_767),
        File,
        "Replicas of __transaction_state, when it is created. The default is 3 as soon as the cluster has ever had three members.",
    ),
    row(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        Check::Range(1, INT_MAX),
        Dynamic,
        "How long an unused transactional id is kept.",
    ),
    row(
        "unclean.leader.election.enable",
        Boolean,
        Some("false"),
        Check::Only(
            "false",
            "a replica that lacks acknowledged records never leads by itself",
        ),
        Told,
        "Whether a replica that lacks acknowledged records may lead by itself: never.",
    ),
];

impl Definition {
    /// Returns the documentation for users. A broker config that is the default of a topic config
    /// has the text of that topic config.
    pub fn meaning/*>description*/(&self) -> &'static str {
        if self.documentation != DEFAULT_OF_TOPICS {
            return self.documentation;
        }
        let inherits = |topic: &&Self| topic.synonyms.iter().any(|(name, _)| *name == self.name);
        let topic = topic_definitions().iter().find(inherits);
        topic.unwrap_or(self).documentation
    }

    /// Returns whether this broker config takes effect when it is set in a configuration file.
    pub fn is_obeyed/*>is_applied_from_file*/(&self) -> bool {
        self.access != Told && self.documentation != NOT_READ && self.name != CORDONED
    }
}

/// Returns the definitions of all broker configs, sorted by name.
pub fn broker_definitions() -> &'static [Definition] {
    DEFINITIONS
}

/// Looks up a broker config by name.
pub(crate) fn broker_definition(name: &str) -> Option<&'static Definition> {
    find(DEFINITIONS, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorted_and_sound/*>the_table_is_sorted_and_its_defaults_are_valid*/() {
        assert!(DEFINITIONS.is_sorted_by(|a, b| a.name < b.name));
        for definition in DEFINITIONS {
            let name = definition.name;
            assert_ne!(definition.meaning(), DEFAULT_OF_TOPICS, "{name}");
            if let Some(default) = definition.default {
                let parsed = definition.parse(default);
                assert_eq!(parsed.as_deref(), Ok(default), "{}", definition.name);
            }
        }
    }

    #[test]
    fn what_topics_obey_may_be_set() {
        for definition in topic_definitions() {
            for (synonym, _) in definition.synonyms {
                let access = broker_definition(synonym).expect("listed").access;
                let fixed = *synonym == "unclean.leader.election.enable";
                assert_eq!(access == Told, fixed, "{synonym}");
            }
        }
    }
}
