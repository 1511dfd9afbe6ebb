//! Tests the retries of a batch whose leader has changed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use corelog_base::PartitionIndex;

use super::*;
use crate::testing::{TOPIC, redirecting_broker};
use crate::{Client, ClientOptions, NewRecord, Producer, ProducerOptions};

/// The former leader may have written the batch, so a retry without idempotence could duplicate it.
#[tokio::test]
async fn a_leader_hint_causes_no_extra_attempt_without_idempotence() {
    let broker = redirecting_broker().await;
    let addresses = [broker.address];
    let client = Client::connect(&addresses, ClientOptions::default());
    let options = ProducerOptions {
        idempotent: false,
        delivery_timeout: Duration::ZERO,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(&client.await.unwrap(), options).unwrap();

    let record = NewRecord {
        topic: TOPIC.to_owned(),
        partition: Some(PartitionIndex(0)),
        ..NewRecord::default()
    };
    let error = producer.send(record).await.unwrap().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert_eq!(broker.request_counts.produce.load(Ordering::Relaxed), 1);
}
