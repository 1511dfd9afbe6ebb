use super::*;

/// Sets a key, and asserts that this changes the settings.
fn flip(name: &str, value: &str) -> NodeSettings {
    let mut settings = NodeSettings::default();
    let before = format!("{settings:?}");
    settings.set(name, value).unwrap();
    assert_ne!(before, format!("{settings:?}"), "{name} is read by nobody");
    settings
}

fn token() -> String {
    use corelog_tls::{ExposeSecret, authority::CertificateAuthority, now};
    let token = CertificateAuthority::generate(now()).unwrap().issue_token(now(), None);
    token.encode().expose_secret().to_owned()
}

/// Sample values for the settings of SASL, ACLs and the audit log.
const ACCESS_VALUES: [(&str, &str); 15] = [
    ("sasl.admin_password_file", "/x"),
    ("sasl.mechanisms", "plain, SCRAM-SHA-512"),
    ("sasl.session_max_ms", "1h"),
    ("sasl.failure_delay_ms", "5"),
    ("sasl.oauth.jwks_url", "https://a.test/keys"),
    ("sasl.oauth.jwks_refresh_ms", "5min"),
    ("sasl.oauth.jwks_ca_file", "/x"),
    ("sasl.oauth.issuer", "x"),
    ("sasl.oauth.audience", "x"),
    ("sasl.oauth.principal_claim", "email"),
    ("sasl.oauth.clock_skew_seconds", "5"),
    ("acl.enforce", "true"),
    ("acl.super_users", "User:a"),
    ("audit.file", "/x"),
    ("audit.file_bytes", "128MiB"),
];

/// Sample values for the settings of tiered storage.
const TIER_VALUES: [(&str, &str); 8] = [
    ("tier.credentials", "file:/x"),
    ("tier.ca_file", "/x"),
    ("tier.encryption", "AES256"),
    ("tier.kms_key_id", "alias/a"),
    ("tier.read_only", "true"),
    ("tier.memory_bytes", "64MiB"),
    ("tier.object_bytes_max", "1MiB"),
    ("tier.upload_delay_ms_max", "10min"),
];

fn tls_values() -> Vec<(&'static str, &'static str)> {
    let values = SETTING_KEYS.iter().map(|key| key.name).filter_map(|name| {
        let value = match name {
            "protocol" | "kafka.protocol" | "native.protocol" | "http.protocol" => "SSL",
            "ssl.keystore.type" | "ssl.truststore.type" => "PEM",
            "ssl.client.auth" => "required",
            "ssl.principal.mapping.rules" => "RULE:a/b/",
            "ssl.enabled.protocols" => "TLSv1.3",
            _ if name.starts_with("ssl.") => "x",
            _ => return None,
        };
        Some((name, value))
    });
    values.collect()
}

#[test]
fn every_key_flips_something() {
    let token = token();
    let values = [
        ("data", "/x"),
        ("node_id", "7"),
        ("cores", "3"),
        ("runtime", "glommio"),
        ("spin", "true"),
        ("latency", "low"),
        ("insecure", "true"),
        ("join", "a:1,b:2"),
        ("peers.listen", "127.0.0.1:4"),
        ("peers.advertise", "h:1"),
        ("rack", "r1"),
        ("cluster.secret", "x"),
        ("security.dir", "/x"),
        ("security.token", &token),
        ("security.token_file", "/x"),
        ("security.names", "a, 10.0.0.1"),
        ("security.certificate_seconds", "30d"),
        ("kafka.listen", "127.0.0.1:1"),
        ("kafka.advertise", "h:1"),
        ("native.listen", "127.0.0.1:3"),
        ("native.advertise", "h"),
        ("kafka.connections_max", "5"),
        ("kafka.memory_bytes", "512MiB"),
        ("kafka.request_wait_seconds", "7"),
        ("kafka.response_wait_seconds", "7"),
        ("http.wait_seconds", "7"),
        ("http.listen", "127.0.0.1:2"),
        ("metrics.listen", "127.0.0.1:5"),
        ("registry.listen", "127.0.0.1:6"),
        ("machine", "a"),
        ("log.journal_file_bytes", "1MiB"),
        ("log.journal_files_max", "9"),
        ("log.unsettled_bytes", "16MiB"),
        ("log.tail_cache_bytes", "0"),
        ("log.block_cache_bytes", "1MiB"),
        ("log.compaction_bytes", "1MiB"),
        ("log.scrub_bytes_per_second", "0"),
        ("log.bulk_bytes_per_second", "0"),
        ("log.disk_reserve_bytes", "1GiB"),
        ("log.level", "debug"),
        ("log.format", "json"),
    ];
    let values = [&values[..], &tls_values(), &ACCESS_VALUES, &TIER_VALUES].concat();
    assert_eq!(values.len(), SETTING_KEYS.len(), "one value for each key");

    for (name, value) in values {
        flip(name, value);
    }
    flip("broker.num.partitions", "3");
}

