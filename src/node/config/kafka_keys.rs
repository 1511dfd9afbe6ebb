//! The table of Kafka's broker settings that corelog ignores or refuses.
//!
//! The settings that are applied are in the table of `corelog-cluster`. Addresses, ids and
//! directories are translated in `kafka.rs`. Some names here are not Kafka settings, but come from
//! the environment variables of its Docker images.

/// The handling of a Kafka setting that corelog doesn't support.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Treatment {
    /// The setting is accepted and has no effect.
    Idle/*>Ignored*/,
    /// The node refuses to start, because an operator who sets this relies on its effect.
    Refused,
}

/// The rule for one unsupported Kafka setting, or for all that have a common prefix.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule/*>UnsupportedSettingRule*/ {
    /// The name of the setting, or a prefix if it ends with a dot.
    pub(super) name: &'static str,
    pub(super) treatment: Treatment,
    /// A value that is accepted without a notice, because corelog behaves that way anyway.
    pub(super) silent/*>redundant_value*/: Option<&'static str>,
    /// A short explanation of why the setting has no effect, or of what to do instead.
    pub(super) why/*>reason*/: &'static str,
}

/// Creates a rule that ignores the setting.
const fn idle/*>ignored*/(name: &'static str, reason: &'static str) -> Rule {
    Rule {
        name,
        treatment: Treatment::Idle,
        silent: None,
        why: reason,
    }
}

/// Creates a rule that refuses the setting.
const fn refused(name: &'static str, reason: &'static str) -> Rule {
    Rule {
        treatment: Treatment::Refused,
        ..idle(name, reason)
    }
}

/// Exempts `value` from `rule`, so that this value is accepted without a notice.
const fn unless(value: &'static str, rule: Rule) -> Rule {
    Rule {
        silent: Some(value),
        ..rule
    }
}

// Reasons that several rules share.
const CORES/*>HINT_USE_CORES*/: &str = "use --cores";
const KERNEL/*>REASON_KERNEL_DECIDES*/: &str = "the kernel decides";
const MEMORY/*>REASON_RESOURCE_LIMITS*/: &str = "memory and open files are the limit";
const BY_ITSELF/*>REASON_AUTOMATIC*/: &str = "corelog does this by itself";
const NO_ZOOKEEPER/*>REASON_NO_ZOOKEEPER*/: &str = "there is no ZooKeeper";
const CONTROLLER/*>REASON_NO_CONTROLLER_ROLE*/: &str = "every node takes part in the metadata";
const REPLICATION/*>REASON_PUSH_REPLICATION*/: &str = "leaders send to followers by themselves";
const METRICS/*>HINT_METRICS_ENDPOINT*/: &str = "metrics are at /metrics";
const DURABILITY/*>HINT_USE_DURABILITY*/: &str = "use corelog.durability";
const TIERED/*>REASON_NO_TIERED_STORAGE*/: &str = "there is no tiered storage";
const FORMATS/*>REASON_FIXED_FORMATS*/: &str = "formats follow corelog's version";
const COMPACTION/*>HINT_USE_COMPACTION_BYTES*/: &str = "use log.compaction_bytes";
const LEVEL/*>REASON_COMPRESSION_LEVEL*/: &str = "corelog chooses the compression level itself";
const ONE_FOLDER/*>REASON_ONE_DATA_DIR*/: &str = "there is one data directory";
const TLS_KEYS/*>REASON_UNKNOWN_TLS_SETTING*/: &str = "there is no such setting of TLS here: docs/tls.md lists them";
const SAFE_TLS/*>REASON_SAFE_TLS*/: &str = "TLS uses only safe algorithms";
const SASL_KEYS/*>REASON_UNKNOWN_SASL_SETTING*/: &str = "there is no such setting of SASL here: docs/authentication.md lists them";
const USERS/*>HINT_CREATE_USERS*/: &str =
    "create users with `corelog user create`, and the first one with sasl.admin_password_file";
const BY_CERTIFICATES/*>REASON_NODE_CERTIFICATES*/: &str = "nodes authenticate each other by certificates";
const NO_CLASSES/*>REASON_NO_JAVA_CLASSES*/: &str = "corelog runs no Java classes: leave it out if you can do without";
const LISTEN/*>HINT_USE_LISTENERS*/: &str = "write listeners=PLAINTEXT://HOST:PORT (kafka.listen)";
const ADVERTISE/*>HINT_USE_ADVERTISED_LISTENERS*/: &str = "write advertised.listeners=PLAINTEXT://HOST:PORT (kafka.advertise)";

