//! A connection moves to the core with the fewest others before its first produce or fetch.

use std::time::Duration;

use corelog_admin::KAFKA_APIS;
use corelog_base::{Principal, TopicId};
use corelog_cluster::QuotaKind;
use corelog_front::kafka::{self, KafkaListenerConfig};
use corelog_front::{
    AccessControl, CertificateAuth, ClientListener, ListenerBudget, ListenerOptions, ListenerTls,
    build_listener_mesh,
};
use corelog_rt::timeout;
use corelog_tls::testing::TestAuthority;
use corelog_tls::{Acceptor, ClientAuth, Connector, TlsClientOptions, TlsServerOptions};
use corelog_wire::kafka::*;

use super::login::{handshake, is_served, login};
use super::rights_cases::{of, one};
use crate::fixtures::logins::{SECOND, plain, set_password};
use crate::fixtures::node::{Client, TestNode, batch, check_on_cores, produce_request};
use crate::fixtures::quotas::set_quota;

const NONE: ErrorCode = ErrorCode::NONE;

/// Runs `test` against a node with the topic `t`.
fn check<Fut: Future<Output = ()>>(
    cores: u16,
    flags: &[&str],
    test: impl FnOnce(TestNode) -> Fut + 'static,
) {
    check_on_cores(cores, flags, |node, _| async move {
        node.create_topic("t", &[]).await;
        test(node).await;
    });
}

/// Returns the flags of a node with SASL/PLAIN on which `alice` may do everything, and `more`.
fn with_sasl<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let flags = "--protocol SASL_PLAINTEXT -s sasl.mechanisms=PLAIN -s acl.super_users=User:alice";
    flags.split(' ').chain(more.iter().copied()).collect()
}

/// Returns the number of connections that have moved to each core.
fn adopted(node: &TestNode) -> Vec<u64> {
    node.per_core(|listener| listener.counters().connections_adopted)
}

/// Sends a Fetch without partitions, which needs no topic and no ACL.
async fn fetch_nothing(client: &mut Client) {
    client.call(11, &FetchRequest::default()).await;
}

/// Returns a connection that fetches on core 0, so that the next one from that core moves.
async fn occupy_core_0(node: &TestNode) -> Client {
    let mut client = node.client(0).await;
    fetch_nothing(&mut client).await;
    client
}

/// Connects to core 0, and logs in. Returns the client and the lifetime of its session.
async fn log_in_on_core_0(node: &TestNode, user: &str) -> (Client, i64) {
    let mut client = node.client(0).await;
    let lifetime_ms = login(&mut client, &plain(user, "secret")).await.unwrap();
    (client, lifetime_ms)
}

/// Sends `first`, and then one produce per value to partition 0, all in one write.
async fn pipeline(client: &mut Client, mut first: Vec<u8>, values: &[String]) {
    for value in values {
        let request = produce_request("t", TopicId::ZERO, 0, &batch(&[value]));
        first.extend(client.encode(9, &request));
    }
    client.send_raw(vec![first.into()]).await;
}

/// Sends a request that takes a commit, and 40 produces behind it. Asserts that all are answered in
/// order, and that the records are intact.
async fn check_pipelined_requests(client: &mut Client) {
    let create = of! { CreateTopicsRequest timeout_ms: 5000,
        topics: one! { CreatableTopic name: "t", num_partitions: 1, replication_factor: 1 }
    };
    let first = client.encode(7, &create);
    // Together they exceed the read buffer, so some bytes are still in the socket at the move.
    let values = Vec::from_iter((0..40).map(|index| format!("{index:>3000}")));
    pipeline(client, first, &values).await;

    let created = client.read_frame().await.unwrap();
    let (_, body) = ResponseHeader::decode(ApiKey::CreateTopics, 7, &created).unwrap();
    let response = CreateTopicsResponse::decode(7, body).unwrap();
    assert_eq!(response.topics.first().unwrap().error_code, NONE);
    for offset in 0..40 {
        assert_eq!(client.read_produce_result().await, Some((NONE, offset)));
    }
    assert_eq!(client.fetch_all("t", 0).await, Vec::from_iter((0..).zip(values)));
}

