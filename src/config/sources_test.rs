use std::fs;

use super::*;

/// Loads a properties file with `text`, then the environment variables, then the `--set` arguments.
fn sources(text: &str, variables: &[(&str, &str)], sets: &[&str]) -> SettingsLoader {
    load("server.properties", text, variables, sets)
}

fn toml_file(text: &str) -> SettingsLoader {
    load("corelog.toml", text, &[], &[])
}

fn load(name: &str, text: &str, variables: &[(&str, &str)], sets: &[&str]) -> SettingsLoader {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    fs::write(&path, text).unwrap();

    let mut sources = SettingsLoader::default();
    sources.load_file(&path);
    let variables: Vec<(String, String)> =
        variables.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
    sources.load_kafka_env(variables.iter().cloned());
    sources.load_env(variables.into_iter());

    for set in sets {
        sources.load_assignment(set);
    }
    sources
}

fn refused(sources: SettingsLoader) -> Vec<String> {
    sources.finish("explain").unwrap_err()
}

#[test]
fn later_sources_win() {
    let text =
        "cores = [0, 1]\n[kafka]\nlisten = \"127.0.0.1:5\"\n[broker]\n\"num.partitions\" = 4\n";
    let variables = [
        ("CORELOG_KAFKA__LISTEN", "127.0.0.1:6"),
        ("CORELOG_BROKER__NUM_PARTITIONS", "5"),
        ("CORELOG_DATA", ""),
        ("CORELOG_BOOTSTRAP", "elsewhere"),
        ("CORELOG_MIRROR_TOPICS", "orders"),
        ("PATH", "/bin"),
        ("CORELOG_SERVICE_HOST", "10.0.0.1"),
        ("CORELOG_PORT", "tcp://10.0.0.1:9092"),
        ("CORELOG_PORT_9092_TCP_ADDR", "10.0.0.1"),
    ];

    let loader = load("corelog.toml", text, &variables, &["broker.num.partitions=7"]);
    let (settings, lines) = loader.finish("explain").unwrap();
    assert_eq!(settings.cores, crate::CoreChoice::Cpus(vec![0, 1]));
    assert_eq!(settings.listeners().unwrap()[0].advertised_port, 6);
    assert_eq!(settings.broker["num.partitions"], "7");
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn kafkas_files_are_read_as_they_are() {
    let text = "node.id=4\nlisteners=PLAINTEXT://127.0.0.1:9,CONTROLLER://:10\n\
                advertised.listeners=PLAINTEXT://localhost:9\nlog.dirs=/srv/kafka\n\
                num.partitions=3\nnum.io.threads=8\nzookeeper.sync.time.ms=5\njmx.port=7\n";
    let (settings, lines) = sources(text, &[], &[]).finish("explain").unwrap();

    assert_eq!(settings.node_id.unwrap().0, 4);
    assert_eq!(settings.data_dir.to_str(), Some("/srv/kafka"));
    assert_eq!(settings.broker["num.partitions"], "3");
    let listener = &settings.listeners().unwrap()[0];
    assert_eq!((listener.advertised_host.as_str(), listener.advertised_port), ("localhost", 9));

    assert_eq!(
        lines,
        ["without effect here: jmx.port (unknown), num.io.threads (use --cores), listener \
             CONTROLLER (every node is both a broker and a controller), zookeeper.sync.time.ms (there is no \
             ZooKeeper): `explain`"]
    );
}

#[test]
fn the_variables_of_a_compose_file_name_the_cluster() {
    let variables = [
        ("KAFKA_CFG_NODE_ID", "0"),
        ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "1@b:9093,0@a:9093"),
        ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS", "PLAINTEXT://a:9092"),
    ];
    let mut sources = sources("", &variables, &["insecure=true", "cores=2"]);

    let rows = crate::explain(&mut sources);
    let join = rows.iter().find(|row| row.name == "join").unwrap();
    assert_eq!(join.value.as_deref(), Some("a:9093,b:9093"));
    assert!(join.origin.ends_with("QUORUM_VOTERS"), "{join:?}");
    assert!(rows.iter().all(|row| row.ignored_reason.is_none()), "{rows:?}");

    let (settings, _) = sources.finish("explain").unwrap();
    assert_eq!(settings.peers_advertise, "a:9093".parse().ok());
    assert_eq!(settings.peers_listen, "0.0.0.0:9093".parse().ok());
}

#[test]
fn all_errors_are_reported_together() {
    let text =
        "ssl.keystore.location=/a\nsasl.kerberos.service.name=k\nport=9092\nnum.partitions=x\n";
    let lines = refused(sources(text, &[], &["nonsense"]));
    assert_eq!(lines.len(), 5, "{lines:?}");
    assert!(lines[0].contains("line 2: sasl.kerberos.service.name: Kerberos"), "{lines:?}");
}

