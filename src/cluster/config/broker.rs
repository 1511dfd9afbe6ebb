//! The table of broker configs that DescribeConfigs lists.
//!
//! Informational rows report this broker's behaviour under the name that tools expect. They can't
//! be set, because nothing would read them. Static rows are read at startup, and dynamic rows at
//! any time.

use super::topic::{
    CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITIES, NO_UNCLEAN_ELECTION, TIMESTAMP_TYPES,
    topic_definitions,
};
use super::types::{INT_MAX, LONG_MAX, LONG_MAX_TEXT, find_definition};
use super::{ConfigAccess, ConfigDefinition, ConfigType, ConfigValidator, ConnectionLimits};
use ConfigAccess::{Dynamic, Informational, Static};
use ConfigType::{Boolean, Double, Int, List, Long, Short, String};
use ConfigValidator::{AddressCounts, Any, Fraction, Limit, ListOf, OneOf, Range};

/// Defines a broker config.
const fn row(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    validator: ConfigValidator,
    access: ConfigAccess,
    documentation: &'static str,
) -> ConfigDefinition {
    ConfigDefinition { name, kind, default, validator, access, synonyms: &[], documentation }
}

/// Defines a broker config that is read from the configuration file at startup.
const fn at_startup(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    validator: ConfigValidator,
    documentation: &'static str,
) -> ConfigDefinition {
    row(name, kind, default, validator, Static, documentation)
}

/// Defines a broker config that can also be set at runtime.
const fn dynamic(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    validator: ConfigValidator,
    documentation: &'static str,
) -> ConfigDefinition {
    row(name, kind, default, validator, Dynamic, documentation)
}

/// Defines a dynamic broker config that is the default of a topic config.
const fn topic_default(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    validator: ConfigValidator,
) -> ConfigDefinition {
    dynamic(name, kind, default, validator, DOC_TOPIC_DEFAULT)
}

/// Defines a dynamic broker config that is the default of a topic config without effect.
const fn ignored(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    validator: ConfigValidator,
) -> ConfigDefinition {
    dynamic(name, kind, default, validator, DOC_NO_EFFECT)
}

/// Defines a read-only broker config that only reports the broker's behaviour.
const fn informational(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    documentation: &'static str,
) -> ConfigDefinition {
    row(name, kind, default, Any, Informational, documentation)
}

/// The placeholder documentation of a config that is the default of a topic config.
/// [`ConfigDefinition::description`] replaces it with that config's text.
const DOC_TOPIC_DEFAULT: &str = "The default of the topic configuration of the same meaning.";
/// The documentation of a config that is accepted but ignored.
/// [`ConfigDefinition::is_applied_from_file`] recognizes such configs by this text.
const DOC_NO_EFFECT: &str = "The default of a topic configuration that has no effect here.";

/// The value of `replica.selector.class` that lets consumers fetch from a replica in their rack.
pub(crate) const RACK_AWARE_SELECTOR: &str =
    "org.apache.kafka.common.replica.RackAwareReplicaSelector";
/// The config that stops a broker from getting new replicas. It can only be set dynamically, for
/// one broker, because the controller doesn't read the files of other nodes.
pub(crate) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// The config that takes the leaderships off a broker. It is set like [`CORDONED_LOG_DIRS`].
pub(crate) const MAINTENANCE_ENABLE: &str = "corelog.maintenance.enable";
/// The config that limits a node's uploads to the bucket.
pub(crate) const REMOTE_COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
/// The config that limits a node's downloads for consumers.
pub(crate) const REMOTE_FETCH_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
/// The setting with which an operator names the highest schema id that may be in use.
pub const REGISTRY_ID_FLOOR: &str = "registry.id.floor";
/// The config that names the ACL operation with which a user may add a version to a subject.
pub(crate) const REGISTRY_VERSION_ACL: &str = "registry.new.version.acl";
/// The configs that are only set dynamically, for the whole cluster. The floor counts only at the
/// moment when it is set, which a file doesn't have. The ACL must be the same on all nodes.
pub(crate) const CLUSTER_ONLY_CONFIGS: [&str; 2] = [REGISTRY_ID_FLOOR, REGISTRY_VERSION_ACL];
/// The accepted values of `replica.selector.class`.
const REPLICA_SELECTORS: &[&str] =
    &["", "org.apache.kafka.common.replica.LeaderSelector", RACK_AWARE_SELECTOR];

