//! The table of Kafka's broker settings that corelog ignores or refuses.
//!
//! The settings that are applied are in the table of `corelog-cluster`. Addresses, ids and
//! directories are translated in `kafka.rs`. Some names here are not Kafka settings, but come from
//! the environment variables of its Docker images.

/// Whether a Kafka setting that corelog doesn't support is ignored or refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Treatment {
    /// The setting is accepted and has no effect.
    Ignored,
    /// The node refuses to start, because an operator who sets this relies on its effect.
    Refused,
}

/// The rule for one unsupported Kafka setting, or for all that have a common prefix.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsupportedSettingRule {
    /// The name of the setting, or a prefix if it ends with a dot.
    pub(super) name: &'static str,
    pub(super) treatment: Treatment,
    /// A value that is accepted without a notice, because corelog behaves that way anyway.
    pub(super) redundant_value: Option<&'static str>,
    /// A short explanation of why the setting has no effect, or of what to do instead.
    pub(super) reason: &'static str,
    /// How ignoring the setting can lose records. A new data directory is then refused.
    pub(super) risk: Option<&'static str>,
}

/// Creates a rule that ignores the setting.
const fn ignored(name: &'static str, reason: &'static str) -> UnsupportedSettingRule {
    UnsupportedSettingRule {
        name,
        treatment: Treatment::Ignored,
        redundant_value: None,
        reason,
        risk: None,
    }
}

/// Creates a rule that refuses the setting.
const fn refused(name: &'static str, reason: &'static str) -> UnsupportedSettingRule {
    UnsupportedSettingRule { treatment: Treatment::Refused, ..ignored(name, reason) }
}

/// Exempts `value` from `rule`, so that this value is accepted without a notice.
const fn unless(value: &'static str, rule: UnsupportedSettingRule) -> UnsupportedSettingRule {
    UnsupportedSettingRule { redundant_value: Some(value), ..rule }
}

/// Marks an ignored setting without whose effect records can be lost, in the way that `risk` says.
const fn risking(risk: &'static str, rule: UnsupportedSettingRule) -> UnsupportedSettingRule {
    UnsupportedSettingRule { risk: Some(risk), ..rule }
}

/// The beginnings of the names of Kafka's settings that decide where and how long records are kept,
/// and who may read them.
const PROTECTIVE_PREFIXES: [&str; 12] = [
    "authorizer.class.name",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "default.replication.factor",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.dir",
    "log.message.timestamp.",
    "log.retention.",
    "min.insync.replicas",
    "offsets.retention.minutes",
    "zookeeper.connect",
];

// Reasons that several rules share.
const HINT_USE_CORES: &str = "use --cores";
const REASON_KERNEL_DECIDES: &str = "the kernel decides";
const REASON_RESOURCE_LIMITS: &str = "memory and open files are the limit";
const REASON_AUTOMATIC: &str = "corelog does this by itself";
const REASON_NO_ZOOKEEPER: &str = "there is no ZooKeeper";
const REASON_NO_CONTROLLER_ROLE: &str = "every node is both a broker and a controller";
const REASON_PUSH_REPLICATION: &str = "leaders send to followers by themselves";
const HINT_METRICS_ENDPOINT: &str = "metrics are at /metrics";
const HINT_USE_DURABILITY: &str = "use corelog.durability";
const HINT_USE_TIER_INIT: &str = "use corelog tier init, and the settings tier.*";
const REASON_TIER_BURST: &str = "the limit allows a burst of one second and one request";
const REASON_FIXED_FORMATS: &str = "formats follow corelog's version";
const HINT_USE_COMPACTION_BYTES: &str = "use log.compaction_bytes";
const REASON_COMPRESSION_LEVEL: &str = "corelog chooses the compression level itself";
const REASON_ONE_DATA_DIR: &str = "there is one data directory";
const REASON_UNKNOWN_TLS_SETTING: &str =
    "there is no such setting of TLS here: docs/tls.md lists them";
const REASON_SAFE_TLS: &str = "TLS uses only safe algorithms";
const REASON_UNKNOWN_SASL_SETTING: &str =
    "there is no such setting of SASL here: docs/authentication.md lists them";
const HINT_CREATE_USERS: &str =
    "create users with `corelog user create`, and the first one with sasl.admin_password_file";
const REASON_NODE_CERTIFICATES: &str = "nodes authenticate each other by certificates";
const REASON_NO_JAVA_CLASSES: &str =
    "corelog runs no Java classes: leave it out if you can do without";
