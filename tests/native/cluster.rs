//! The native client against three nodes that die, hang, restart and give partitions away.

use std::time::Duration;

use corelog_faults::ClusterSecurity;
use corelog_native::{Client, Kind, NewTopic, PartitionIndex, Record, Security};

use crate::ledger::CheckedTraffic;
use crate::nodes::{NativeCluster, create_test_topic, leaders, node_id, until, with_timeout};
use crate::{BINARY, TOPIC};

async fn connect(nodes: &NativeCluster, at: usize) -> Client {
    let builder = Client::builder().bootstrap(nodes.native_address(at));
    builder.connect().await.unwrap()
}

/// The node that leads partition 0.
async fn first_leader(client: &Client) -> usize {
    let mut all = Vec::new();
    until("leaders", async || {
        all = leaders(client).await;
        !all.is_empty()
    })
    .await;
    (0..3).find(|at| node_id(*at) == all[0]).unwrap()
}

/// The client knows one node, which dies first. Each later victim leads something, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_record_comes_once_and_in_order_while_leaders_die() {
    let mut nodes = NativeCluster::start();
    let client = connect(&nodes, 0).await;
    create_test_topic(&client, 6, 3).await;
    let traffic = CheckedTraffic::start(&client, 6).await;

    let mut victim = 0;
    for round in 0..4 {
        traffic.until_progress("records on three nodes").await;
        nodes.until_may_stop(victim);
        match round {
            3 => assert!(nodes.process(victim).stop()),
            _ => nodes.kill(victim),
        }
        traffic.until_progress("records on two nodes").await;

        // What needs the controller goes on, too.
        let other = format!("other-{round}");
        let topic = NewTopic::new().partitions(1).replicas(2);
        let created = client.create_topic(&other, topic).await;
        // Code 36 is `TOPIC_ALREADY_EXISTS`.
        assert!(created.is_ok() || created.unwrap_err().code() == Some(36));
        drop(client.producer(TOPIC).build().await.unwrap());
        client.delete_topic(&other).await.unwrap();

        nodes.restart(victim);
        victim = first_leader(&client).await;
    }

    traffic.check(&client).await;
}

/// Its sockets stay open, so only the other nodes can say what has happened. No timeout of the
/// client is near.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_hangs_is_left_behind_by_pushes_alone() {
    let mut nodes = NativeCluster::start();
    create_test_topic(&connect(&nodes, 0).await, 6, 3).await;

    let hour = Duration::from_secs(3600);
    let builder = Client::builder().bootstrap(nodes.native_address(0));
    let builder = builder.keep_alive(hour).connect_timeout(hour);
    let client = builder.request_timeout(hour).connect().await.unwrap();

    let traffic = CheckedTraffic::start(&client, 6).await;
    traffic.until_progress("records on three nodes").await;

    nodes.until_may_stop(0);
    nodes.process(0).signal("STOP");
    let asked = with_timeout("an answer of another node", client.topic(TOPIC)).await;
    assert_eq!(asked.unwrap().partitions.len(), 6);
    traffic.until_progress("records on two nodes").await;

    let second = Client::builder().connect_timeout(hour);
    let second = second.bootstrap(nodes.native_address(0)).bootstrap(nodes.native_address(1));
    with_timeout("the second address", second.connect()).await.unwrap();

    // It wakes with requests in its sockets that other nodes have answered since.
    nodes.process(0).signal("CONT");
    nodes.until_may_stop(1);
    traffic.until_progress("records after it woke").await;
    traffic.check(&client).await;
}

/// All nodes stay up. A drain moves partitions that have one replica, so their old node keeps
/// nothing of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_are_followed_when_they_move_and_when_the_topic_is_made_again() {
    let nodes = NativeCluster::start();
    let client = connect(&nodes, 1).await;
    create_test_topic(&client, 3, 1).await;
    let traffic = CheckedTraffic::start(&client, 3).await;
    traffic.until_progress("records on three nodes").await;
    nodes.run_until_success(&["cluster", "drain", "2", "--watch"]);
    until("no leader on node 2", async || {
        let leaders = leaders(&client).await;
        !leaders.is_empty() && !leaders.contains(&node_id(1))
    })
    .await;
    traffic.until_progress("records after the moves").await;
    traffic.check(&client).await;

    let producer = client.producer(TOPIC).build().await.unwrap();
    let mut consumer = client.consumer(TOPIC).build().await.unwrap();
    client.delete_topic(TOPIC).await.unwrap();
    let topic = NewTopic::new().partitions(4).replicas(2);
    client.create_topic(TOPIC, topic).await.unwrap();
    // Only the new topic has this partition, and only a push tells the producer of it within a
    // minute.
    let record = Record::new("new").partition(PartitionIndex(3));
    until("a new partition", async || producer.try_send(&record).is_ok()).await;
    let read = with_timeout("the new topic's record", consumer.next()).await;
    let read = read.unwrap();
    assert_eq!((read.partition.0, read.offset.0), (3, 0));
}

/// Each new connection needs TLS and a login.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_works_with_tls_and_logins() {
    let keys = tempfile::tempdir().unwrap();
    let mut nodes = NativeCluster::start_with(Some(ClusterSecurity::init(BINARY, keys.path())));

    let security = Security::from_file(keys.path().join("client.properties")).unwrap();
    let builder = |at| {
        let builder = Client::builder().bootstrap(nodes.native_address(at));
        builder.security(security.clone())
    };

    for at in 0..3 {
        let is_known = async || builder(at).connect().await.is_ok();
        until("the administrator on each node", is_known).await;
    }

    let client = builder(0).connect().await.unwrap();
    create_test_topic(&client, 3, 3).await;
    let traffic = CheckedTraffic::start(&client, 3).await;
    traffic.until_progress("records on three nodes").await;

    nodes.until_may_stop(0);
    nodes.kill(0);
    traffic.until_progress("records on two nodes").await;
    traffic.check(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_be_reached_is_named_with_the_setting_to_change() {
    let mut nodes = NativeCluster::start();
    let client = connect(&nodes, 0).await;
    create_test_topic(&client, 3, 1).await;
    let at = leaders(&client).await.iter().position(|n| *n == node_id(2));
    let partition = PartitionIndex(i32::try_from(at.unwrap()).unwrap());

    let producer = client.producer(TOPIC);
    let producer = producer.delivery_timeout(Duration::from_millis(300));
    let producer = producer.build().await.unwrap();

    let says = async |words: &str| {
        until(words, async || {
            let record = Record::new("v").partition(partition);
            let error = producer.send(record).await.unwrap().await.unwrap_err();
            assert_eq!(error.kind, Kind::TimedOut);
            error.to_string().contains(words)
        })
        .await;
    };

    // As on several machines that all have the default: the address of node 3 leads to another
    // broker.
    nodes.kill(2);
    let dir = tempfile::tempdir().unwrap();
    let stranger = crate::serve(&dir, &crate::free_address(), &nodes.native_address(2));
    let stranger = stranger.cores(1).start();
    says("Check native.listen and native.advertise on node 3").await;

    drop(stranger);
    nodes.restart_with(2, |serve| serve.native("off"));
    says("node 3 has no native listener").await;
}