#[test]
fn unknown_keys_are_refused_with_a_suggestion() {
    let mut settings = NodeSettings::default();
    let refused = settings.set("kafka.lisen", "x").unwrap_err();
    assert_eq!(refused, "there is no setting kafka.lisen: did you mean kafka.listen?");

    let refused = settings.set("kafka.listen", "5").unwrap_err();
    assert!(refused.contains("such as broker1.example.org:9092"), "{refused}");

    let refused = settings.set("nope", "x").unwrap_err();
    assert_eq!(refused, "there is no setting nope");

    let refused = settings.set("broker.num.partitons", "1").unwrap_err();
    assert!(refused.contains("num.partitions"), "{refused}");

    let refused = settings.set("data", " ").unwrap_err();
    assert!(refused.contains("data has no value"), "{refused}");
}

#[test]
fn every_help_ends_in_the_default() {
    for key in SETTING_KEYS {
        assert!(!key.default().is_empty(), "{}", key.name);
    }
}

#[test]
fn values_as_people_type_them() {
    let same = |name: &str, typed: &str, plain: &str| {
        let set = |value: &str| {
            let mut settings = NodeSettings::default();
            settings.set(name, value).unwrap();
            format!("{settings:?}")
        };
        assert_eq!(set(typed), set(plain), "{name} {typed}");
    };

    same("kafka.memory_bytes", "1 gib", "1073741824");
    same("kafka.request_wait_seconds", "2m", "120");
    same("kafka.listen", "PLAINTEXT://LOCALHOST:9092", "PLAINTEXT://localhost:9092");
    same("http.listen", "HTTP://Localhost:9644", "127.0.0.1:9644");
    same("runtime", "Glommio", "glommio");
    same("insecure", "TRUE", "true");
    same("native.listen", "OFF", "off");

    let home = std::env::var("HOME").unwrap();
    same("data", "~/lager", &format!("{home}/lager"));

    let mut settings = NodeSettings::default();
    assert!(settings.set("data", "~anna/lager").is_err());
    for refused in [("http.wait_seconds", "2d"), ("log.tail_cache_bytes", "1G")] {
        assert!(settings.set(refused.0, refused.1).is_err(), "{refused:?}");
    }
}

