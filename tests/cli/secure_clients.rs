//! The command line, the benchmark and the native client at listeners with TLS and logins.

use corelog_native::{Client, Mismatch, Position, Properties, Record, Security};

use super::secure_node::SecureNode;
use super::*;

#[test]
fn found_credentials_go_only_where_the_authority_vouches() {
    let node = SecureNode::start(&[]);
    let mut foreign = SecureNode::start(&[]);
    let open = Broker::start();
    let elsewhere = format!("-b {}", foreign.address);
    let plain = format!("-b {}", open.address);

    node.assert_fails(
        &format!("topic list {elsewhere}"),
        1,
        &["unknown authority", "authority.pem"],
    );
    let trusting = format!("-X ssl.ca.location={}/authority.pem", foreign.security_dir().display());
    node.assert_fails(
        &format!("topic list {elsewhere} {trusting}"),
        1,
        &["needs a login", "were not used"],
    );

    node.run_ok(&format!("topic list {plain}"));
    node.assert_fails(
        &format!("topic list -b SASL_SSL://{}", open.address),
        1,
        &["doesn't use TLS"],
    );
    node.assert_fails("topic list -X security.protocol=PLAINTEXT", 1, &["only TLS", "SASL_SSL"]);

    // The node's own key ends a lock-out.
    node.create_user("ann");
    node.run_ok("user password admin");
    node.run_ok("user list");

    // The user's own file goes before the node's. Without an authority of its own, it is only for
    // its own brokers.
    let own = node.path(".config/corelog/client.properties");
    fs::create_dir_all(own.parent().unwrap()).unwrap();
    fs::copy(node.path("ann.librdkafka"), &own).unwrap();
    node.assert_fails("user list", 1, &["CLUSTER_AUTHORIZATION_FAILED"]);

    let settings = fs::read_to_string(&own).unwrap();
    fs::write(&own, settings.replace("SASL_SSL", "SASL_PLAINTEXT")).unwrap();
    node.run_ok(&format!("topic list {plain}"));
    node.assert_fails(&format!("topic list {plain} -F {}", own.display()), 1, &["has no SASL"]);

    node.assert_fails("topic list -F missing", 2, &["missing can't be read"]);
    assert!(foreign.process.stop());
    assert_eq!(foreign.files_containing("User:ann"), "");
}

/// Each connection outlives two sessions.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn the_benchmark_logs_in_again_with_each_driver() {
    let node = SecureNode::start(&["--set", "sasl.session_max_ms=8000"]);
    let password = node.create_user("ann");
    node.run_ok("acl allow ann --read * --write * --manage *");

    std::thread::scope(|scope| {
        for (driver, address) in
            [("kafka", &node.address), ("native", &node.native), ("client", &node.address)]
        {
            let node = &node;
            let password = &password;
            scope.spawn(move || {
                let (_, _, error) = node.run(&format!(
                    "bench run --driver {driver} -b {address} --topic {driver} --out {driver} --rate 4 --size 40kB \
                     --warmup 0 --duration 10s -X sasl.username=ann -X sasl.password={password}"
                ));

                let text = fs::read_to_string(node.path(driver).join("result.json")).expect(&error);
                assert!(!text.contains(password.as_str()));
                let result: Value = serde_json::from_str(&text).unwrap();
                super::bench::only_late(&result);
                assert_eq!(result["settings"]["target"]["security_protocol"], "SASL_SSL");
                assert_eq!(result["publish_latency_us"]["samples"], 40, "{driver}");
            });
        }
    });
}

#[tokio::test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
async fn the_native_client_logs_in_and_names_what_does_not_fit() {
    let node = SecureNode::start(&["--set", "sasl.session_max_ms=3000"]);
    node.create_user("ann");
    node.run_ok("topic create t");
    // The user's own ACLs would go with the user, and refuse a record before the login ends.
    node.run_ok("acl allow * --read t --write t");

    let connect = async |address: &str, key, value| {
        let mut properties = Properties::read(node.path("ann.java")).unwrap();
        let security = Security::from_properties(properties.set(key, value)).unwrap();
        let builder = Client::builder().bootstrap(address).security(security);
        builder.retry_for(Duration::from_secs(3600)).connect().await
    };

    let (_open, open) = Broker::start_with_native();

    for (address, key, value, expected) in [
        (&node.native, "sasl.password", "wrong", Mismatch::Credentials),
        (&node.native, "security.protocol", "SSL", Mismatch::NeedsLogin),
        (&node.native, "security.protocol", "PLAINTEXT", Mismatch::NeedsTls),
        (&open, "security.protocol", "SASL_SSL", Mismatch::HasNoTls),
        (&open, "security.protocol", "SASL_PLAINTEXT", Mismatch::HasNoLogin),
    ] {
        let refused = tokio::time::timeout(Duration::from_secs(60), connect(address, key, value));
        let error = refused.await.unwrap().err().unwrap();
        assert_eq!(error.mismatch(), Some(expected), "{error}");
    }

    let client = connect(&node.native, "client.id", "any").await.unwrap();
    write_and_read_until_deleted(&node, &client).await;
}

/// For longer than a session lasts.
async fn write_and_read_until_deleted(node: &SecureNode, client: &Client) {
    let producer = client.producer("t").build().await.unwrap();
    let mut consumer = client.consumer("t").start(Position::Earliest).build().await.unwrap();

    let began = Instant::now();
    let value = vec![7; 100_000];
    let mut pace = tokio::time::interval(Duration::from_millis(200));
    while began.elapsed() < Duration::from_secs(4) {
        pace.tick().await;
        let written = producer.send(Record::new(value.clone())).await.unwrap().await.unwrap();
        let read = consumer.next().await.unwrap();
        assert_eq!((read.offset, read.value.as_deref()), (written.offset, Some(&value[..])));
    }

    // Once the user is gone, a record fails for that reason, and not at the end of its delivery
    // timeout.
    node.run_ok("user delete ann");
    let error = loop {
        pace.tick().await;
        if let Err(error) = producer.send(Record::new("late")).await.unwrap().await {
            break error;
        }
    };
    assert_eq!(error.mismatch(), Some(Mismatch::Credentials), "{error}");
}

#[test]
fn a_plain_broker_at_a_secure_nodes_address_gets_nothing() {
    let mut node = SecureNode::start(&[]);
    assert!(node.process.stop());
    let _other = serve(&node.path("other"), &node.address, &[]);
    node.assert_fails("user create ann", 1, &["doesn't use TLS"]);
}
