//! Kafka's broker settings that are not simply applied, and what becomes of them.
//!
//! Those that are applied stand in the table of `corelog-cluster`; addresses, ids and folders are
//! translated in `kafka.rs`. Some names are no setting of Kafka's, but a variable of its images.

/// What becomes of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Treatment {
    /// It is taken, and has no effect.
    Idle,
    /// Who sets it relies on it: the start is refused.
    Refused,
}

/// One row: a name, or the beginning of names if it ends with a dot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) name: &'static str,
    pub(super) treatment: Treatment,
    /// With this value nothing is to be said: it is so anyway.
    pub(super) silent: Option<&'static str>,
    /// Why it has no effect, or what to do instead. A few words.
    pub(super) why: &'static str,
}

const fn idle(name: &'static str, why: &'static str) -> Rule {
    Rule {
        name,
        treatment: Treatment::Idle,
        silent: None,
        why,
    }
}

const fn refused(name: &'static str, why: &'static str) -> Rule {
    Rule {
        treatment: Treatment::Refused,
        ..idle(name, why)
    }
}

const fn unless(value: &'static str, rule: Rule) -> Rule {
    Rule {
        silent: Some(value),
        ..rule
    }
}

const CORES: &str = "use --cores";
const KERNEL: &str = "the kernel decides";
const MEMORY: &str = "memory and open files are the limit";
const BY_ITSELF: &str = "corelog does this by itself";
const NO_ZOOKEEPER: &str = "there is no ZooKeeper";
const CONTROLLER: &str = "every node takes part in the metadata";
const REPLICATION: &str = "leaders send to followers by themselves";
const METRICS: &str = "metrics are at /metrics";
const DURABILITY: &str = "use corelog.durability";
const TIERED: &str = "there is no tiered storage";
const FORMATS: &str = "formats follow corelog's version";
const COMPACTION: &str = "use log.compaction_bytes";
const LEVEL: &str = "corelog chooses the compression level itself";
const ONE_FOLDER: &str = "there is one data directory";
const TLS_KEYS: &str = "there is no such setting of TLS here: docs/tls.md lists them";
const SAFE_TLS: &str = "TLS uses only safe algorithms";
const SASL_KEYS: &str = "there is no such setting of SASL here: docs/authentication.md lists them";
const USERS: &str =
    "create users with `corelog user create`, and the first one with sasl.admin_password_file";
const BY_CERTIFICATES: &str = "nodes authenticate each other by certificates";
const NO_CLASSES: &str = "corelog runs no Java classes: leave it out if you can do without";
const LISTEN: &str = "write listeners=PLAINTEXT://HOST:PORT (kafka.listen)";
const ADVERTISE: &str = "write advertised.listeners=PLAINTEXT://HOST:PORT (kafka.advertise)";

/// The longest name that fits counts.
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
        idle("log.cleaner.enable", "topics that say so are compacted"),
    ),
    idle("log.cleaner.io.", BY_ITSELF),
    idle("log.cleaner.threads", CORES),
    idle("log.dir.failure.timeout.ms", ONE_FOLDER),
    idle("log.flush.", DURABILITY),
    idle("log.index.", "indexes grow as they must"),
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
        "files go as soon as nobody reads them",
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

/// The rule for a name; none if it is applied, or nobody's.
pub(super) fn rule(name: &str) -> Option<&'static Rule> {
    let fits = |rule: &&Rule| {
        if rule.name.ends_with('.') {
            name.starts_with(rule.name)
        } else {
            name == rule.name
        }
    };
    RULES.iter().filter(fits).max_by_key(|rule| rule.name.len())
}