#[test]
fn cores_are_a_count_or_a_list() {
    assert_eq!(parse_core_choice("2"), Ok(CoreChoice::Count(2)));
    assert_eq!(parse_core_choice("0,2-3"), Ok(CoreChoice::Cpus(vec![0, 2, 3])));
    assert_eq!(parse_core_choice("1,"), Ok(CoreChoice::Cpus(vec![1])));

    for invalid in ["0", "", "a", "3-1", "1,1", "257"] {
        assert!(parse_core_choice(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn others_are_served_only_on_purpose() {
    let check = |pairs: &[(&str, &str)]| {
        let mut settings = NodeSettings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        settings.check()
    };

    assert!(check(&[]).is_ok());
    let refused = check(&[("kafka.listen", "0.0.0.0:9092"), ("insecure", "true")]);
    assert!(refused.unwrap_err().contains("--advertise-kafka"));
    let refused = check(&[("kafka.listen", "10.0.0.1:9092")]);
    assert!(refused.unwrap_err().contains("--insecure"));
    let wildcard =
        [("kafka.listen", "0.0.0.0:9092"), ("kafka.advertise", "me:9092"), ("insecure", "true")];
    assert!(check(&wildcard).is_ok());

    assert!(check(&[("http.listen", "0.0.0.0:1")]).is_err());

    let refused = check(&[("native.listen", "10.0.0.1:9192")]);
    assert!(refused.unwrap_err().contains("--insecure"));
    let refused = check(&[("native.listen", "0.0.0.0:9192"), ("insecure", "true")]);
    assert!(refused.unwrap_err().contains("--advertise-native"));
    let wildcard =
        [("native.listen", "0.0.0.0:9192"), ("native.advertise", "me"), ("insecure", "true")];
    assert!(check(&wildcard).is_ok());
}

#[test]
fn a_name_that_does_not_resolve_is_reported_before_the_risk() {
    let mut settings = NodeSettings::default();
    settings.set("join", "a:9292,typo:9292").unwrap();

    let refused = settings.check_with(|host| match host {
        "typo" => Err("no such name".into()),
        _ => Ok(()),
    });
    let refused = refused.unwrap_err();
    let expected = "--join names typo:9292 (no such name): correct the name";
    assert!(refused.starts_with(expected), "{refused}");
    assert_eq!(refused.lines().count(), 1, "{refused}");

    // When machines boot together, their names may resolve late.
    settings.set("insecure", "true").unwrap();
    assert_eq!(settings.check_with(|_| Err("not yet".into())), Ok(()));
}

#[test]
fn other_machines_are_joined_only_on_purpose() {
    let check = |join: &str, insecure: &str| {
        let mut settings = NodeSettings::default();
        settings.set("join", join).unwrap();
        settings.set("insecure", insecure).unwrap();
        settings.check()
    };

    let refused = check("a:9292,localhost:9292", "false").unwrap_err();
    assert!(refused.contains("--join a:9292,localhost:9292"), "{refused}");
    assert!(refused.contains("--insecure"), "{refused}");

    assert_eq!(check("a:9292,localhost:9292", "true"), Ok(()));
    assert_eq!(check("127.0.0.1:9292,localhost:9392,[::1]:1", "false"), Ok(()));
}

/// If clients of other machines can connect, a typing error must not create a topic.
#[test]
fn topics_are_auto_created_on_one_machine_only() {
    let check = |pairs: &[(&str, &str)], expected: bool| {
        let mut settings = NodeSettings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        assert_eq!(
            crate::broker_configs::auto_creates_topics_by_default(&settings),
            expected,
            "{pairs:?}"
        );
    };

    check(&[], true);
    check(&[("join", "localhost:9292,127.0.0.1:9392")], true);
    check(&[("join", "a:9292,b:9292")], false);
    check(&[("join", "a:9292,b:9292"), ("kafka.listen", "127.0.0.1:1")], true);
}

#[test]
fn a_single_broker_warns_of_settings_that_need_more_brokers() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = NodeSettings::default();
    settings.set("data", dir.path().to_str().unwrap()).unwrap();
    settings.set("broker.min.insync.replicas", "2").unwrap();
    assert_eq!(settings.warnings().len(), 1);

    let mut member = corelog_data_dir::member::LocalMember::for_test();
    member.name = Some("a:9292".into());
    member.save_blocking(dir.path());
    assert_eq!(settings.warnings(), Vec::<String>::new(), "it went back to its cluster");
    assert!(!crate::broker_configs::auto_creates_topics_by_default(&settings));
}

#[test]
fn a_secret_is_never_repeated() {
    let mut settings = NodeSettings::default();
    settings.set("cluster.secret", "hidden").unwrap();
    assert!(!format!("{settings:?}").contains("hidden"));
    assert!(settings.set("cluster.secret", "").is_err());
}

#[test]
fn the_native_port_follows_the_kafka_port_by_default() {
    let listen = |pairs: &[(&str, &str)]| {
        let mut settings = NodeSettings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        settings.native_listen().map(|address| address.map(|address| address.to_string()))
    };

    assert_eq!(listen(&[]), Ok(Some("127.0.0.1:9192".into())));

    // The default is never reachable from other hosts.
    let moved = listen(&[("kafka.listen", "0.0.0.0:5000")]);
    assert_eq!(moved, Ok(Some("127.0.0.1:5100".into())));

    assert_eq!(listen(&[("native.listen", "off")]), Ok(None));
    let named = listen(&[("native.listen", "127.0.0.1:7000")]);
    assert_eq!(named, Ok(Some("127.0.0.1:7000".into())));
    assert!(listen(&[("kafka.listen", "127.0.0.1:65500")]).is_err());
    assert!(listen(&[("native.listen", "127.0.0.1:0")]).is_err());

    let mut settings = NodeSettings::default();
    assert!(settings.set("native.advertise", "me:9192").is_err());
}

#[test]
fn all_errors_are_reported_together() {
    let mut settings = NodeSettings::default();
    settings.set("kafka.listen", "0.0.0.0:9092").unwrap();
    let refused = settings.check().unwrap_err();
    assert_eq!(refused.lines().count(), 2, "{refused}");
    assert!(refused.contains("--advertise-kafka") && refused.contains("--insecure"));
}

#[test]
fn an_advertised_address_must_be_connectable() {
    let mut settings = NodeSettings::default();
    for invalid in [":1", "*:1", "host:0"] {
        assert!(settings.set("kafka.advertise", invalid).is_err(), "{invalid}");
    }

    settings.set("kafka.advertise", "0.0.0.0:1").unwrap();
    let warnings = settings.warnings();
    assert!(warnings[0].contains("its own machine"), "{warnings:?}");
}

#[test]
fn a_replication_factor_of_two_gets_a_warning() {
    for topics in ["default", "offsets.topic", "transaction.state.log"] {
        for (factor, expected_count) in [("1", 0), ("2", 1), ("3", 0)] {
            let settings = flip(&format!("broker.{topics}.replication.factor"), factor);
            let warnings = settings.warnings();
            let matching = warnings.iter().filter(|warning| warning.contains("needs both"));
            assert_eq!(matching.count(), expected_count, "{warnings:?}");
        }
    }
}

#[test]
fn an_override_for_a_host_without_an_address_is_skipped() {
    // The label is too long for DNS, so no name server is asked.
    let name = "max.connections.per.ip.overrides";
    let host = "x".repeat(64);
    let settings = flip(&format!("broker.{name}"), &format!("{host}:1,10.0.0.7:2"));

    assert_eq!(settings.broker[name], "10.0.0.7:2");
    assert!(settings.warnings().iter().any(|warning| warning.contains(&host)));
}
