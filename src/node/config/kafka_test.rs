use super::*;
use corelog_cluster::broker_definitions;

/// All that Kafka 4.4 has.
const NAMES: &str = include_str!("kafka-4.4.txt");

#[test]
fn every_setting_of_kafka_has_a_meaning() {
    for name in NAMES.lines() {
        assert!(is_kafkas(name), "{name}");
    }
    assert_eq!(
        meaning("num.partitons", "3"),
        Meaning::Unknown(Some("num.partitions"))
    );
    assert_eq!(meaning("jmx.port", "3"), Meaning::Unknown(None));
}

#[test]
fn what_the_broker_does_not_obey_says_so() {
    for definition in broker_definitions() {
        if definition.is_obeyed() || definition.name.starts_with("corelog.") {
            let value = definition.default.unwrap_or("1");
            assert_eq!(
                meaning(definition.name, value),
                Meaning::Applied,
                "{}",
                definition.name
            );
        } else {
            let found = meaning(definition.name, "77");
            assert_ne!(found, Meaning::Applied, "{}", definition.name);
        }
    }
}

#[test]
fn settings_that_people_bring() {
    let idle = |name, value, why: &str| match meaning(name, value) {
        Meaning::Idle(found) => assert!(found.contains(why), "{name}: {found}"),
        other => panic!("{name}: {other:?}"),
    };
    idle("num.io.threads", "8", "--cores");
    idle("zookeeper.connect", "zoo:2181", "no ZooKeeper");
    idle("transaction.state.log.min.isr", "2", "a quorum of replicas");
    idle("unclean.leader.election.enable", "true", "never elected");
    idle("log.flush.interval.messages", "10000", "corelog.durability");
    idle("replica.fetch.max.bytes", "8000000", "leaders");
    let refused = |name, value, why: &str| match meaning(name, value) {
        Meaning::Refused(found) => assert!(found.contains(why), "{name}: {found}"),
        other => panic!("{name}: {other:?}"),
    };
    assert_eq!(
        meaning("ssl.keystore.location", "/a.jks"),
        Meaning::Security
    );
    refused("sasl.kerberos.service.name", "kafka", "Kerberos");
    refused(
        "authorizer.class.name",
        "kafka.security.Authorizer",
        "no Java classes",
    );
    refused("port", "9092", "kafka.listen");
    refused("advertised.host.name", "b", "kafka.advertise");
    refused(
        "remote.log.storage.system.enable",
        "true",
        "no tiered storage",
    );
    refused("process.roles", "controller", "file of a broker");
    refused("log.dirs", "/a,/b", "one folder");
    let same = |name, value| assert_eq!(meaning(name, value), Meaning::Silent, "{name}");
    same("unclean.leader.election.enable", "FALSE");
    same("log.cleaner.enable", "true");
    same("security.inter.broker.protocol", "PLAINTEXT");
    same("process.roles", "broker,controller");
    same("broker.id", "-1");
    same("transaction.state.log.min.isr", "1");
    assert_eq!(meaning("node.id", "4"), Meaning::Own("node_id", "4".into()));
    assert_eq!(meaning("log.dirs", "/a"), Meaning::Own("data", "/a".into()));
    assert_eq!(
        meaning("broker.rack", "r1"),
        Meaning::Own("rack", "r1".into())
    );
    for applied in [
        "replica.lag.time.max.ms",
        "offsets.topic.replication.factor",
    ] {
        assert_eq!(meaning(applied, "3"), Meaning::Applied, "{applied}");
    }
}

fn of(pairs: &[(&str, &str)]) -> Result<ClientListeners, (&'static str, String)> {
    let all = pairs
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()));
    client_listeners(&all.collect())
}

#[test]
fn controllers_listen_nowhere() {
    let found = of(&[
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        (
            "advertised.listeners",
            "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        ),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
        ),
    ]);
    let found = found.unwrap();
    assert_eq!(found.listen.as_deref(), Some("PLAINTEXT://:9092"));
    assert_eq!(
        found.advertise.as_deref(),
        Some("PLAINTEXT://localhost:9092")
    );
    assert_eq!(found.dropped, ["CONTROLLER"]);
    let found = of(&[
        ("listeners", "A://h:1,K://h:2"),
        ("controller.listener.names", "k"),
    ]);
    assert_eq!(found.unwrap().listen.as_deref(), Some("A://h:1"));
}

#[test]
fn a_listener_that_is_no_address_is_refused() {
    let (name, why) = of(&[("listeners", "nonsense")]).unwrap_err();
    assert!(name == "listeners" && why.contains("HOST:PORT"), "{why}");
}

#[test]
fn variables_of_the_images() {
    let check = |variable, name: Option<&str>| {
        assert_eq!(setting_of(variable).as_deref(), name, "{variable}");
    };
    check("KAFKA_LOG_RETENTION_HOURS", Some("log.retention.hours"));
    check("KAFKA_CFG_NODE_ID", Some("node.id"));
    check(
        "KAFKA_LISTENER_NAME_A__B_SSL___X",
        Some("listener.name.a_b.ssl-x"),
    );
    for other in [
        "PATH",
        "KAFKA_HEAP_OPTS",
        "KAFKA_OPTS",
        "KAFKA_JMX_PORT",
        "KAFKA_LOG4J_OPTS",
    ] {
        check(other, None);
    }
    // Of Kubernetes, for a service called kafka.
    check("KAFKA_PORT_9092_TCP_ADDR", None);
}
