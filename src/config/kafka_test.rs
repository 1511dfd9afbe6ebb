use super::*;
use corelog_cluster::broker_definitions;

/// The names of all broker settings of Kafka 4.4, one per line.
const NAMES: &str = include_str!("kafka-4.4.txt");

#[test]
fn every_setting_of_kafka_has_a_meaning() {
    for name in NAMES.lines() {
        assert!(is_kafka_setting(name), "{name}");
    }

    assert_eq!(
        translate_setting("num.partitons", "3"),
        Translation::Unknown(Some("num.partitions"))
    );
    assert_eq!(translate_setting("jmx.port", "3"), Translation::Unknown(None));
}

#[test]
fn only_configs_that_the_broker_obeys_count_as_applied() {
    for definition in broker_definitions() {
        // Maintenance is set only while a node runs.
        let is_own = definition.name.starts_with("corelog.")
            && definition.name != "corelog.maintenance.enable";
        if definition.is_applied_from_file() || is_own {
            let value = definition.default.unwrap_or("1");
            assert_eq!(
                translate_setting(definition.name, value),
                Translation::Applied,
                "{}",
                definition.name
            );
        } else {
            let translation = translate_setting(definition.name, "77");
            assert_ne!(translation, Translation::Applied, "{}", definition.name);
        }
    }
}

#[test]
fn ignored_settings_of_groups_name_what_happens_instead() {
    for (name, value, expected) in [
        ("consumer.assignors", "com.example.Mine", "uniform, range"),
        ("consumer.max.size", "10", "use group.max.size"),
        ("consumer.migration.policy", "disabled", "both directions"),
        ("streams.num.warmup.replicas", "4", "without a warm-up"),
    ] {
        match translate_setting(&format!("group.{name}"), value) {
            Translation::Ignored(reason) => assert!(reason.contains(expected), "{name}: {reason}"),
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[test]
fn settings_that_people_bring() {
    let ignored = |name, value, expected: &str| match translate_setting(name, value) {
        Translation::Ignored(reason) => assert!(reason.contains(expected), "{name}: {reason}"),
        other => panic!("{name}: {other:?}"),
    };
    ignored("num.io.threads", "8", "--cores");
    ignored("remote.log.storage.system.enable", "true", "tier init");
    ignored("log.local.retention.ms", "-3", "at least -2");
    ignored("zookeeper.connect", "zoo:2181", "no ZooKeeper");
    ignored("transaction.state.log.min.isr", "2", "a quorum of replicas");
    ignored("unclean.leader.election.enable", "true", "never elected");
    ignored("log.flush.interval.messages", "10000", "corelog.durability");
    ignored("replica.fetch.max.bytes", "8000000", "leaders");

    let refused = |name, value, expected: &str| match translate_setting(name, value) {
        Translation::Refused(reason) => assert!(reason.contains(expected), "{name}: {reason}"),
        other => panic!("{name}: {other:?}"),
    };
    assert_eq!(translate_setting("ssl.keystore.location", "/a.jks"), Translation::Security);
    refused("sasl.kerberos.service.name", "kafka", "Kerberos");
    refused("authorizer.class.name", "kafka.security.Authorizer", "no Java classes");
    refused("port", "9092", "kafka.listen");
    refused("advertised.host.name", "b", "kafka.advertise");
    refused("process.roles", "controller", "file of a broker");
    refused("log.dirs", "/a,/b", "one folder");

    let redundant =
        |name, value| assert_eq!(translate_setting(name, value), Translation::Redundant, "{name}");
    redundant("unclean.leader.election.enable", "FALSE");
    redundant("log.cleaner.enable", "true");
    redundant("security.inter.broker.protocol", "PLAINTEXT");
    redundant("process.roles", "broker,controller");
    redundant("broker.id", "-1");
    redundant("transaction.state.log.min.isr", "1");

    assert_eq!(translate_setting("node.id", "4"), Translation::Mapped("node_id", "4".into()));
    assert_eq!(translate_setting("log.dirs", "/a"), Translation::Mapped("data", "/a".into()));
    assert_eq!(translate_setting("broker.rack", "r1"), Translation::Mapped("rack", "r1".into()));

    for applied in
        ["log.local.retention.ms", "replica.lag.time.max.ms", "offsets.topic.replication.factor"]
    {
        assert_eq!(translate_setting(applied, "3"), Translation::Applied, "{applied}");
    }
}

fn translate_listeners(pairs: &[(&str, &str)]) -> Result<ClientListeners, (&'static str, String)> {
    let settings = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    client_listeners(&settings.collect())
}

#[test]
fn controllers_listen_nowhere() {
    let listeners = translate_listeners(&[
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
        ),
    ]);
    let listeners = listeners.unwrap();
    assert_eq!(listeners.listen.as_deref(), Some("PLAINTEXT://:9092"));
    assert_eq!(listeners.advertise.as_deref(), Some("PLAINTEXT://localhost:9092"));
    assert_eq!(listeners.controller_listeners, ["CONTROLLER"]);

    let listeners = translate_listeners(&[
        ("listeners", "A://h:1,K://h:2"),
        ("controller.listener.names", "k"),
    ]);
    assert_eq!(listeners.unwrap().listen.as_deref(), Some("A://h:1"));
}

#[test]
fn a_listener_that_is_no_address_is_refused() {
    let (name, reason) = translate_listeners(&[("listeners", "nonsense")]).unwrap_err();
    assert!(name == "listeners" && reason.contains("HOST:PORT"), "{reason}");
}

#[test]
fn variables_of_the_images() {
    let check = |variable, name: Option<&str>| {
        assert_eq!(setting_for_env_var(variable).as_deref(), name, "{variable}");
    };

    check("KAFKA_LOG_RETENTION_HOURS", Some("log.retention.hours"));
    check("KAFKA_CFG_NODE_ID", Some("node.id"));
    check("KAFKA_LISTENER_NAME_A__B_SSL___X", Some("listener.name.a_b.ssl-x"));

    for other in ["PATH", "KAFKA_HEAP_OPTS", "KAFKA_OPTS", "KAFKA_JMX_PORT", "KAFKA_LOG4J_OPTS"] {
        check(other, None);
    }
    // Kubernetes sets this for a service named kafka.
    check("KAFKA_PORT_9092_TCP_ADDR", None);
}

#[test]
fn a_rate_limit_of_tiering_applies_and_an_invalid_one_prevents_no_start() {
    let name = "remote.log.manager.copy.max.bytes.per.second";
    assert_eq!(translate_setting(name, "5"), Translation::Applied);
    assert!(matches!(translate_setting(name, "0"), Translation::Ignored(_)));
}