#[test]
fn simultaneous_producers_get_a_core_each() {
    check(16, &[], |node| async move {
        let address = node.kafka_listener(0).local_addr();
        let mut clients = Vec::new();
        for _ in 0..16 {
            clients.push(Client::connect(node.runtime().clone(), address).await);
        }
        node.runtime().sleep(SECOND).await;
        let requests_before = node.per_core(|listener| listener.counters().requests);

        let request = produce_request("t", TopicId::ZERO, 0, &batch(&["a"]));
        for client in &clients {
            client.flood(9, &request, 10);
        }
        for client in &mut clients {
            for _ in 0..10 {
                assert_eq!(client.read_produce_result().await.unwrap().0, NONE);
            }
        }

        let counters = node.per_core(|listener| listener.counters());
        for (counters, before) in counters.iter().zip(requests_before) {
            assert_eq!((counters.connections_open, counters.requests - before), (1, 10));
        }
        assert!(adopted(&node).iter().sum::<u64>() < 16);
    });
}

/// Batches of 100 kB are longer than the bytes from which the partition is read.
#[test]
fn a_connection_prefers_the_core_of_its_first_partition() {
    const PARTITIONS: i32 = 4;
    /// Each request for another core would take two messages.
    const REQUESTS: u64 = 30;

    check(4, &[], |node| async move {
        let topic = node.create_topic_with_partitions("wide", PARTITIONS, &[]).await;
        let messages = || node.brokers().iter().map(|core| core.stats().mesh_messages).sum::<u64>();

        for (partition, (version, bytes)) in
            (0..).zip([(3, 10), (9, 100_000), (12, 10), (13, 100_000)])
        {
            let mut producer = node.client(0).await;
            let records = batch(&[&"x".repeat(bytes)]);
            let before = messages();
            for _ in 0..REQUESTS {
                producer.call(version, &produce_request("wide", topic, partition, &records)).await;
            }
            assert!(messages() - before < REQUESTS, "Produce {version}");
            producer.close();
            node.runtime().sleep(SECOND).await;

            let mut consumer = node.client(0).await;
            let before = messages();
            for _ in 0..REQUESTS {
                assert!(!consumer.fetch_all("wide", partition).await.is_empty());
            }
            assert!(messages() - before < REQUESTS, "Fetch of partition {partition}");
            consumer.close();
            node.runtime().sleep(SECOND).await;
        }
    });
}

#[test]
fn only_open_connections_that_produce_or_fetch_count() {
    check(4, &[], |node| async move {
        let mut idle = node.client(0).await;
        assert!(is_served(&mut idle).await);
        let first = occupy_core_0(&node).await;
        assert_eq!(adopted(&node), [0, 0, 0, 0]);

        let mut second = occupy_core_0(&node).await;
        assert_eq!(adopted(&node), [0, 1, 0, 0]);

        // Core 0 is free again, and the second connection doesn't move twice.
        first.close();
        node.runtime().sleep(SECOND).await;
        assert_eq!(second.produce("t", 0, &batch(&["a"])).await, (NONE, 0));
        fetch_nothing(&mut idle).await;
        assert_eq!(adopted(&node), [0, 1, 0, 0]);
    });
}

#[test]
fn each_api_with_records_moves_a_connection() {
    check(8, &[], |node| async move {
        let mut clients = vec![occupy_core_0(&node).await];
        for _ in 0..5 {
            clients.push(node.client(0).await);
        }

        clients[1].produce("t", 0, &batch(&["a"])).await;
        fetch_nothing(&mut clients[2]).await;
        clients[3].call(1, &ShareFetchRequest::default()).await;
        clients[4].call(1, &ShareAcknowledgeRequest::default()).await;
        clients[5].call(0, &MirrorAppendRequest::default()).await;
        assert_eq!(adopted(&node), [0, 1, 1, 1, 1, 1, 0, 0]);
    });
}

