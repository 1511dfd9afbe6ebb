//! Measures the decoding of a Produce request with one partition, down to its records. The target
//! is 40 ns.

use std::hint::black_box;

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_fuzz::time;
use corelog_wire::kafka::{Encoder, PartitionProduceData, ProduceRequest, TopicProduceData};

/// Returns the body of a Produce request with 1 KiB of records for one partition.
fn encoded_request(version: i16) -> Vec<u8> {
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: "orders",
            topic_id: TopicId([7; 16]),
            partition_data: vec![PartitionProduceData {
                index: 3,
                records: Bytes::from(vec![1; 1024]).into(),
            }]
            .into(),
        }]
        .into(),
        ..Default::default()
    };
    let mut encoder = Encoder::body();
    request.encode(version, &mut encoder);
    encoder
        .finish()
        .expect("the message can be encoded")
        .concat()
}

fn main() {
    for version in [8, 9, 13] {
        let body = encoded_request(version);
        time(&format!("produce {version}: decode"), || {
            ProduceRequest::decode(version, black_box(&body)).map(|r| r.acks)
        });
        time(&format!("produce {version}: decode and walk"), || {
            let request = ProduceRequest::decode(version, black_box(&body))?;
            let mut sum = 0;
            for topic in &request.topic_data {
                for partition in &topic.partition_data {
                    let range = partition.records.range().unwrap_or_default();
                    sum += range.start + range.len() + topic.name.len();
                }
            }
            Ok::<_, corelog_wire::Error>(sum)
        });
    }
}
