//! Members of groups that are refused, stall, or lose their coordinator.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use corelog_faults::ClusterSecurity;
use corelog_native::{
    Client, Commit, ErrorCode, Event, GroupConsumerBuilder, Kind, Offset, Properties, Security,
};
use serde_json::Value;

use crate::groups_setup::{
    DESCRIBE_GROUP, GROUP, create_with_numbers, expect_numbers, idle_during, join, member_builder,
    next_event, run_command, start_broker, start_broker_with, topic_partition, write_numbers,
};
use crate::nodes::{NativeCluster, create_test_topic, node_id, until, with_timeout};
use crate::{BINARY, TOPIC};

async fn refusal(builder: GroupConsumerBuilder) -> Option<Kind> {
    with_timeout("an answer", builder.build()).await.err().map(|error| error.kind)
}

/// Polls a call once.
async fn start(mut call: Pin<&mut impl Future>) {
    let polled = poll_fn(|context| Poll::Ready(call.as_mut().poll(context))).await;
    assert!(polled.is_pending());
}

#[tokio::test]
async fn build_says_what_is_wrong() {
    let broker = start_broker();

    // A refusal that was tried again would outlast the test.
    let builder = broker.builder().retry_for(Duration::from_secs(3600));
    let client = builder.connect().await.unwrap();

    for (builder, kind) in [
        (client.group(GROUP), Kind::Invalid),
        (client.group("").topics([TOPIC]), Kind::Invalid),
        (member_builder(&client).commit(Commit::Every(Duration::ZERO)), Kind::Invalid),
        (member_builder(&client).pattern("("), Kind::Broker(ErrorCode::INVALID_REGULAR_EXPRESSION)),
        (member_builder(&client).assignor("best"), Kind::Broker(ErrorCode::UNSUPPORTED_ASSIGNOR)),
    ] {
        assert_eq!(refusal(builder).await, Some(kind));
    }
}

#[tokio::test]
async fn a_member_needs_the_acls_of_its_group_and_topics() {
    let keys = crate::scratch_dir();
    let secured = ClusterSecurity::init(BINARY, keys.path());
    let broker = start_broker_with(5000, |serve| serve.secured(&secured, 0));

    let path = |name: &str| keys.path().join(name).display().to_string();
    let settings = path("client.properties");
    let password = path("password");

    let connect = async |security: Security| {
        let builder = broker.builder().security(security);
        until("a login", async || builder.clone().connect().await.is_ok()).await;
        builder.connect().await.unwrap()
    };

    let administrator = connect(Security::from_file(&settings).unwrap()).await;
    create_with_numbers(&administrator, TOPIC, 0..3).await;

    std::fs::write(&password, "a-password-for-a-test").unwrap();
    run_command(&broker, &["user", "create", "app", "--password-file", &password, "-F", &settings]);
    let mut properties = Properties::read(&settings).unwrap();
    properties.set("sasl.username", "app").set("sasl.password", "a-password-for-a-test");
    let client = connect(Security::from_properties(&properties).unwrap()).await;

    for (code, flag, name) in [
        (ErrorCode::GROUP_AUTHORIZATION_FAILED, "--group", GROUP),
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, "--read", TOPIC),
    ] {
        let denied = Some(Kind::Broker(code));
        assert_eq!(refusal(member_builder(&client)).await, denied);
        run_command(&broker, &["acl", "allow", "app", flag, name, "-F", &settings]);
        until("the ACL", async || refusal(member_builder(&client)).await != denied).await;
    }

    let mut consumer = join(member_builder(&client)).await;
    expect_numbers(&mut consumer, 0..3).await;
    consumer.close().await.unwrap();
}

#[tokio::test]
async fn a_member_that_is_not_polled_leaves_and_joins_again() {
    let broker = start_broker();
    let client = broker.client(1).await;
    let limit = Duration::from_millis(400);
    let builder = member_builder(&client).commit(Commit::Manual);
    write_numbers(&client, TOPIC, 0..2).await;
    let mut slow = join(builder.clone().max_poll_interval(limit)).await;
    expect_numbers(&mut slow, 0..2).await;
    idle_during(&mut slow, corelog_faults::pause(2 * limit)).await;
    assert_eq!(client.counters().partitions_lost, 0, "waiting is polling");

    until("the loss", async || client.counters().partitions_lost == 1).await;
    let mut other = join(builder).await;
    expect_numbers(&mut other, 0..1).await;
    other.commit().await.unwrap();
    other.close().await.unwrap();
    let error = slow.commit().await.unwrap_err();
    assert_eq!(error.kind, Kind::Broker(ErrorCode::FENCED_MEMBER_EPOCH));
    assert_eq!(next_event(&mut slow).await, Event::Lost(vec![topic_partition(TOPIC, 0)]));
    expect_numbers(&mut slow, 1..2).await;
}

