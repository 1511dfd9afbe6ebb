//! How often a small request allocates. The count includes the simulator's own share, and the
//! client's.

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_fuzz::{held_bytes, measure};
use corelog_wire::kafka::{ApiKey, Encoder, ErrorCode, FetchPartition, FetchRequest, FetchTopic};
use corelog_wire::native::{Outbound, v2};

use crate::fixtures::node::{TestNode, batch, check};
use crate::fixtures::{kafka, native, trio};

#[global_allocator]
static ALLOCATOR: corelog_fuzz::CountingAllocator = corelog_fuzz::CountingAllocator;

const IN_FLIGHT: usize = 64;
const ROUNDS: usize = 100;

/// Compares two runs, so that the node's start doesn't count.
fn check_per_request(run: fn(usize), allocations_max: f64) {
    let count = |rounds| measure(|| run(rounds)).1.allocations as f64;
    let short = count(ROUNDS);
    let long = count(2 * ROUNDS);
    let each = (long - short) / (ROUNDS * IN_FLIGHT) as f64;
    assert!((1.0..=allocations_max).contains(&each), "{each:.1} allocations per request");
}

fn pipelined(frame: &[Bytes]) -> Bytes {
    frame.concat().repeat(IN_FLIGHT).into()
}

async fn produce(topic: TopicId, mut client: kafka::Client, rounds: usize) {
    let mut encoder = Encoder::request(ApiKey::Produce, 9, 1, Some("test"));
    kafka::produce_request("t", topic, 0, &batch(&["a"])).encode(9, &mut encoder);
    let requests = pipelined(&encoder.finish().unwrap());

    for _ in 0..rounds {
        client.send_raw(vec![requests.clone()]).await;
        for _ in 0..IN_FLIGHT {
            // Behind the correlation id and its tags.
            assert_eq!(
                kafka::decode_produce_result(&client.read_frame().await.unwrap()[5..]).0,
                ErrorCode::NONE
            );
        }
    }
}

#[test]
fn a_kafka_request_allocates_little() {
    let run = |rounds| {
        check(async move |node| {
            produce(node.create_topic("t", &[]).await, node.client(0).await, rounds).await
        })
    };
    check_per_request(run, 15.0);
}

#[test]
fn two_followers_add_few_allocations() {
    let run = |rounds| {
        trio::check(async move |trio| {
            produce(trio.create_topic("t", &[0, 1, 2]).await, trio.client(0).await, rounds).await
        })
    };
    check_per_request(run, 17.0);
}

/// Each fetch waits for its record. The count is of both requests, one at a time.
#[test]
fn a_consumer_at_the_end_allocates_little() {
    async fn follow(node: TestNode, rounds: usize) {
        node.create_topic("t", &[]).await;
        let mut producer = node.client(0).await;
        let mut consumer = node.client(0).await;
        let records = batch(&["a"]);

        for fetch_offset in 0..(rounds * IN_FLIGHT) as i64 {
            let partitions = [FetchPartition {
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }];
            let topics = [FetchTopic {
                topic: "t",
                partitions: partitions[..].into(),
                ..Default::default()
            }];
            let request = FetchRequest {
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 1 << 20,
                topics: topics[..].into(),
                ..Default::default()
            };

            consumer.send(11, &request).await;
            assert_eq!(producer.produce("t", 0, &records).await.1, fetch_offset);
            // Behind the base offset and the leader epoch, which the broker sets.
            assert!(consumer.read_frame().await.unwrap().ends_with(&records[16..]));
        }
    }

    check_per_request(|rounds| check(move |node| follow(node, rounds)), 141.0);
}

#[test]
fn a_native_request_allocates_little() {
    async fn produce(node: TestNode, rounds: usize) {
        let topic = node.create_topic("t", &[]).await;
        let records = batch(&["a"]).freeze();
        let request = native::produce(topic.0, 0, records.len());
        let requests = pipelined(&request.frame(1, 0, vec![records]).unwrap());
        let mut client = native::Client::connect(&node, 0).await;

        for _ in 0..rounds {
            client.send_raw(vec![requests.clone()]).await;
            for _ in 0..IN_FLIGHT {
                let answer = client.read_frame().await.unwrap();
                assert_eq!(answer.view().read::<v2::ProduceResponse>().unwrap().parts[0].error, 0);
            }
        }
    }

    check_per_request(|rounds| check(move |node| produce(node, rounds)), 15.0);
}

/// A connection's task contains the futures of a Produce and of a Fetch. The count includes the
/// client's buffers.
#[test]
fn an_idle_connection_holds_little_memory() {
    const CONNECTIONS: isize = 200;

    check(|node| async move {
        node.create_topic("t", &[]).await;
        let before = held_bytes();

        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            let mut client = node.any_client().await;
            client.produce("t", 0, &batch(&["a"])).await;
            clients.push(client);
        }

        let each = (held_bytes() - before) / CONNECTIONS;
        assert!((1 << 10..=72 << 10).contains(&each), "{each} bytes per connection");
    });
}