/// The name of Kafka's class for the assignor `range`.
pub(crate) const RANGE_ASSIGNOR_CLASS: &str =
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor";
/// The accepted elements of `group.consumer.assignors`.
const CONSUMER_ASSIGNORS: &[&str] = &[
    "uniform",
    "range",
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor",
    RANGE_ASSIGNOR_CLASS,
];

/// All broker configs, sorted by name. A row has the name, the type, the default and the accepted
/// values, and below them the documentation.
#[rustfmt::skip]
static DEFINITIONS: &[ConfigDefinition] = &[
    informational("advertised.listeners", List, Some(""),
        "Where clients connect: --advertise-kafka."),
    at_startup("auto.create.topics.enable", Boolean, Some("true"), Any,
        "Whether requesting a topic's metadata creates it. Off by default when the broker listens \
         beyond loopback."),
    informational("auto.leader.rebalance.enable", Boolean, Some("true"),
        "Leadership moves back to preferred replicas by itself."),
    informational("background.threads", Int, Some("1"),
        "Each core has its own threads for file operations that block."),
    informational("broker.id", Int, Some("0"),
        "This node's id, kept in its data directory."),
    informational("broker.rack", String, None,
        "The rack of this node."),
    ignored("compression.gzip.level", Int, Some("-1"), Range(-1, 9)),
    ignored("compression.lz4.level", Int, Some("9"), Range(1, 17)),
    topic_default("compression.type", String, Some("producer"), OneOf(COMPRESSION_TYPES)),
    ignored("compression.zstd.level", Int, Some("3"), Range(-131_072, 22)),
    at_startup("connections.max.idle.ms", Long, Some("600000"), Range(-1, LONG_MAX),
        "A connection without a request for this long is closed, up to 2 s later; -1 keeps it. A \
         value below 1000 counts as 1000."),
    informational("controller.quorum.voters", List, Some(""),
        "The metadata group is one more group of the brokers; there are no separate controllers."),
    dynamic(CORDONED_LOG_DIRS, List, Some(""), Any,
        "With * or its data directory, this broker keeps its replicas and gets no new ones. It is \
         set for one broker while it runs."),
    dynamic("corelog.compressed.check.enable", Boolean, Some("true"), Any,
        "Whether compressed batches are validated before they are stored. A batch is refused if \
         consumers could not read it, or if its records don't match its header. Without the check, \
         the header's largest timestamp is trusted."),
    dynamic("corelog.durability", String, Some("disk"), OneOf(DURABILITIES),
        "The durability of topics that have none of their own: disk, written or memory."),
    dynamic(MAINTENANCE_ENABLE, Boolean, Some("false"), Any,
        "Whether the broker leads only the partitions that no other can lead. It is set for one \
         broker, by 'corelog cluster maintenance'."),
    dynamic(ConnectionLimits::PER_USER, Int, Some("2147483647"), Range(1, INT_MAX),
        "How many connections one principal may have to a node that enforces ACLs. Super users \
         have no limit."),
    at_startup("default.replication.factor", Int, Some("1"), Range(1, 32_767),
        "The replication factor of a topic that is created without one. The default is 3 as soon \
         as the cluster has ever had three members."),
    at_startup("delete.topic.enable", Boolean, Some("true"), Any,
        "Whether topics may be deleted."),
    dynamic("errors.deadletterqueue.auto.create.topics.enable", Boolean, Some("false"), Any,
        "Whether a share group's dead-letter topic is created when its first record comes."),
    dynamic("errors.deadletterqueue.topic.name.prefix", String, Some("dlq."), Any,
        "The required prefix of dead-letter topic names. If empty, any name is allowed."),
    informational("fetch.max.bytes", Int, Some("8388608"),
        "The most that one fetch returns, in bytes, apart from one large batch; less where memory \
         is short."),
    dynamic("follower.replication.throttled.rate", Long, Some(LONG_MAX_TEXT), Range(0, LONG_MAX),
        "The bytes per second that this broker may receive for replicas that are catching up. It \
         applies to all partitions, or to those listed in their topic's \
         follower.replication.throttled.replicas."),
    at_startup("group.consumer.assignors", List, Some("uniform,range"), ListOf(CONSUMER_ASSIGNORS),
        "The assignors that members of consumer groups may request. The first one applies if they \
         request none."),
    dynamic("group.consumer.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The heartbeat interval for members of consumer groups."),
    dynamic("group.consumer.max.heartbeat.interval.ms", Int, Some("15000"), Range(1, INT_MAX),
        "The upper limit for a group's consumer.heartbeat.interval.ms."),
    dynamic("group.consumer.max.session.timeout.ms", Int, Some("60000"), Range(1, INT_MAX),
        "The upper limit for a group's consumer.session.timeout.ms."),
    dynamic("group.consumer.min.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The lower limit for a group's consumer.heartbeat.interval.ms."),
    dynamic("group.consumer.min.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The lower limit for a group's consumer.session.timeout.ms."),
    dynamic("group.consumer.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The session timeout for members of consumer groups."),
    dynamic("group.initial.rebalance.delay.ms", Int, Some("0"), Range(0, INT_MAX),
        "How long a new group waits for more members."),
    dynamic("group.max.session.timeout.ms", Int, Some("1800000"), Range(1, INT_MAX),
        "The longest session timeout that a member may request."),
    dynamic("group.max.size", Int, Some("2147483647"), Range(1, INT_MAX),
        "How many members a group may have."),
    dynamic("group.min.session.timeout.ms", Int, Some("6000"), Range(1, INT_MAX),
        "The shortest session timeout that a member may request."),
    dynamic("group.share.delivery.count.limit", Int, Some("5"), Range(2, 25),
        "The maximum number of delivery attempts for a record in a share group."),
    dynamic("group.share.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The heartbeat interval for members of share groups."),
    dynamic("group.share.max.delivery.count.limit", Int, Some("10"), Range(2, 25),
        "The upper limit for a group's share.delivery.count.limit."),
    dynamic("group.share.max.heartbeat.interval.ms", Int, Some("15000"), Range(1, INT_MAX),
        "The upper limit for a group's share.heartbeat.interval.ms."),
    dynamic("group.share.max.partition.max.record.locks", Int, Some("4000"), Range(100, 10_000),
        "The upper limit for a group's share.partition.max.record.locks."),
    dynamic("group.share.max.record.lock.duration.ms", Int, Some("60000"), Range(1000, 3_600_000),
        "The upper limit for a group's share.record.lock.duration.ms."),
    dynamic("group.share.max.session.timeout.ms", Int, Some("60000"), Range(1, INT_MAX),
        "The upper limit for a group's share.session.timeout.ms."),
    dynamic("group.share.min.delivery.count.limit", Int, Some("2"), Range(2, 25),
        "The lower limit for a group's share.delivery.count.limit."),
    dynamic("group.share.min.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The lower limit for a group's share.heartbeat.interval.ms."),
    dynamic("group.share.min.partition.max.record.locks", Int, Some("100"), Range(100, 10_000),
        "The lower limit for a group's share.partition.max.record.locks."),
    dynamic("group.share.min.record.lock.duration.ms", Int, Some("15000"), Range(1000, 3_600_000),
        "The lower limit for a group's share.record.lock.duration.ms."),
    dynamic("group.share.min.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The lower limit for a group's share.session.timeout.ms."),
    dynamic("group.share.partition.max.record.locks", Int, Some("2000"), Range(100, 10_000),
        "How many records of a partition may be in flight in a share group."),
    dynamic("group.share.record.lock.duration.ms", Int, Some("30000"), Range(1000, 3_600_000),
        "How long a member of a share group may hold a record."),
    dynamic("group.share.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The session timeout for members of share groups."),
    dynamic("group.streams.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The heartbeat interval for members of streams groups."),
    dynamic("group.streams.initial.rebalance.delay.ms", Int, Some("3000"), Range(0, INT_MAX),
        "How long a new streams group waits for more members."),
    dynamic("group.streams.max.heartbeat.interval.ms", Int, Some("15000"), Range(1, INT_MAX),
        "The upper limit for a group's streams.heartbeat.interval.ms."),
    dynamic("group.streams.max.session.timeout.ms", Int, Some("60000"), Range(1, INT_MAX),
        "The upper limit for a group's streams.session.timeout.ms."),
    dynamic("group.streams.max.standby.replicas", Int, Some("2"), Range(0, INT_MAX),
        "The upper limit for a group's streams.num.standby.replicas."),
    dynamic("group.streams.min.heartbeat.interval.ms", Int, Some("5000"), Range(1, INT_MAX),
        "The lower limit for a group's streams.heartbeat.interval.ms."),
    dynamic("group.streams.min.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The lower limit for a group's streams.session.timeout.ms."),
    dynamic("group.streams.num.standby.replicas", Int, Some("0"), Range(0, INT_MAX),
        "The number of standby replicas for each task of a Kafka Streams application."),
    dynamic("group.streams.session.timeout.ms", Int, Some("45000"), Range(1, INT_MAX),
        "The session timeout for members of streams groups."),
    informational("inter.broker.listener.name", String, Some("PLAINTEXT"),
        "How brokers reach each other."),
    informational("inter.broker.protocol.version", String, Some("4.4"),
        "The release of Apache Kafka whose APIs corelog serves. Consoles choose their features by \
         it."),
    dynamic("leader.replication.throttled.rate", Long, Some(LONG_MAX_TEXT), Range(0, LONG_MAX),
        "The bytes per second that this broker may send to replicas that are catching up. It \
         applies to all partitions, or to those listed in their topic's \
         leader.replication.throttled.replicas."),
    informational("listener.security.protocol.map", List, Some("PLAINTEXT:PLAINTEXT"),
        "The security of each listener."),
    informational("listeners", List, Some("PLAINTEXT://127.0.0.1:9092"),
        "Where this broker listens: --listen-kafka."),
    dynamic("log.cleaner.backoff.ms", Long, Some("15000"), Range(0, LONG_MAX),
        "How often a compacted partition is checked for compaction; at most once a second."),
    topic_default("log.cleaner.delete.retention.ms", Long, Some("86400000"), Range(0, LONG_MAX)),
    informational("log.cleaner.enable", Boolean, Some("true"),
        "Compaction cannot be switched off as a whole."),
    topic_default("log.cleaner.max.compaction.lag.ms", Long, Some(LONG_MAX_TEXT),
        Range(1, LONG_MAX)),
    topic_default("log.cleaner.min.cleanable.ratio", Double, Some("0.5"), Fraction),
    topic_default("log.cleaner.min.compaction.lag.ms", Long, Some("0"), Range(0, LONG_MAX)),
    informational("log.cleaner.threads", Int, Some("1"),
        "Each core compacts its own partitions."),
    topic_default("log.cleanup.policy", List, Some("delete"), ListOf(CLEANUP_POLICIES)),
    informational("log.dir", String, Some("corelog-data"),
        "The data directory: --data."),
    informational("log.dirs", String, None,
        "The data directory: --data."),
    ignored("log.flush.interval.messages", Long, Some(LONG_MAX_TEXT), Range(1, LONG_MAX)),
    ignored("log.flush.interval.ms", Long, Some(LONG_MAX_TEXT), Range(0, LONG_MAX)),
    ignored("log.index.interval.bytes", Int, Some("4096"), Range(0, INT_MAX)),
    ignored("log.index.size.max.bytes", Int, Some("10485760"), Range(4, INT_MAX)),
    topic_default("log.local.retention.bytes", Long, Some("-2"), Range(-2, LONG_MAX)),
    topic_default("log.local.retention.ms", Long, Some("-2"), Range(-2, LONG_MAX)),
    topic_default("log.message.timestamp.after.max.ms", Long, Some("3600000"), Range(0, LONG_MAX)),
    topic_default("log.message.timestamp.before.max.ms", Long, Some(LONG_MAX_TEXT),
        Range(0, LONG_MAX)),
    topic_default("log.message.timestamp.type", String, Some("CreateTime"), OneOf(TIMESTAMP_TYPES)),
    ignored("log.preallocate", Boolean, Some("false"), Any),
    topic_default("log.retention.bytes", Long, Some("-1"), Range(-1, LONG_MAX)),
    at_startup("log.retention.check.interval.ms", Long, Some("300000"), Range(1, LONG_MAX),
        "A record that was written within this time is not deleted by time-based retention, \
         whatever its timestamp."),
    at_startup("log.retention.hours", Int, Some("168"), Limit(INT_MAX),
        "The default of retention.ms, in hours; log.retention.minutes and log.retention.ms take \
         precedence."),
    at_startup("log.retention.minutes", Int, None, Limit(INT_MAX),
        "The default of retention.ms, in minutes; log.retention.ms takes precedence."),
    topic_default("log.retention.ms", Long, None, Limit(LONG_MAX)),
    at_startup("log.roll.hours", Int, Some("168"), Range(1, INT_MAX),
        "The default of segment.ms, in hours; log.roll.ms takes precedence."),
    at_startup("log.roll.jitter.hours", Int, Some("0"), Range(0, INT_MAX), DOC_NO_EFFECT),
    ignored("log.roll.jitter.ms", Long, None, Range(0, LONG_MAX)),
    topic_default("log.roll.ms", Long, None, Range(1, LONG_MAX)),
    topic_default("log.segment.bytes", Int, Some("1073741824"), Range(1 << 20, INT_MAX)),
    ignored("log.segment.delete.delay.ms", Long, Some("60000"), Range(0, LONG_MAX)),
    informational("max.connections", Int, Some("2147483647"),
        "Connections are bounded by memory and by the limit on open files."),
    dynamic(ConnectionLimits::PER_ADDRESS, Int, Some("2147483647"), Range(0, INT_MAX),
        "How many connections one address may have to a node. With 0, only addresses with an \
         override can connect."),
    dynamic(ConnectionLimits::OVERRIDES, String, Some(""), AddressCounts,
        "Addresses that have another limit than max.connections.per.ip."),
    topic_default("max.decompressed.message.bytes", Int, Some("2147483639"), Range(1, INT_MAX)),
    informational("max.incremental.fetch.session.cache.slots", Int, Some("1000"),
        "How many fetch sessions each core keeps."),
    topic_default("message.max.bytes", Int, Some("1048588"), Range(0, INT_MAX)),
    informational("metadata.log.dir", String, None,
        "The metadata is stored in the data directory with everything else."),
    topic_default("min.insync.replicas", Int, Some("1"), Range(1, INT_MAX)),
    dynamic("mirror.hold.ms", Long, Some("86400000"), Range(0, LONG_MAX),
        "How long records are kept for a mirror's other cluster while it makes no progress; 0 \
         keeps none."),
    informational("node.id", Int, Some("0"),
        "This node's id, kept in its data directory."),
    informational("num.io.threads", Int, Some("1"),
        "Each core is one thread that does its own network and disk work: --cores."),
    informational("num.network.threads", Int, Some("1"),
        "Each core is one thread that does its own network and disk work: --cores."),
    at_startup("num.partitions", Int, Some("1"), Range(1, INT_MAX),
        "The partition count of a topic that is created without one."),
    informational("num.recovery.threads.per.data.dir", Int, Some("2"),
        "Each core recovers its own partitions."),
    informational("num.replica.fetchers", Int, Some("1"),
        "Replication is pushed by the leader, core to core."),
    dynamic("offset.metadata.max.bytes", Int, Some("4096"), Range(0, INT_MAX),
        "The longest metadata that a committed offset may carry."),
    informational("offsets.commit.timeout.ms", Int, Some("30000"),
        "How long a commit of offsets may take."),
    dynamic("offsets.retention.minutes", Int, Some("10080"), Range(1, INT_MAX),
        "How long the offsets of an empty group are kept."),
    dynamic("offsets.topic.num.partitions", Int, Some("50"), Range(1, 10_000),
        "Partitions of __consumer_offsets."),
    at_startup("offsets.topic.replication.factor", Short, Some("1"), Range(1, 32_767),
        "Replicas of __consumer_offsets and __share_group_state, when they are created. The \
         default is 3 as soon as the cluster has ever had three members."),
    informational("offsets.topic.segment.bytes", Int, Some("104857600"),
        "The segment size of __consumer_offsets."),
    informational("process.roles", List, Some("broker,controller"),
        "Every node is both a broker and a controller."),
    at_startup("producer.id.expiration.ms", Int, Some("86400000"), Range(1, INT_MAX),
        "The state of an idempotent producer expires after this long without a write."),
    informational("queued.max.requests", Int, Some("500"),
        "Requests are bounded by memory."),
    dynamic(REGISTRY_ID_FLOOR, Int, Some("0"), Range(0, 2_000_000_000),
        "Setting it makes the schema registry give only higher ids, and lets it give new ids again \
         after a failover or a recovery. It can't be lowered."),
    dynamic(REGISTRY_VERSION_ACL, String, Some("write"), OneOf(&["write", "alter"]),
        "The operation on a subject's topic that a new version of a schema needs. With 'alter', \
         producers only look their schemas up."),
    dynamic(REMOTE_COPY_RATE, Long, Some(LONG_MAX_TEXT), Range(1, LONG_MAX),
        "The bytes per second that this broker may upload to the bucket of tiered storage."),
    dynamic(REMOTE_FETCH_RATE, Long, Some(LONG_MAX_TEXT), Range(1, LONG_MAX),
        "The bytes per second that this broker may read from the bucket of tiered storage for \
         consumers."),
    dynamic("replica.alter.log.dirs.io.max.bytes.per.second", Long, Some(LONG_MAX_TEXT),
        Range(0, LONG_MAX),
        "Accepted without effect: a broker has one data directory."),
    at_startup("replica.lag.time.max.ms", Long, Some("30000"), Range(1, LONG_MAX),
        "A replica that has not caught up for this long is not in sync."),
    at_startup("replica.selector.class", String, None, OneOf(REPLICA_SELECTORS),
        "With Kafka's RackAwareReplicaSelector, consumers that set client.rack read from a replica \
         in their rack."),
    informational("request.timeout.ms", Int, Some("30000"),
        "How long a broker waits for another."),
    informational("sasl.enabled.mechanisms", List, Some(""),
        "Not reported here: a listener names its mechanisms in the SASL handshake."),
    informational("security.inter.broker.protocol", String, Some("PLAINTEXT"),
        "How brokers reach each other."),
    informational("socket.receive.buffer.bytes", Int, Some("-1"),
        "The kernel decides."),
    at_startup("socket.request.max.bytes", Int, Some("104857600"), Range(1024, INT_MAX),
        "The largest request, in bytes; the connection of a larger one is closed."),
    informational("socket.send.buffer.bytes", Int, Some("-1"),
        "The kernel decides."),
    dynamic("transaction.max.timeout.ms", Int, Some("900000"), Range(1, INT_MAX),
        "The longest transaction timeout that a producer may request."),
    informational("transaction.state.log.min.isr", Int, Some("1"),
        "The minimum ISR of __transaction_state."),
    dynamic("transaction.state.log.num.partitions", Int, Some("50"), Range(1, 10_000),
        "Partitions of __transaction_state."),
    at_startup("transaction.state.log.replication.factor", Short, Some("1"), Range(1, 32_767),
        "Replicas of __transaction_state, when it is created. The default is 3 as soon as the \
         cluster has ever had three members."),
    dynamic("transactional.id.expiration.ms", Int, Some("604800000"), Range(1, INT_MAX),
        "How long an unused transactional id is kept."),
    row("unclean.leader.election.enable", Boolean, Some("false"), NO_UNCLEAN_ELECTION,
        Informational,
        "Whether a replica that lacks acknowledged records may lead by itself: never."),
];

