//! Fuzzes archives and frames. Validation must not panic or allocate, and a valid archive must
//! survive a complete round trip.

use bytes::Bytes;
use corelog_fuzz::{Fuzz, Seed, measure};
use rkyv::rancor;

use super::header::frame_error;
use super::native_test::meta_of;
use super::*;
use crate::ErrorKind;

const LIMITS: NativeFrameLimits =
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: 1 << 20 };

/// Makes a seed from a frame: the root's position, followed by the archive. The header is left out,
/// so that each mutant can get a correct checksum.
fn seed(label: &str, frame: &[u8]) -> Seed {
    let header = NativeHeader::parse(frame, LIMITS).unwrap();
    let meta = &frame[HEADER_BYTES..HEADER_BYTES + header.meta_bytes as usize];
    Seed { label: label.to_owned(), bytes: [&header.root.to_le_bytes()[..], meta].concat() }
}

/// Builds a frame with a correct checksum around a mutated seed.
fn sealed<M: Message>(input: &[u8]) -> Result<(NativeHeader, Vec<u8>), crate::Error> {
    let short = frame_error(ErrorKind::Truncated);
    let (root, meta) = input.split_first_chunk::<4>().ok_or(short)?;
    let root = u32::from_le_bytes(*root);

    let head =
        NativeHeader::encode_with_checksum(M::FLAGS, M::API.number(), M::VERSION, 7, meta, root, 0);
    Ok((NativeHeader::parse(&head, LIMITS)?, [&head[..], meta].concat()))
}

fn view_of(header: NativeHeader, frame: &[u8]) -> FrameView<'_> {
    FrameView::from_frame(header, frame).expect("the checksum is right")
}

/// Fuzzes one message type, with the given messages as seeds.
macro_rules! read_and_write {
    ($fuzz:expr, $type:ty, $messages:expr) => {{
        let messages: Vec<$type> = $messages;
        let seeds: Vec<Seed> = messages
            .iter()
            .map(|message| {
                let frame = encode(7, 0, message, Vec::new()).unwrap().concat();
                seed(stringify!($type), &frame)
            })
            .collect();
        let runs = $fuzz.run(stringify!($type), &seeds, |input| {
            let Ok((header, frame)) = sealed::<$type>(input) else {
                return;
            };
            let view = view_of(header, &frame);
            let (read, usage) = measure(|| view.read::<$type>());
            assert_eq!(usage.allocations, 0, "validation takes no memory");
            if let Ok(archived) = read {
                let message = rkyv::deserialize::<$type, rancor::Failure>(archived).unwrap();
                let again = encode(7, 0, &message, Vec::new()).unwrap().concat();
                let again = meta_of(&again).unwrap();
                let again = again.read::<$type>().expect("an encoded message can be decoded");
                let again = rkyv::deserialize::<$type, rancor::Failure>(again).unwrap();
                assert_eq!(again, message);
            }
        });
        assert!(runs > seeds.len() as u64, "{runs} runs");
    }};
}

fn fetch_parts() -> Vec<v1::FetchPart> {
    (0..3)
        .map(|partition| v1::FetchPart {
            topic: [9; 16],
            partition,
            epoch: -1,
            offset: 42,
            bytes_max: 65536,
        })
        .collect()
}

fn produce_parts() -> Vec<v1::ProducePart> {
    (0..3)
        .map(|index| v1::ProducePart {
            topic: [9; 16],
            partition: 1,
            position: index * 5,
            bytes: 5,
        })
        .collect()
}

fn list_parts() -> Vec<v1::ListOffsetsPart> {
    vec![v1::ListOffsetsPart { topic: [9; 16], partition: 1, epoch: -1, time: -2 }]
}

#[test]
fn mutated_requests_are_refused_or_harmless() {
    let fuzz = Fuzz::from_env(16);
    let name = || "a-name-that-is-not-inlined".to_owned();
    let ranges = (1..5).map(|api| v1::ApiVersionRange { api, min: 1, max: 2 });

    read_and_write!(fuzz, v1::HelloRequest, {
        vec![v1::HelloRequest { client: name(), software: "s".into(), ranges: ranges.collect() }]
    });
    read_and_write!(fuzz, v2::LoginRequest, {
        let mechanism = name();
        let token = name().into_bytes();
        vec![v2::LoginRequest { mechanism, token }]
    });

    read_and_write!(fuzz, v1::MetadataRequest, {
        let some = |topics| v1::MetadataRequest { topics, create: true };
        vec![some(None), some(Some(vec![name(), "t".into()]))]
    });

    read_and_write!(fuzz, v1::CreateTopicRequest, {
        let config = v1::Config { name: name(), value: "1".into() };
        vec![v1::CreateTopicRequest {
            name: name(),
            partitions: 3,
            replicas: 1,
            configs: vec![config.clone(), config],
            dry: false,
        }]
    });

    read_and_write!(fuzz, v1::DeleteTopicRequest, {
        vec![v1::DeleteTopicRequest { name: name() }]
    });
    read_and_write!(fuzz, v1::DescribeTopicRequest, {
        vec![v1::DescribeTopicRequest { name: name() }]
    });
    read_and_write!(fuzz, v1::InitProducerRequest, { vec![v1::InitProducerRequest { flags: 0 }] });
    read_and_write!(fuzz, v1::CreditRequest, {
        vec![v1::CreditRequest { subscription: 1, bytes: 2 }]
    });
    read_and_write!(fuzz, v1::UnsubscribeRequest, {
        vec![v1::UnsubscribeRequest { subscription: 1 }]
    });
}

