//! The rates that clients of the native protocol reach under quotas.

use corelog_cluster::QuotaKind;
use corelog_wire::native::v1::*;
use corelog_wire::native::v2::{READ_UNCOMMITTED, SubscribeRequest};
use futures_lite::future::zip;

use crate::fixtures::native::{Client, part};
use crate::fixtures::node::{TestNode, check, values};
use crate::fixtures::quotas::{
    RATE, SECOND, check_rate, fill_partition, large_batch, measure, set_quota,
};

async fn connect(node: &TestNode, core: u16) -> Client {
    let mut client = Client::connect(node, core).await;
    let hello = HelloRequest { client: "test".into(), software: String::new(), ranges: Vec::new() };
    client.call(&hello).await;
    client
}

#[test]
fn both_protocols_share_the_quota_of_a_client_id() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let mut native = connect(&node, 0).await;
        let mut kafka = node.client(1).await;
        set_quota(&node, Some("test"), QuotaKind::Produce, Some(RATE)).await;

        let batch = large_batch();
        let first = measure(&node, async || {
            assert_eq!(native.produce(id.0, 0, &batch).await.0, 0);
            batch.len()
        });
        let second = measure(&node, async || {
            assert!(kafka.produce("t", 0, &batch).await.0.is_none());
            batch.len()
        });

        let (first, second) = zip(first, second).await;
        check_rate(first + second, RATE);
    });
}

#[test]
fn fetches_reach_their_rate() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        fill_partition(&node).await;
        set_quota(&node, None, QuotaKind::Fetch, Some(RATE)).await;

        let mut client = connect(&node, 1).await;
        let mut offset = 0;
        let step = async || {
            let (_, bytes) = client.fetch(id.0, 0, offset).await;
            offset += values(&bytes).len() as i64;
            bytes.len()
        };
        check_rate(measure(&node, step).await, RATE);
    });
}

#[test]
fn a_subscription_reaches_its_rate_and_its_connection_goes_on() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let rt = node.runtime();
        fill_partition(&node).await;
        set_quota(&node, None, QuotaKind::Fetch, Some(RATE)).await;

        let mut client = connect(&node, 0).await;
        let subscribe = SubscribeRequest {
            credit_bytes: 1 << 40,
            bytes_max: 1 << 20,
            isolation: READ_UNCOMMITTED,
            parts: vec![part(id.0, 0, 0)],
        };
        let subscription = client.send(&subscribe, Vec::new()).await;

        let step = async || client.read_frame().await.unwrap().payload().len();
        check_rate(measure(&node, step).await, RATE);

        let start = rt.now();
        client.send(&UnsubscribeRequest { subscription }, Vec::new()).await;
        assert!(client.read_frame().await.unwrap().payload().is_empty());
        assert!(rt.now().since(start) < SECOND / 10);

        // A new subscription waits as the old one would have.
        client.send(&subscribe, Vec::new()).await;
        assert!(!client.read_frame().await.unwrap().payload().is_empty());
        assert!(rt.now().since(start) > SECOND / 2);
    });
}

#[test]
fn topics_beyond_the_quota_are_refused() {
    check(|node| async move {
        set_quota(&node, None, QuotaKind::Mutation, Some(0.1)).await;
        for (name, expected) in [("a", 0), ("b", 89)] {
            let request = CreateTopicRequest {
                name: name.into(),
                partitions: 2,
                replicas: 1,
                configs: Vec::new(),
                dry: false,
            };
            let answer = connect(&node, 0).await.call(&request).await;
            assert_eq!(answer.view().read::<CreateTopicResponse>().unwrap().error, expected);
        }

        let delete = DeleteTopicRequest { name: "a".into() };
        let answer = connect(&node, 1).await.call(&delete).await;
        assert_eq!(answer.view().read::<DeleteTopicResponse>().unwrap().error, 89);
    });
}