#[test]
fn requests_before_and_behind_the_first_produce_keep_their_order() {
    check_on_cores(4, &[], |node, _| async move {
        let _first = occupy_core_0(&node).await;
        check_pipelined_requests(&mut node.client(0).await).await;
        assert_eq!(adopted(&node), [0, 1, 0, 0]);
    });
}

/// Opens a listener with TLS on each of two cores, whose clients need a certificate and an ACL. A
/// simulated node has none of its own, because it can't watch the files of certificates.
async fn open_tls_listeners(node: &TestNode, authority: &TestAuthority) -> Vec<ClientListener> {
    let server = TlsServerOptions {
        client_auth: ClientAuth::Required,
        trust: Some(authority.trust()),
        ..TlsServerOptions::new(authority.issue("broker", &["broker.test"]).identity())
    };
    let auth = CertificateAuth {
        rules: "RULE:CN=(.*)/$1/".parse().unwrap(),
        is_required: true,
        accepts_node_keys: false,
    };
    let options = ListenerOptions {
        tls: Some(ListenerTls::new("SSL", Acceptor::new(&server).unwrap(), Some(auth))),
        access: AccessControl::enforcing([Principal::user("alice")]),
        ..ListenerOptions::default()
    };

    let mut listeners = Vec::new();
    for (core, mesh) in build_listener_mesh(2, 1).into_iter().enumerate() {
        let broker = node.broker(core);
        // A port per core lets the test choose the core that accepts.
        let port = 9093 + core as u16;
        let config = KafkaListenerConfig {
            name: "SSL".into(),
            bind_address: (node.kafka_listener(0).local_addr().ip(), port).into(),
            advertised_host: "broker.test".into(),
            advertised_port: port,
        };
        let budget = ListenerBudget::new(&options).with_mesh(broker.runtime(), mesh);
        let opening = kafka::open(broker, &KAFKA_APIS, None, config, options.clone(), budget);
        listeners.push(opening.await.unwrap());
    }
    listeners
}

#[test]
fn a_connection_with_tls_moves_with_its_keys_and_its_principal() {
    check_on_cores(2, &[], |node, _| async move {
        let authority = TestAuthority::new("root");
        let listeners = open_tls_listeners(&node, &authority).await;
        let options = TlsClientOptions {
            trust: Some(authority.trust()),
            identity: Some(authority.issue("alice", &[]).identity()),
            ..TlsClientOptions::default()
        };
        let connect = async || {
            let mut client =
                Client::connect(node.runtime().clone(), listeners[0].local_addr()).await;
            client.start_tls(&Connector::new(&options).unwrap()).await;
            client
        };

        let mut first = connect().await;
        fetch_nothing(&mut first).await;
        check_pipelined_requests(&mut connect().await).await;
        assert_eq!(listeners[1].counters().connections_adopted, 1);
    });
}

#[test]
fn a_login_moves_with_its_expiry_and_is_audited_once() {
    let flags = with_sasl(&["-s", "broker.connections.max.reauth.ms=10000"]);
    check_on_cores(4, &flags, |node, audit| async move {
        set_password(&node, "alice", Some("secret")).await;
        let mut clients = Vec::new();
        for _ in 0..3 {
            let (client, lifetime_ms) = log_in_on_core_0(&node, "alice").await;
            assert_eq!(lifetime_ms, 10_000);
            clients.push(client);
        }
        node.runtime().sleep(6 * SECOND).await;
        audit.take_lines();

        fetch_nothing(&mut clients[0]).await;
        check_pipelined_requests(&mut clients[1]).await;
        fetch_nothing(&mut clients[2]).await;
        assert_eq!(adopted(&node), [0, 1, 1, 0]);
        assert!(audit.take_lines().iter().all(|line| line["event"] != "login"));

        // Only the connection that logs in again outlives its first session.
        login(&mut clients[2], &plain("alice", "secret")).await.unwrap();
        assert!(audit.take_lines().iter().any(|line| line["event"] == "login"));
        node.runtime().sleep(5 * SECOND).await;
        assert!(!is_served(&mut clients[1]).await);
        assert!(is_served(&mut clients[2]).await);
    });
}