impl ConfigDefinition {
    /// Returns the documentation for users. A broker config that is the default of a topic config
    /// has the text of that topic config.
    pub fn description(&self) -> &'static str {
        if self.documentation != DOC_TOPIC_DEFAULT {
            return self.documentation;
        }
        let inherits = |topic: &&Self| topic.synonyms.iter().any(|(name, _)| *name == self.name);
        let topic = topic_definitions().iter().find(inherits);
        topic.unwrap_or(self).documentation
    }

    /// Returns whether this broker config takes effect when it is set in a configuration file.
    pub fn is_applied_from_file(&self) -> bool {
        self.access != Informational
            && self.documentation != DOC_NO_EFFECT
            && ![CORDONED_LOG_DIRS, MAINTENANCE_ENABLE].contains(&self.name)
            && !CLUSTER_ONLY_CONFIGS.contains(&self.name)
    }
}

/// Returns the definitions of all broker configs, sorted by name.
pub fn broker_definitions() -> &'static [ConfigDefinition] {
    DEFINITIONS
}

/// Looks up a broker config by name.
pub(crate) fn broker_definition(name: &str) -> Option<&'static ConfigDefinition> {
    find_definition(DEFINITIONS, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_valid() {
        assert!(DEFINITIONS.is_sorted_by(|a, b| a.name < b.name));
        for definition in DEFINITIONS {
            let name = definition.name;
            assert_ne!(definition.description(), DOC_TOPIC_DEFAULT, "{name}");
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
                assert_eq!(access == Informational, fixed, "{synonym}");
            }
        }
    }
}