const HINT_USE_GROUP_MAX_SIZE: &str = "use group.max.size, which limits groups of all types";
const REASON_ASSIGNED_AT_ONCE: &str = "each change of a group is assigned at once";
const REASON_NO_WARMUP: &str = "tasks move without a warm-up";
const REASON_NO_PLUGINS: &str = "corelog runs no Java classes";
const HINT_USE_LISTENERS: &str = "write listeners=PLAINTEXT://HOST:PORT (kafka.listen)";
const HINT_USE_ADVERTISED_LISTENERS: &str =
    "write advertised.listeners=PLAINTEXT://HOST:PORT (kafka.advertise)";

/// The rules for all unsupported Kafka settings. The longest matching name wins.
pub(super) static RULES: &[UnsupportedSettingRule] = &[
    ignored("add.partitions.to.txn.", REASON_AUTOMATIC),
    refused("advertised.host.name", HINT_USE_ADVERTISED_LISTENERS),
    refused("advertised.port", HINT_USE_ADVERTISED_LISTENERS),
    unless(
        "false",
        refused(
            "allow.everyone.if.no.acl.found",
            "nothing is allowed without an ACL: leave it out, and create ACLs for User:* on what everybody may use",
        ),
    ),
    refused("alter.config.policy.class.name", REASON_NO_JAVA_CLASSES),
    ignored("alter.log.dirs.", REASON_ONE_DATA_DIR),
    refused(
        "authorizer.class.name",
        "corelog runs no Java classes: name org.apache.kafka.metadata.authorizer.StandardAuthorizer for its own ACLs",
    ),
    ignored("auto.include.jmx.reporter", HINT_METRICS_ENDPOINT),
    unless("true", ignored("auto.leader.rebalance.enable", REASON_AUTOMATIC)),
    ignored("background.threads", HINT_USE_CORES),
    ignored("broker.heartbeat.interval.ms", REASON_AUTOMATIC),
    ignored("broker.id.generation.enable", "use --node-id"),
    ignored("broker.session.timeout.ms", REASON_AUTOMATIC),
    refused("certificate.", REASON_UNKNOWN_TLS_SETTING),
    refused("client.passwords", HINT_CREATE_USERS),
    refused("client.quota.callback.class", REASON_NO_JAVA_CLASSES),
    refused("client.users", HINT_CREATE_USERS),
    ignored("compression.gzip.level", REASON_COMPRESSION_LEVEL),
    ignored("compression.lz4.level", REASON_COMPRESSION_LEVEL),
    ignored("compression.zstd.level", REASON_COMPRESSION_LEVEL),
    refused("config.providers", "write the values themselves"),
    ignored("confluent.", "it is Confluent's"),
    ignored("control.plane.listener.name", REASON_NO_CONTROLLER_ROLE),
    ignored("controlled.shutdown.", REASON_AUTOMATIC),
    ignored("controller.", REASON_NO_CONTROLLER_ROLE),
    ignored("cordoned.log.dirs", "set it while the broker runs"),
    refused("corelog.maintenance.enable", "use corelog cluster maintenance"),
    refused("create.topic.policy.class.name", REASON_NO_JAVA_CLASSES),
    ignored("create.topics", "use corelog topic create"),
    refused("delegation.token.", "there are no delegation tokens: use SCRAM or OAUTHBEARER"),
    ignored("delete.records.purgatory.purge.interval.requests", REASON_AUTOMATIC),
    ignored("early.start.listeners", REASON_NO_CONTROLLER_ROLE),
    ignored("eligible.leader.replicas.enable", REASON_AUTOMATIC),
    ignored("fetch.max.bytes", REASON_RESOURCE_LIMITS),
    ignored("fetch.purgatory.purge.interval.requests", REASON_AUTOMATIC),
    ignored(
        "follower.fetch.last.tiered.offset.enable",
        "a new replica receives only local records",
    ),
    ignored("group.consumer.", REASON_ASSIGNED_AT_ONCE),
    ignored("group.consumer.max.size", HINT_USE_GROUP_MAX_SIZE),
    unless(
        "bidirectional",
        ignored("group.consumer.migration.policy", "groups always migrate in both directions"),
    ),
    ignored(
        "group.consumer.regex.refresh.interval.ms",
        "patterns are matched whenever topics or ACLs change",
    ),
    ignored("group.coordinator.", HINT_USE_CORES),
    ignored("group.coordinator.rebalance.protocols", "all group protocols are always enabled"),
    ignored("group.share.", REASON_ASSIGNED_AT_ONCE),
    unless("simple", ignored("group.share.assignors", "share groups have one assignor")),
    ignored("group.share.dlq.manager.class.name", REASON_NO_PLUGINS),
    ignored("group.share.initialize.retry.interval.ms", REASON_AUTOMATIC),
    ignored("group.share.max.share.sessions", REASON_RESOURCE_LIMITS),
    ignored("group.share.max.size", HINT_USE_GROUP_MAX_SIZE),
    ignored("group.share.persister.class.name", REASON_NO_PLUGINS),
    ignored("group.streams.", REASON_NO_WARMUP),
    ignored("group.streams.assignment.interval.ms", REASON_ASSIGNED_AT_ONCE),
    ignored("group.streams.assignor.offload.enable", REASON_ASSIGNED_AT_ONCE),
    unless("sticky", ignored("group.streams.assignors", "streams groups have one assignor")),
    ignored("group.streams.max.assignment.interval.ms", REASON_ASSIGNED_AT_ONCE),
    ignored("group.streams.max.size", HINT_USE_GROUP_MAX_SIZE),
    ignored("group.streams.min.assignment.interval.ms", REASON_ASSIGNED_AT_ONCE),
    ignored(
        "group.streams.rack.aware.assignment.tags",
        "standbys are placed without regard to tags",
    ),
    ignored("group.streams.topology.description.plugin.class", REASON_NO_PLUGINS),
    refused("host.name", HINT_USE_LISTENERS),
    ignored("initial.broker.registration.timeout.ms", REASON_AUTOMATIC),
    ignored("inter.broker.listener.name", "brokers have ports of their own"),
    ignored("inter.broker.protocol.version", REASON_FIXED_FORMATS),
    ignored("inter.broker.password", REASON_NODE_CERTIFICATES),
    ignored("inter.broker.user", REASON_NODE_CERTIFICATES),
    ignored("internal.", REASON_AUTOMATIC),
    ignored("kafka.metrics.", HINT_METRICS_ENDPOINT),
    ignored("leader.imbalance.", REASON_AUTOMATIC),
    refused(
        "listener.name.",
        "a listener has only settings of TLS and SASL of its own: docs/tls.md and docs/authentication.md list them",
    ),
    ignored("log.cleaner.dedupe.buffer.size", HINT_USE_COMPACTION_BYTES),
    unless(
        "true",
        risking(
            "compaction deletes records that Kafka would keep",
            ignored("log.cleaner.enable", "cleanup.policy decides which topics are compacted"),
        ),
    ),
    ignored("log.cleaner.io.", REASON_AUTOMATIC),
    ignored("log.cleaner.threads", HINT_USE_CORES),
    ignored("log.dir.failure.timeout.ms", REASON_ONE_DATA_DIR),
    ignored("log.flush.", HINT_USE_DURABILITY),
    ignored("log.index.", "indexes grow as needed"),
    ignored("log.initial.task.delay.ms", REASON_AUTOMATIC),
    ignored("log.message.downconversion.enable", "clients since Kafka 0.11 are served"),
    ignored("log.message.format.version", REASON_FIXED_FORMATS),
    unless(
        "9223372036854775807",
        risking(
            "records with old timestamps are accepted, and retention deletes them",
            ignored(
                "log.message.timestamp.difference.max.ms",
                "use log.message.timestamp.before.max.ms and .after.max.ms",
            ),
        ),
    ),
    unless("false", ignored("log.preallocate", "the journal is always written ahead")),
    ignored("log.remote.", HINT_USE_TIER_INIT),
    ignored("log.roll.jitter.hours", REASON_AUTOMATIC),
    ignored("log.roll.jitter.ms", REASON_AUTOMATIC),
    ignored("log.segment.delete.delay.ms", "files are deleted as soon as nobody reads them"),
    ignored("max.connection.creation.rate", REASON_RESOURCE_LIMITS),
    ignored("max.connections", REASON_RESOURCE_LIMITS),
    ignored("max.incremental.fetch.session.cache.slots", REASON_AUTOMATIC),
    ignored("max.request.partition.size.limit", REASON_AUTOMATIC),
    ignored("metadata.", REASON_AUTOMATIC),
    ignored("metadata.log.dir", REASON_ONE_DATA_DIR),
    ignored("metric.reporters", HINT_METRICS_ENDPOINT),
    ignored("metrics.", HINT_METRICS_ENDPOINT),
    ignored("num.io.threads", HINT_USE_CORES),
    ignored("num.network.threads", HINT_USE_CORES),
    ignored("num.recovery.threads.per.data.dir", HINT_USE_CORES),
    ignored("num.replica.", REASON_PUSH_REPLICATION),
    ignored("offsets.commit.", REASON_AUTOMATIC),
    ignored("offsets.load.buffer.size", REASON_AUTOMATIC),
    ignored("offsets.retention.check.interval.ms", REASON_AUTOMATIC),
    ignored("offsets.topic.compression.codec", REASON_AUTOMATIC),
    ignored("offsets.topic.segment.bytes", REASON_AUTOMATIC),
    ignored("password.encoder.", REASON_NO_ZOOKEEPER),
    refused("port", HINT_USE_LISTENERS),
    refused("principal.builder.class", REASON_NO_JAVA_CLASSES),
    ignored("producer.id.expiration.check.interval.ms", REASON_AUTOMATIC),
    ignored("producer.purgatory.purge.interval.requests", REASON_AUTOMATIC),
    ignored("queued.max.request.bytes", REASON_RESOURCE_LIMITS),
    ignored("queued.max.requests", REASON_RESOURCE_LIMITS),
    ignored("quota.", "a quota allows a burst of 10 seconds, as with Kafka's defaults"),
    refused("registry.id.floor", "set it while the broker runs"),
    refused("registry.new.version.acl", "use corelog cluster config set"),
    ignored("remote.", HINT_USE_TIER_INIT),
    ignored("remote.log.manager.copy.quota.", REASON_TIER_BURST),
    ignored("remote.log.manager.fetch.quota.", REASON_TIER_BURST),
    unless("false", ignored("remote.log.storage.system.enable", HINT_USE_TIER_INIT)),
    ignored("replica.", REASON_PUSH_REPLICATION),
    ignored("replication.quota.", REASON_PUSH_REPLICATION),
    ignored("request.timeout.ms", REASON_AUTOMATIC),
    ignored("reserved.broker.max.id", "use --node-id"),
    refused("sasl.", REASON_UNKNOWN_SASL_SETTING),
    refused("security.", "name the protocol of each listener in listener.security.protocol.map"),
    unless(
        "PLAINTEXT",
        ignored(
            "security.inter.broker.protocol",
            "use corelog security init for TLS between nodes",
        ),
    ),
    ignored("server.max.startup.time.ms", REASON_AUTOMATIC),
    ignored("share.coordinator.", REASON_AUTOMATIC),
    ignored("share.fetch.purgatory.purge.interval.requests", REASON_AUTOMATIC),
    ignored("socket.connection.setup.", REASON_AUTOMATIC),
    ignored("socket.listen.backlog.size", REASON_KERNEL_DECIDES),
    ignored("socket.receive.buffer.bytes", REASON_KERNEL_DECIDES),
    ignored("socket.send.buffer.bytes", REASON_KERNEL_DECIDES),
    refused("ssl.", REASON_UNKNOWN_TLS_SETTING),
    ignored("ssl.allow.dn.changes", "any valid certificate is reloaded"),
    ignored("ssl.allow.san.changes", "any valid certificate is reloaded"),
    ignored("ssl.cipher.suites", REASON_SAFE_TLS),
    unless(
        "https",
        ignored("ssl.endpoint.identification.algorithm", "nodes identify each other by their ids"),
    ),
    refused("ssl.engine.factory.class", REASON_NO_JAVA_CLASSES),
    unless("SunX509", ignored("ssl.keymanager.algorithm", REASON_SAFE_TLS)),
    unless("TLSv1.3", ignored("ssl.protocol", "use ssl.enabled.protocols")),
    ignored("ssl.provider", REASON_SAFE_TLS),
    ignored("ssl.secure.random.implementation", REASON_SAFE_TLS),
    unless("PKIX", ignored("ssl.trustmanager.algorithm", REASON_SAFE_TLS)),
    ignored("telemetry.max.bytes", HINT_METRICS_ENDPOINT),
    refused("tls.", REASON_UNKNOWN_TLS_SETTING),
    ignored("transaction.abort.timed.out.", REASON_AUTOMATIC),
    unless(
        "true",
        ignored("transaction.partition.verification.enable", "partitions are always verified"),
    ),
    ignored("transaction.remove.expired.", REASON_AUTOMATIC),
    ignored("transaction.state.log.load.buffer.size", REASON_AUTOMATIC),
    unless(
        "1",
        ignored(
            "transaction.state.log.min.isr",
            "a change is committed once a quorum of replicas has it",
        ),
    ),
    ignored("transaction.state.log.segment.bytes", REASON_AUTOMATIC),
    unless(
        "false",
        refused("transaction.two.phase.commit.enable", "transactions have no two-phase commit"),
    ),
    unless(
        "false",
        ignored(
            "unclean.leader.election.enable",
            "an out-of-sync replica is never elected automatically",
        ),
    ),
    ignored("unclean.leader.election.interval.ms", REASON_AUTOMATIC),
    ignored("unstable.", REASON_FIXED_FORMATS),
    ignored("zookeeper.", REASON_NO_ZOOKEEPER),
];

/// Returns the rule with the longest match for `name`, or `None` if no rule matches.
pub(super) fn find_rule(name: &str) -> Option<&'static UnsupportedSettingRule> {
    let matches_name = |rule: &&UnsupportedSettingRule| {
        if rule.name.ends_with('.') { name.starts_with(rule.name) } else { name == rule.name }
    };
    RULES.iter().filter(matches_name).max_by_key(|rule| rule.name.len())
}

/// Returns whether records can be lost or leak if Kafka's setting `name` doesn't take effect.
pub(super) fn protects_records(name: &str) -> bool {
    PROTECTIVE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