#[test]
fn a_moved_login_is_revoked_and_an_unfinished_one_does_not_move() {
    let flags = with_sasl(&["-s", "broker.connections.max.reauth.ms=60000"]);
    check_on_cores(4, &flags, |node, _| async move {
        set_password(&node, "alice", Some("secret")).await;
        let mut clients = Vec::new();
        for _ in 0..3 {
            clients.push(log_in_on_core_0(&node, "alice").await.0);
        }
        fetch_nothing(&mut clients[0]).await;
        fetch_nothing(&mut clients[1]).await;

        assert_eq!(handshake(&mut clients[2], 1, "PLAIN").await.0, NONE);
        clients[2].send(11, &FetchRequest::default()).await;
        assert_eq!(clients[2].read_frame().await, None);
        assert_eq!(adopted(&node), [0, 1, 0, 0]);

        set_password(&node, "alice", None).await;
        let closed = timeout(node.runtime(), 3 * SECOND, clients[1].read_frame()).await;
        assert!(matches!(closed, Ok(None)));
    });
}

#[test]
fn a_moved_connection_counts_once_for_its_address_and_its_principal() {
    for limit in ["broker.max.connections.per.ip=2", "broker.corelog.max.connections.per.user=2"] {
        check_on_cores(4, &with_sasl(&["-s", limit]), |node, _| async move {
            set_password(&node, "bob", Some("secret")).await;

            let is_admitted = async || {
                let address = node.kafka_listener(0).local_addr();
                let mut client = Client::connect(node.runtime().clone(), address).await;
                let auth_bytes = b"\0bob\0secret";
                let requests = [
                    client.encode(1, &SaslHandshakeRequest { mechanism: "PLAIN" }),
                    client.encode(2, &SaslAuthenticateRequest { auth_bytes }),
                    client.encode(12, &MetadataRequest::default()),
                ];
                client.send_raw(vec![requests.concat().into()]).await;

                let mut responses = 0;
                while responses < 3 && client.read_frame().await.is_some() {
                    responses += 1;
                }
                responses == 3
            };

            let mut clients = Vec::new();
            while clients.len() < 2 {
                // The connections that missed core 0 must be gone, or they would reach the limit.
                let mut client = node.client(0).await;
                node.runtime().sleep(SECOND).await;
                if node.kafka_listener(0).counters().connections_open > clients.len() as u64 {
                    login(&mut client, &plain("bob", "secret")).await.unwrap();
                    fetch_nothing(&mut client).await;
                    clients.push(client);
                }
            }
            assert_eq!(adopted(&node), [0, 1, 0, 0]);
            assert!(!is_admitted().await);

            clients[1].close();
            node.runtime().sleep(SECOND).await;
            assert!(is_admitted().await);
        });
    }
}

#[test]
fn a_throttled_connection_stays_throttled_on_its_new_core() {
    check(4, &[], |node| async move {
        let _first = occupy_core_0(&node).await;
        set_quota(&node, None, QuotaKind::Mutation, Some(1.0)).await;
        let mut client = node.client(0).await;
        // The burst is 10 partitions, so 5 more cost 5 s. This version waits instead of failing.
        let create = of! { CreateTopicsRequest timeout_ms: 5000,
            topics: one! { CreatableTopic name: "u", num_partitions: 15, replication_factor: 1 }
        };
        client.call(5, &create).await;

        let start = node.runtime().now();
        assert_eq!(client.produce("t", 0, &batch(&["a"])).await, (NONE, 0));
        assert!(node.runtime().now().since(start) > 4 * SECOND);
        // Core 2 owns the partition.
        assert_eq!(adopted(&node), [0, 0, 1, 0]);
    });
}