#[test]
fn unknown_names_are_refused_in_toml() {
    let only = |text: &str, expected: &str| {
        let lines = refused(toml_file(text));
        assert!(lines.len() == 1 && lines[0].contains(expected), "{lines:?}");
    };

    only("[broker]\n\"num.partitons\" = 3", "did you mean num.partitions?");
    only("[kafka]\nlisen = \"a:1\"", "did you mean kafka.listen?");
    only("\"num.partitions\" = 3", "broker.num.partitions");

    let (_, lines) = toml_file("[broker]\n\"num.io.threads\" = 3").finish("").unwrap();
    assert!(lines[0].contains("use --cores"), "{lines:?}");

    let same = toml_file("[broker]\n\"unclean.leader.election.enable\" = false");
    assert!(same.finish("").unwrap().1.is_empty());
}

#[test]
fn what_may_be_a_secret_is_never_shown() {
    let text = "cluster.secret=visible\ncluster.secrt=visible\npassword.encoder.secret=visible\n\
                confluent.license=visible\nnum.io.threads=8\n";
    let mut sources = sources(text, &[], &[]);
    let rows = crate::explain(&mut sources);
    let named = |name: &str| rows.iter().find(|row| row.name == name).unwrap();

    for name in ["cluster.secret", "broker.cluster.secrt", "broker.confluent.license"] {
        assert_eq!(named(name).value.as_deref(), Some("hidden"), "{name}");
    }
    assert_eq!(named("broker.num.io.threads").value.as_deref(), Some("8"));
    assert!(!format!("{rows:?}").contains("visible"), "{rows:?}");

    let (_, lines) = sources.finish("explain").unwrap();
    assert!(!lines.concat().contains("visible"), "{lines:?}");
}