/// The rules for all unsupported Kafka settings. The longest matching name wins.
pub(super) static RULES: &[Rule] = &[
    idle("add.partitions.to.txn.", BY_ITSELF),
    refused("advertised.host.name", ADVERTISE),
    refused("advertised.port", ADVERTISE),
    unless(
        "false",
        refused(
            "allow.everyone.if.no.acl.found",
            "nothing is allowed without an ACL: leave it out, and create ACLs for User:* on what everybody may use",
        ),
    ),
    refused("alter.config.policy.class.name", NO_CLASSES),
    idle("alter.log.dirs.", ONE_FOLDER),
    refused(
        "authorizer.class.name",
        "corelog runs no Java classes: name org.apache.kafka.metadata.authorizer.StandardAuthorizer for its own ACLs",
    ),
    idle("auto.include.jmx.reporter", METRICS),
    unless("true", idle("auto.leader.rebalance.enable", BY_ITSELF)),
    idle("background.threads", CORES),
    idle("broker.heartbeat.interval.ms", BY_ITSELF),
    idle("broker.id.generation.enable", "use --node-id"),
    idle("broker.session.timeout.ms", BY_ITSELF),
    refused("certificate.", TLS_KEYS),
    refused("client.passwords", USERS),
    refused("client.quota.callback.class", NO_CLASSES),
    refused("client.users", USERS),
    idle("compression.gzip.level", LEVEL),
    idle("compression.lz4.level", LEVEL),
    idle("compression.zstd.level", LEVEL),
    refused("config.providers", "write the values themselves"),
    idle("confluent.", "it is Confluent's"),
    idle("control.plane.listener.name", CONTROLLER),
    idle("controlled.shutdown.", BY_ITSELF),
    idle("controller.", CONTROLLER),
    idle("cordoned.log.dirs", "set it while the broker runs"),
    refused("create.topic.policy.class.name", NO_CLASSES),
    idle("create.topics", "use corelog topic create"),
    refused(
        "delegation.token.",
        "there are no delegation tokens: use SCRAM or OAUTHBEARER",
    ),
    idle(
        "delete.records.purgatory.purge.interval.requests",
        BY_ITSELF,
    ),
    idle("early.start.listeners", CONTROLLER),
    idle("eligible.leader.replicas.enable", BY_ITSELF),
    idle("fetch.max.bytes", MEMORY),
    idle("fetch.purgatory.purge.interval.requests", BY_ITSELF),
    idle("follower.fetch.last.tiered.offset.enable", TIERED),
    idle("group.consumer.", BY_ITSELF),
    idle("group.coordinator.", CORES),
    idle("group.share.", BY_ITSELF),
    idle("group.streams.", BY_ITSELF),
    refused("host.name", LISTEN),
    idle("initial.broker.registration.timeout.ms", BY_ITSELF),
    idle(
        "inter.broker.listener.name",
        "brokers have ports of their own",
    ),
    idle("inter.broker.protocol.version", FORMATS),
    idle("inter.broker.password", BY_CERTIFICATES),
    idle("inter.broker.user", BY_CERTIFICATES),
    idle("internal.", BY_ITSELF),
    idle("kafka.metrics.", METRICS),
    idle("leader.imbalance.", BY_ITSELF),
    refused(
        "listener.name.",
        "a listener has only settings of TLS and SASL of its own: docs/tls.md and docs/authentication.md list them",
    ),
    idle("log.cleaner.dedupe.buffer.size", COMPACTION),
    unless(
        "true",
        idle("log.cleaner.enable", "cleanup.policy decides which topics are compacted"),
    ),
    idle("log.cleaner.io.", BY_ITSELF),
    idle("log.cleaner.threads", CORES),
    idle("log.dir.failure.timeout.ms", ONE_FOLDER),
    idle("log.flush.", DURABILITY),
    idle("log.index.", "indexes grow as needed"),
    idle("log.initial.task.delay.ms", BY_ITSELF),
    idle("log.local.retention.bytes", TIERED),
    idle("log.local.retention.ms", TIERED),
    idle(
        "log.message.downconversion.enable",
        "clients since Kafka 0.11 are served",
    ),
    idle("log.message.format.version", FORMATS),
    idle(
        "log.message.timestamp.difference.max.ms",
        "use log.message.timestamp.before.max.ms and .after.max.ms",
    ),
    unless(
        "false",
        idle("log.preallocate", "the journal is always written ahead"),
    ),
    idle("log.remote.", TIERED),
    idle("log.roll.jitter.hours", BY_ITSELF),
    idle("log.roll.jitter.ms", BY_ITSELF),
    idle(
        "log.segment.delete.delay.ms",
        "files are deleted as soon as nobody reads them",
    ),
    idle("max.connection.creation.rate", MEMORY),
    idle("max.connections", MEMORY),
    idle("max.incremental.fetch.session.cache.slots", BY_ITSELF),
    idle("max.request.partition.size.limit", BY_ITSELF),
    idle("metadata.", BY_ITSELF),
    idle("metadata.log.dir", ONE_FOLDER),
    idle("metric.reporters", METRICS),
    idle("metrics.", METRICS),
    idle("num.io.threads", CORES),
    idle("num.network.threads", CORES),
    idle("num.recovery.threads.per.data.dir", CORES),
    idle("num.replica.", REPLICATION),
    idle("offsets.commit.", BY_ITSELF),
    idle("offsets.load.buffer.size", BY_ITSELF),
    idle("offsets.retention.check.interval.ms", BY_ITSELF),
    idle("offsets.topic.compression.codec", BY_ITSELF),
    idle("offsets.topic.segment.bytes", BY_ITSELF),
    idle("password.encoder.", NO_ZOOKEEPER),
    refused("port", LISTEN),
    refused("principal.builder.class", NO_CLASSES),
    idle("producer.id.expiration.check.interval.ms", BY_ITSELF),
    idle("producer.purgatory.purge.interval.requests", BY_ITSELF),
    idle("queued.max.request.bytes", MEMORY),
    idle("queued.max.requests", MEMORY),
    idle(
        "quota.",
        "a quota allows a burst of 10 seconds, as with Kafka's defaults",
    ),
    idle("remote.", TIERED),
    unless(
        "false",
        refused(
            "remote.log.storage.system.enable",
            "there is no tiered storage: leave it out, and give the topics a retention that fits the disk",
        ),
    ),
    idle("replica.", REPLICATION),
    idle("replication.quota.", REPLICATION),
    idle("request.timeout.ms", BY_ITSELF),
    idle("reserved.broker.max.id", "use --node-id"),
    refused("sasl.", SASL_KEYS),
    refused(
        "security.",
        "name the protocol of each listener in listener.security.protocol.map",
    ),
    unless(
        "PLAINTEXT",
        idle(
            "security.inter.broker.protocol",
            "use corelog security init for TLS between nodes",
        ),
    ),
    idle("server.max.startup.time.ms", BY_ITSELF),
    idle("share.coordinator.", BY_ITSELF),
    idle("share.fetch.purgatory.purge.interval.requests", BY_ITSELF),
    idle("socket.connection.setup.", BY_ITSELF),
    idle("socket.listen.backlog.size", KERNEL),
    idle("socket.receive.buffer.bytes", KERNEL),
    idle("socket.send.buffer.bytes", KERNEL),
    refused("ssl.", TLS_KEYS),
    idle("ssl.allow.dn.changes", "any valid certificate is reloaded"),
    idle("ssl.allow.san.changes", "any valid certificate is reloaded"),
    idle("ssl.cipher.suites", SAFE_TLS),
    unless(
        "https",
        idle(
            "ssl.endpoint.identification.algorithm",
            "nodes know each other by their ids",
        ),
    ),
    refused("ssl.engine.factory.class", NO_CLASSES),
    unless("SunX509", idle("ssl.keymanager.algorithm", SAFE_TLS)),
    unless("TLSv1.3", idle("ssl.protocol", "use ssl.enabled.protocols")),
    idle("ssl.provider", SAFE_TLS),
    idle("ssl.secure.random.implementation", SAFE_TLS),
    unless("PKIX", idle("ssl.trustmanager.algorithm", SAFE_TLS)),
    idle("telemetry.max.bytes", METRICS),
    refused("tls.", TLS_KEYS),
    idle("transaction.abort.timed.out.", BY_ITSELF),
    unless(
        "true",
        idle("transaction.partition.verification.enable", BY_ITSELF),
    ),
    idle("transaction.remove.expired.", BY_ITSELF),
    idle("transaction.state.log.load.buffer.size", BY_ITSELF),
    unless(
        "1",
        idle(
            "transaction.state.log.min.isr",
            "a change counts once a quorum of replicas has it",
        ),
    ),
    idle("transaction.state.log.segment.bytes", BY_ITSELF),
    unless(
        "false",
        refused(
            "transaction.two.phase.commit.enable",
            "transactions have no two-phase commit",
        ),
    ),
    unless(
        "false",
        idle(
            "unclean.leader.election.enable",
            "an out-of-sync replica is never elected automatically",
        ),
    ),
    idle("unclean.leader.election.interval.ms", BY_ITSELF),
    idle("unstable.", FORMATS),
    idle("zookeeper.", NO_ZOOKEEPER),
];

/// Returns the rule with the longest match for `name`, or `None` if no rule matches.
pub(super) fn rule/*>find_rule*/(name: &str) -> Option<&'static Rule> {
    let matches_name = |rule: &&Rule| {
        if rule.name.ends_with('.') {
            name.starts_with(rule.name)
        } else {
            name == rule.name
        }
    };
    RULES.iter().filter(matches_name).max_by_key(|rule| rule.name.len())
}