#[test]
fn a_fetch_session_of_another_core_is_not_found_and_a_new_one_works() {
    check(4, &[], |node| async move {
        let fetch = async |client: &mut Client, session_id, session_epoch| {
            let request = of! { FetchRequest session_id: session_id, session_epoch: session_epoch,
                topics: one! { FetchTopic topic: "t", partitions: one! { FetchPartition partition: 0 } }
            };
            let body = client.call(11, &request).await;
            let response = FetchResponse::decode(11, &body).unwrap();
            (response.error_code, response.session_id)
        };
        let mut first = node.client(0).await;
        let (_, old_id) = fetch(&mut first, 0, 0).await;

        let mut second = node.client(0).await;
        let (code, _) = fetch(&mut second, old_id, 1).await;
        assert_eq!(code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        let (_, new_id) = fetch(&mut second, 0, 0).await;
        assert_ne!(new_id, 0);
        assert_eq!(fetch(&mut second, new_id, 1).await, (NONE, new_id));
    });
}

#[test]
fn a_connection_stays_if_it_cannot_move() {
    let flags =
        ["-s", "kafka.connections_max=16", "-s", "broker.group.initial.rebalance.delay.ms=3000"];
    for obstacle in ["full", "draining", "descriptors", "long request"] {
        check(2, &flags, move |node| async move {
            let mut others = vec![occupy_core_0(&node).await];
            let mut client = node.client(0).await;
            node.runtime().sleep(SECOND).await;

            let mut first = Vec::new();
            match obstacle {
                "full" => {
                    for _ in 0..16 {
                        others.push(node.client(1).await);
                    }
                }
                "draining" => node.kafka_listener(1).drain().await,
                "descriptors" => node.host.exhaust_descriptors(true),
                _ => {
                    // A new group waits 3 s for more members.
                    let join = of! { JoinGroupRequest group_id: "g", protocol_type: "consumer",
                        session_timeout_ms: 10_000, rebalance_timeout_ms: 10_000,
                        protocols: one! { JoinGroupRequestProtocol name: "range" }
                    };
                    client.call(3, &of! { FindCoordinatorRequest key: "g" }).await;
                    first = client.encode(3, &join);
                }
            }

            let has_first = !first.is_empty();
            pipeline(&mut client, first, &["a".into(), "b".into()]).await;
            if has_first {
                client.read_frame().await.unwrap();
            }
            for offset in 0..2 {
                assert_eq!(client.read_produce_result().await, Some((NONE, offset)));
            }

            assert_eq!(adopted(&node), [0, 0], "{obstacle}");
            let open = node.kafka_listener(1).counters().connections_open;
            assert_eq!(open, others.len() as u64 - 1, "{obstacle}");
        });
    }
}

#[test]
fn no_produce_runs_behind_a_request_that_closes_the_connection() {
    check(4, &[], |node| async move {
        let mut first = occupy_core_0(&node).await;
        let unknown_api = b"\0\0\0\x0a\x7f\0\0\0\0\0\0\x01\xff\xff".to_vec();
        let mut client = node.client(0).await;
        pipeline(&mut client, unknown_api, &["a".into()]).await;

        assert_eq!(client.read_frame().await, None);
        node.runtime().sleep(SECOND).await;
        assert_eq!(first.fetch_all("t", 0).await, []);
    });
}

#[test]
fn a_stop_during_moves_answers_every_produce_that_it_stores() {
    let mut answered_counts = Vec::new();
    for delay_us in [0, 75, 150, 300, 3000] {
        let (report, reported) = std::sync::mpsc::channel();
        check(8, &[], move |node| async move {
            let mut clients = Vec::new();
            for _ in 0..8 {
                clients.push(node.client(0).await);
            }
            let request = produce_request("t", TopicId::ZERO, 0, &batch(&["a"]));
            for client in &clients {
                client.flood(9, &request, 1);
            }
            node.runtime().sleep(Duration::from_micros(delay_us)).await;
            assert!(node.stop().await < SECOND);

            let mut answered = 0;
            for client in &mut clients {
                if let Some((code, _)) = client.read_produce_result().await {
                    assert_eq!(code, NONE);
                    answered += 1;
                }
            }
            node.restart_after_power_loss().await;
            assert_eq!(node.client(0).await.fetch_all("t", 0).await.len(), answered);
            report.send(answered).unwrap();
        });
        answered_counts.push(reported.recv().unwrap());
    }
    // The stops have come both before and after the requests.
    assert!(answered_counts[0] < 8 && answered_counts.contains(&8), "{answered_counts:?}");
}