#[test]
fn variables_are_read_as_kafkas_images_read_them() {
    let variables = [
        ("KAFKA_LISTENERS", "INTERNAL://127.0.0.1:9,EXTERNAL://127.0.0.1:19"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS", "INTERNAL://broker:9,EXTERNAL://localhost:19"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT"),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
    ];
    let (settings, lines) = sources("", &variables, &[]).finish("explain").unwrap();

    let advertised = settings.listeners().unwrap().into_iter();
    let advertised: Vec<String> = advertised
        .map(|l| format!("{} {}:{}", l.name, l.advertised_host, l.advertised_port))
        .collect();
    assert_eq!(advertised, ["INTERNAL broker:9", "EXTERNAL localhost:19"]);
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn variables_of_kafka_set_nothing_of_corelogs_own() {
    let variables =
        [("KAFKA_DATA", "/elsewhere"), ("KAFKA_CORES", "7"), ("KAFKA_INSECURE", "true")];
    let (settings, lines) = sources("", &variables, &[]).finish("explain").unwrap();

    let default = NodeSettings::default();
    assert_eq!(settings.data_dir, default.data_dir);
    assert_eq!(settings.cores, default.cores);
    assert!(!settings.insecure);
    assert!(lines[0].contains("insecure (unknown"), "{lines:?}");
}

#[test]
fn a_list_of_folders_counts_more_than_a_folder() {
    for text in ["log.dirs=/a\nlog.dir=/b\n", "log.dir=/b\nlog.dirs=/a\n"] {
        let (settings, lines) = sources(text, &[], &[]).finish("explain").unwrap();
        assert_eq!(settings.data_dir.to_str(), Some("/a"));
        assert!(lines[0].contains("log.dir (log.dirs takes precedence)"), "{lines:?}");
    }
}

/// Kafka's Docker images do the same.
#[test]
fn a_broker_listens_on_its_advertised_ports() {
    let text = "advertised.listeners=INSIDE://broker:29092,OUTSIDE://localhost:9092\n\
                listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT\n";
    let lines = refused(sources(text, &[], &[]));
    assert!(lines[0].contains("--insecure"), "{lines:?}");

    let listeners = |variables, sets: &[&str]| {
        let (settings, _) = sources(text, variables, sets).finish("explain").unwrap();
        let texts = settings.listeners().unwrap().into_iter().map(|l| {
            format!("{} {} {}:{}", l.name, l.bind_address, l.advertised_host, l.advertised_port)
        });
        texts.collect::<Vec<_>>()
    };

    assert_eq!(
        listeners(&[], &["insecure=true"]),
        ["INSIDE 0.0.0.0:29092 broker:29092", "OUTSIDE 0.0.0.0:9092 localhost:9092"]
    );

    let later = [("KAFKA_ADVERTISED_LISTENERS", "INSIDE://b:5")];
    let moved = listeners(&later, &["insecure=true"]);
    assert_eq!(moved, ["INSIDE 0.0.0.0:5 b:5"]);
    let explicit = "kafka.listen=INSIDE://127.0.0.1:7";
    assert_eq!(listeners(&later, &[explicit]), ["INSIDE 127.0.0.1:7 b:5"]);

    let lines = refused(sources("advertised.listeners=SSL://b:9093\n", &[], &[]));
    assert!(lines[0].contains("no certificate for the TLS of SSL"), "{lines:?}");
}

#[test]
fn variables_that_are_not_read_are_reported() {
    let unread = |names: &[&str]| {
        let mut sources = SettingsLoader::default();
        sources.record_unread_kafka_env(names.iter().map(|name| ((*name).into(), "x".into())));
        sources.finish("explain").unwrap().1
    };

    let lines = unread(&["KAFKA_ADVERTISED_LISTENERS", "KAFKA_NUM_PARTITIONS", "KAFKA_OPTS"]);
    assert!(lines[0].contains("1 more") && lines[0].contains("--kafka-env"), "{lines:?}");

    let lines = unread(&["KAFKA_LOG_ROLL_HOURS"]);
    assert!(lines[0].contains("HOURS is not read"), "{lines:?}");
    assert!(unread(&["KAFKA_BOOTSTRAP_SERVERS", "KAFKA_TOPIC"]).is_empty());
}

#[test]
fn an_advertised_listener_without_a_host_is_this_machine() {
    let text = "listeners=PLAINTEXT://127.0.0.1:9\nadvertised.listeners=PLAINTEXT://:9092\n";
    let (settings, _) = sources(text, &[], &[]).finish("explain").unwrap();
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let listener = &settings.listeners().unwrap()[0];
    assert_eq!(listener.advertised_host, name.trim().to_lowercase());
    assert_eq!(listener.advertised_port, 9092);
}

#[test]
fn a_later_address_replaces_its_own_kind_only() {
    let text = "listeners=PLAINTEXT://127.0.0.1:9\nadvertised.listeners=PLAINTEXT://b:9\n";
    let variables = [
        ("CORELOG_KAFKA__LISTEN", "127.0.0.1:8"),
        ("CORELOG_BROKER__ADVERTISED_LISTENERS", "PLAINTEXT://c:9"),
    ];

    let (settings, _) = sources(text, &variables, &[]).finish("explain").unwrap();
    let listener = &settings.listeners().unwrap()[0];
    assert_eq!((listener.bind_address.port(), listener.advertised_host.as_str()), (8, "c"));
}

#[test]
fn corelogs_settings_under_broker_are_reported_as_misplaced() {
    for name in ["join", "security.dir", "log.level", "kafka.listen"] {
        let errors = refused(toml_file(&format!("[broker]\n{name} = \"x\"")));
        let expected = format!("{name} is corelog's setting: move it above [broker]");
        assert!(errors[0].contains(&expected), "{errors:?}");
    }
    let mut kafka_names = include_str!("kafka-4.4.txt").lines();
    assert_eq!(kafka_names.find(|name| is_corelog_only_setting(name)), None);
}

#[test]
fn a_setting_that_starts_as_kafkas_do_counts_in_a_file_without_sections() {
    let properties = sources("node.id=1\nmetrics.listen=127.0.0.1:5", &[], &[]);
    for loader in [toml_file("metrics.listen = \"127.0.0.1:5\""), properties] {
        assert_eq!(loader.values["metrics.listen"].text, "127.0.0.1:5");
    }
}

#[test]
fn a_risk_to_records_refuses_a_new_directory_and_is_a_warning_for_one_with_data() {
    for (line, variable, expected) in [
        ("zookeeper.connect=z:2181", "", "--join HOST1:9292"),
        ("zookeeper.conect=z:2181", "", "did you mean zookeeper.connect?"),
        ("controller.quorum.voter=1@a:1,2@b:1", "", "did you mean controller.quorum.voters?"),
        ("log.retention.ms=6M", "", "6min or 180d"),
        ("log.retention.days=365", "", "log.retention.days has no effect"),
        ("min.insync.replica=2", "", "min.insync.replicas?"),
        ("authoriser.class.name=a", "", "authorizer.class.name?"),
        ("log.cleaner.enable=false", "", "compaction deletes"),
        ("log.message.timestamp.difference.max.ms=5", "", "before.max.ms"),
        ("", "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "start with --kafka-env, or unset"),
        ("", "KAFKA_LOG_RETENTION_HOURS", "start with --kafka-env, or unset"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let load = || {
            let text = format!("log.dirs={}\n{line}\n", dir.path().display());
            let mut loader = sources(&text, &[], &[]);
            loader.record_unread_kafka_env([(variable.into(), "1".into())].into_iter());
            loader
        };

        let errors = refused(load());
        assert!(errors.len() == 1 && errors[0].contains(expected), "{errors:?}");

        fs::write(dir.path().join("node.json"), "{}").unwrap();
        let (_, lines) = load().finish("explain").unwrap();
        let is_warning = |line: &String| line.starts_with("warning: ") && line.contains(expected);
        assert!(lines.iter().any(is_warning), "{lines:?}");
    }
}

#[test]
fn other_settings_of_kafkas_quorum_are_no_misspellings() {
    for name in [
        "controller.quorum.auto.join.enable",
        "controller.quorum.fetch.timeout.ms",
        "controller.quorum.retry.backoff.ms",
        "controller.quorum.voters",
        "zookeeper.connection.timeout.ms",
        "zookeeper.port",
        "zookeeper.set.acl",
    ] {
        assert_eq!(crate::quorum::misspelled_quorum_setting(name), None, "{name}");
    }
}
