//! For tests: what a broker in memory says.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use corelog_base::TopicId;
use corelog_wire::kafka::{
    ApiKey, ApiVersion, ApiVersionsResponse, Encoder, ErrorCode, FetchResponse,
    FetchableTopicResponse, LeaderIdAndEpoch, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopicResponse, Message, MetadataResponse,
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic, PartitionData,
    PartitionProduceResponse, ProduceResponse, RequestHeader, TopicProduceResponse,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) const TOPIC: &str = "t";
pub(crate) const TOPIC_ID: TopicId = TopicId([7; 16]);

/// The next request; None once the client has gone.
pub(crate) async fn next(socket: &mut TcpStream) -> Option<Vec<u8>> {
    let length = socket.read_u32().await.ok()?;
    let mut frame = vec![0; usize::try_from(length).ok()?];
    socket.read_exact(&mut frame).await.ok()?;
    Some(frame)
}

pub(crate) fn encode<'m>(
    api: ApiKey,
    header: &RequestHeader<'_>,
    message: &impl Message<'m>,
) -> Vec<u8> {
    let mut encoder = Encoder::response(api, header.version, header.correlation_id);
    message.encode(header.version, &mut encoder);
    encoder.finish().unwrap().concat()
}

/// Says that each API is known at one version.
pub(crate) async fn tell_versions(socket: &mut TcpStream, frame: &[u8]) {
    let (header, _) = RequestHeader::decode(frame).unwrap();
    let known = [
        (ApiKey::ListOffsets, 1),
        // As in Kafka 3.0, only Metadata has topic ids.
        (ApiKey::Metadata, 11),
        (ApiKey::Fetch, 12),
        // The first that names a new leader.
        (ApiKey::Produce, 10),
    ];
    let known = known.map(|(api, version)| ApiVersion {
        api_key: api.number(),
        min_version: version,
        max_version: version,
    });
    let response = ApiVersionsResponse {
        api_keys: known[..].into(),
        ..Default::default()
    };
    let answer = encode(ApiKey::ApiVersions, &header, &response);
    socket.write_all(&answer).await.unwrap();
}

/// A broker of one partition with five old records. A new one comes whenever it has told an offset.
pub(crate) async fn busy_broker() -> String {
    broker(1).await
}

/// A broker that knows no leader of its partition.
pub(crate) async fn lonely_broker() -> String {
    broker(-1).await
}

/// How often a broker was asked to write that says each time that it leads since a moment ago.
pub(crate) struct Moved {
    pub(crate) address: String,
    pub(crate) asked: Arc<AtomicI64>,
}

pub(crate) async fn moved_broker() -> Moved {
    let asked = Arc::<AtomicI64>::default();
    let address = listen(1, Arc::clone(&asked)).await;
    Moved { address, asked }
}

async fn broker(leader: i32) -> String {
    listen(leader, Arc::default()).await
}

async fn listen(leader: i32, fresh: Arc<AtomicI64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(
                socket,
                metadata(address.port(), leader),
                Arc::clone(&fresh),
            ));
        }
    });
    address.to_string()
}

async fn serve(mut socket: TcpStream, known: MetadataResponse<'static>, fresh: Arc<AtomicI64>) {
    while let Some(frame) = next(&mut socket).await {
        let (header, body) = RequestHeader::decode(&frame).unwrap();
        if header.key == ApiKey::ApiVersions.number() {
            tell_versions(&mut socket, &frame).await;
            continue;
        }
        let answer = match ApiKey::of(header.key) {
            Some(ApiKey::Metadata) => encode(ApiKey::Metadata, &header, &known),
            Some(ApiKey::Fetch) => encode(ApiKey::Fetch, &header, &nothing_new()),
            Some(ApiKey::Produce) => {
                let epoch = fresh.fetch_add(1, Ordering::Relaxed) + 1;
                encode(ApiKey::Produce, &header, &moved(epoch.try_into().unwrap()))
            }
            _ => {
                let request = ListOffsetsRequest::decode(header.version, body).unwrap();
                let topic = request.topics.first().unwrap();
                let time = topic.partitions.first().unwrap().timestamp;
                let offset = match (time, fresh.fetch_add(1, Ordering::Relaxed)) {
                    (-1, fresh) => 5 + fresh,
                    (_, 0) => -1,
                    (_, _) => 5,
                };
                encode(ApiKey::ListOffsets, &header, &listed(offset))
            }
        };
        socket.write_all(&answer).await.unwrap();
    }
}

pub(crate) fn metadata(port: u16, leader: i32) -> MetadataResponse<'static> {
    let broker = MetadataResponseBroker {
        node_id: 1,
        host: "127.0.0.1",
        port: port.into(),
        ..Default::default()
    };
    let partition = MetadataResponsePartition {
        leader_id: leader,
        ..Default::default()
    };
    let topic = MetadataResponseTopic {
        name: Some(TOPIC),
        topic_id: TOPIC_ID,
        partitions: vec![partition].into(),
        ..Default::default()
    };
    MetadataResponse {
        brokers: vec![broker].into(),
        topics: vec![topic].into(),
        ..Default::default()
    }
}

/// The broker that was asked leads since `epoch`, and not when it was asked.
fn moved(epoch: i32) -> ProduceResponse<'static> {
    let partition = PartitionProduceResponse {
        error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
        current_leader: LeaderIdAndEpoch {
            leader_id: 1,
            leader_epoch: epoch,
        },
        ..Default::default()
    };
    let topic = TopicProduceResponse {
        name: TOPIC,
        partition_responses: vec![partition].into(),
        ..Default::default()
    };
    ProduceResponse {
        responses: vec![topic].into(),
        ..Default::default()
    }
}

fn nothing_new() -> FetchResponse<'static> {
    let partition = PartitionData {
        high_watermark: 5,
        ..Default::default()
    };
    let topic = FetchableTopicResponse {
        topic: TOPIC,
        partitions: vec![partition].into(),
        ..Default::default()
    };
    FetchResponse {
        responses: vec![topic].into(),
        ..Default::default()
    }
}

pub(crate) fn listed(offset: i64) -> ListOffsetsResponse<'static> {
    let partition = ListOffsetsPartitionResponse {
        offset,
        ..Default::default()
    };
    let topic = ListOffsetsTopicResponse {
        name: TOPIC,
        partitions: vec![partition].into(),
    };
    ListOffsetsResponse {
        topics: vec![topic].into(),
        ..Default::default()
    }
}

/// With these, a client that waits for a broker that hangs does so for longer than any test.
pub(crate) fn never_times_out() -> crate::Options {
    let hour = std::time::Duration::from_secs(3600);
    crate::Options {
        connect_timeout: hour,
        request_timeout: hour,
        retry_for: hour,
        ..crate::Options::default()
    }
}
