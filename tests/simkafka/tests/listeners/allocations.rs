//! How often a small produce request allocates. The count includes the simulator's own share, and the client's.

use bytes::Bytes;
use corelog_fuzz::measure;
use corelog_wire::kafka::{ApiKey, Encoder, ErrorCode};
use corelog_wire::native::{Outbound, v2};

use crate::fixtures::node::{Node, batch, check};
use crate::fixtures::{kafka, native};

#[global_allocator]
static ALLOCATOR: corelog_fuzz::Counting = corelog_fuzz::Counting;

const IN_FLIGHT: usize = 64;
const ROUNDS: usize = 100;

/// Compares two runs, so that the node's start doesn't count.
fn check_per_request<F: Future<Output = ()> + 'static>(
    produce: fn(Node, usize) -> F,
    allocations_max: f64,
) {
    let count = |rounds| {
        measure(|| check(move |node| produce(node, rounds)))
            .1
            .allocations as f64
    };
    let (short, long) = (count(ROUNDS), count(2 * ROUNDS));
    let each = (long - short) / (ROUNDS * IN_FLIGHT) as f64;
    assert!(
        (1.0..=allocations_max).contains(&each),
        "{each:.1} allocations per request"
    );
}

fn pipelined(frame: &[Bytes]) -> Bytes {
    frame.concat().repeat(IN_FLIGHT).into()
}

#[test]
fn a_kafka_request_allocates_little() {
    async fn produce(node: Node, rounds: usize) {
        let (topic, mut client) = (node.topic("t", &[]).await, node.client(0).await);
        let mut encoder = Encoder::request(ApiKey::Produce, 9, 1, Some("test"));
        kafka::produce_request("t", topic, 0, &batch(&["a"])).encode(9, &mut encoder);
        let requests = pipelined(&encoder.finish().unwrap());
        for _ in 0..rounds {
            client.send_raw(vec![requests.clone()]).await;
            for _ in 0..IN_FLIGHT {
                // Behind the correlation id and its tags.
                assert_eq!(
                    kafka::produced(&client.frame().await.unwrap()[5..]).0,
                    ErrorCode::NONE
                );
            }
        }
    }
    check_per_request(produce, 15.0);
}

#[test]
fn a_native_request_allocates_little() {
    async fn produce(node: Node, rounds: usize) {
        let (topic, records) = (node.topic("t", &[]).await, batch(&["a"]).freeze());
        let request = native::produce(topic.0, 0, records.len());
        let requests = pipelined(&request.frame(1, 0, vec![records]).unwrap());
        let mut client = native::Client::connect(&node, 0).await;
        for _ in 0..rounds {
            client.send_raw(vec![requests.clone()]).await;
            for _ in 0..IN_FLIGHT {
                let answer = client.frame().await.unwrap();
                assert_eq!(
                    answer.view().read::<v2::ProduceResponse>().unwrap().parts[0].error,
                    0
                );
            }
        }
    }
    check_per_request(produce, 15.0);
}
