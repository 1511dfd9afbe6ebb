//! Tests how the producer finds a topic's partitions.

use std::sync::atomic::Ordering;

use tokio::task::JoinSet;

use super::*;
use crate::ClientOptions;
use crate::testing::{TOPIC, redirecting_broker};

#[tokio::test]
async fn concurrent_first_records_of_a_topic_share_one_lookup() {
    let broker = redirecting_broker().await;
    let client = Client::connect(&[broker.address], ClientOptions::default()).await.unwrap();
    let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
    let requests_before = broker.request_counts.metadata.load(Ordering::Relaxed);

    let mut lookups = JoinSet::new();
    for _ in 0..100 {
        let producer = producer.clone();
        lookups.spawn(async move { producer.partition_count(TOPIC).await.unwrap() });
    }

    assert_eq!(lookups.join_all().await, [1; 100]);
    assert_eq!(broker.request_counts.metadata.load(Ordering::Relaxed) - requests_before, 1);
}