#[test]
fn mutated_requests_on_records_are_refused_or_harmless() {
    let fuzz = Fuzz::from_env(16);
    let produce = v2::ProduceRequest { acks: -1, timeout_ms: 5000, parts: produce_parts() };
    let isolation = v2::READ_COMMITTED;
    let fetch = v2::FetchRequest {
        wait_max_ms: 500,
        bytes_min: 1,
        bytes_max: 65536,
        isolation,
        parts: fetch_parts(),
    };
    let subscribe =
        v1::SubscribeRequest { credit_bytes: 1 << 20, bytes_max: 65536, parts: fetch_parts() };
    let list = v2::ListOffsetsRequest { isolation, parts: list_parts() };

    read_and_write!(fuzz, v2::ProduceRequest, vec![produce]);
    read_and_write!(fuzz, v2::FetchRequest, vec![fetch]);
    read_and_write!(fuzz, v2::SubscribeRequest, {
        let v1::SubscribeRequest { credit_bytes, bytes_max, parts } = subscribe.clone();
        vec![v2::SubscribeRequest { credit_bytes, bytes_max, isolation, parts }]
    });
    read_and_write!(fuzz, v1::SubscribeRequest, vec![subscribe]);
    read_and_write!(fuzz, v2::ListOffsetsRequest, vec![list]);
}

/// Mutates whole frames without correcting the checksum. A frame that passes must be the original.
#[test]
fn mutated_frames_are_refused_or_intact() {
    let fuzz = Fuzz::from_env(16);
    let produce = v2::ProduceRequest { acks: -1, timeout_ms: 5000, parts: produce_parts() };
    let payload = vec![Bytes::from_static(b"batchbatchbatch")];
    let good = encode(7, 0, &produce, payload).unwrap().concat();
    let seeds = [Seed { label: "frame".into(), bytes: good.clone() }];

    let runs = fuzz.run("frame", &seeds, |input| {
        let Ok(header) = NativeHeader::parse(input, LIMITS) else {
            return;
        };
        assert!(header.frame_bytes() <= HEADER_BYTES + (2 << 20) + 16);
        if let Ok(view) = FrameView::from_frame(header, input)
            && header == NativeHeader::parse(&good, LIMITS).unwrap()
        {
            let request = view.read::<v2::ProduceRequest>().unwrap();
            assert_eq!(request.parts.len(), produce.parts.len());
        }
    });

    assert!(runs > 1, "{runs} runs");
}

#[test]
fn mutated_metadata_is_refused_or_harmless() {
    let fuzz = Fuzz::from_env(16);
    let (request, response) = super::golden_v2_test::metadata();
    read_and_write!(fuzz, v2::MetadataRequest, vec![request]);
    read_and_write!(fuzz, v2::MetadataResponse, vec![response]);
}

#[test]
fn mutated_messages_of_coordinators_are_refused_or_harmless() {
    use super::golden_coordinators_test::*;

    let fuzz = Fuzz::from_env(16);

    read_and_write!(fuzz, groups::FindCoordinatorRequest, vec![find().0]);
    read_and_write!(fuzz, groups::FindCoordinatorResponse, vec![find().1]);
    read_and_write!(fuzz, groups::GroupHeartbeatRequest, vec![heartbeat().0]);
    read_and_write!(fuzz, groups::GroupHeartbeatResponse, vec![heartbeat().1]);
    read_and_write!(fuzz, groups::OffsetCommitRequest, vec![commit().0]);
    read_and_write!(fuzz, groups::OffsetCommitResponse, vec![commit().1]);
    read_and_write!(fuzz, groups::OffsetFetchRequest, vec![fetch().0]);
    read_and_write!(fuzz, groups::OffsetFetchResponse, vec![fetch().1]);

    read_and_write!(fuzz, transactions::InitTransactionsRequest, vec![init().0]);
    read_and_write!(fuzz, transactions::InitTransactionsResponse, vec![init().1]);
    read_and_write!(fuzz, transactions::ProduceRequest, vec![produce().0]);
    read_and_write!(fuzz, transactions::ProduceResponse, vec![produce().1]);
    read_and_write!(fuzz, transactions::TxnOffsetCommitRequest, vec![txn_commit().0]);
    read_and_write!(fuzz, transactions::TxnOffsetCommitResponse, vec![txn_commit().1]);
    read_and_write!(fuzz, transactions::EndTransactionRequest, vec![end().0]);
    read_and_write!(fuzz, transactions::EndTransactionResponse, vec![end().1]);
}