#[tokio::test]
async fn offsets_from_before_a_loss_are_refused_after_the_next_join() {
    let broker = start_broker();
    let client = broker.client(1).await;
    write_numbers(&client, TOPIC, 0..1).await;
    let producer = client.producer(TOPIC).transactional("a");
    let mut producer = producer.build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    // A static member comes back in the same epoch. So does one that gives up its session before
    // the coordinator does.
    let builder = member_builder(&client).commit(Commit::Manual).instance("a");
    let mut consumer = join(builder.max_poll_interval(Duration::from_millis(400))).await;
    expect_numbers(&mut consumer, 0..1).await;

    // The request is made now, and waits for its connection.
    let offsets = consumer.offsets();
    let mut late = pin!(transaction.send_offsets(&offsets));
    start(late.as_mut()).await;
    until("the loss", async || client.counters().partitions_lost > 0).await;
    expect_numbers(&mut consumer, 0..1).await;
    let sent = idle_during(&mut consumer, late).await;
    let error = sent.expect_err("the record was handed out again, and would count twice");
    assert_eq!(error.kind, Kind::Broker(ErrorCode::UNKNOWN_MEMBER_ID));
}

#[tokio::test]
async fn a_commit_replaces_one_that_was_cancelled() {
    let broker = start_broker();
    let client = broker.client(1).await;
    write_numbers(&client, TOPIC, 0..3).await;

    let mut consumer = join(member_builder(&client).commit(Commit::Manual)).await;
    expect_numbers(&mut consumer, 0..1).await;
    consumer.commit().await.unwrap();

    let zero = topic_partition(TOPIC, 0);
    start(pin!(consumer.commit_offsets([(zero.clone(), Offset(3))]))).await;
    let has_arrived = async || consumer.committed().await.unwrap()[&zero] == Offset(3);
    until("the cancelled commit", has_arrived).await;

    consumer.commit().await.unwrap();
    assert_eq!(consumer.committed().await.unwrap()[&zero], Offset(1));
}

#[tokio::test]
async fn partitions_are_lost_when_the_coordinator_is_silent_for_a_session() {
    let broker = start_broker_with(300, |serve| serve);
    let client = broker.client(1).await;
    let mut consumer = join(member_builder(&client)).await;
    let all = vec![topic_partition(TOPIC, 0)];
    assert_eq!(next_event(&mut consumer).await, Event::Assigned(all.clone()));

    broker.process.signal("STOP");
    assert_eq!(next_event(&mut consumer).await, Event::Lost(all.clone()));
    assert!(consumer.assignment().is_empty());

    broker.process.signal("CONT");
    assert_eq!(next_event(&mut consumer).await, Event::Assigned(all));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_outlives_the_node_of_its_coordinator() {
    let mut nodes = NativeCluster::start();
    let client = Client::builder().bootstrap(nodes.native_address(0)).connect().await.unwrap();
    create_test_topic(&client, 3, 3).await;
    write_numbers(&client, TOPIC, 0..30).await;

    let mut consumer = join(member_builder(&client).commit(Commit::Manual)).await;
    expect_numbers(&mut consumer, 0..30).await;

    let described: Value =
        serde_json::from_slice(&nodes.run_until_success(&DESCRIBE_GROUP)).unwrap();
    let victim = (0..3).find(|at| described[0]["coordinator"] == node_id(*at).0).unwrap();
    nodes.until_may_stop(victim);
    nodes.kill(victim);

    write_numbers(&client, TOPIC, 30..60).await;
    expect_numbers(&mut consumer, 30..60).await;
    consumer.commit().await.unwrap();
    consumer.close().await.unwrap();

    write_numbers(&client, TOPIC, 60..63).await;
    expect_numbers(&mut join(member_builder(&client)).await, 60..63).await;
    assert_eq!(client.counters().partitions_lost, 0);
}
