//! Mock brokers for this crate's tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use corelog_base::TopicId;
use corelog_wire::kafka::{
    ApiKey, ApiVersion, ApiVersionsResponse, ElectLeadersPartitionResult, ElectLeadersRequest,
    ElectLeadersResponse, Encoder, ErrorCode, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, Message, MetadataRequest, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic, MirrorPairResponse, PartitionData,
    PartitionProduceResponse, ProduceResponse, ReplicaElectionResult, RequestHeader,
    TopicProduceResponse,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) const TOPIC: &str = "t";
pub(crate) const TOPIC_ID: TopicId = TopicId([7; 16]);

/// Reads the next request frame. Returns `None` once the client has disconnected.
pub(crate) async fn read_request(socket: &mut TcpStream) -> Option<Vec<u8>> {
    let length = socket.read_u32().await.ok()?;
    let mut frame = vec![0; usize::try_from(length).ok()?];
    socket.read_exact(&mut frame).await.ok()?;
    Some(frame)
}

/// Encodes `message` as the response to the request with `header`.
pub(crate) fn encode_response<'m>(
    api: ApiKey,
    header: &RequestHeader<'_>,
    message: &impl Message<'m>,
) -> Vec<u8> {
    let mut encoder = Encoder::response(api, header.version, header.correlation_id);
    message.encode(header.version, &mut encoder);
    encoder.finish().unwrap().concat()
}

/// Responds to the ApiVersions request in `frame`, with one version per API.
pub(crate) async fn send_api_versions(socket: &mut TcpStream, frame: &[u8]) {
    let (header, _) = RequestHeader::decode(frame).unwrap();

    let supported = [
        (ApiKey::ListOffsets, 1),
        (ApiKey::ElectLeaders, 2),
        (ApiKey::MirrorPair, 0),
        // As in Kafka 3.0, only Metadata has topic ids.
        (ApiKey::Metadata, 11),
        (ApiKey::Fetch, 12),
        // The first version that names a new leader.
        (ApiKey::Produce, 10),
    ];
    let supported = supported.map(|(api, version)| ApiVersion {
        api_key: api.number(),
        min_version: version,
        max_version: version,
    });
    let response = ApiVersionsResponse { api_keys: supported[..].into(), ..Default::default() };

    let encoded = encode_response(ApiKey::ApiVersions, &header, &response);
    socket.write_all(&encoded).await.unwrap();
}

/// Starts a broker whose only partition has five old records, and returns its address. The
/// partition gains a record after each ListOffsets request.
pub(crate) async fn busy_broker() -> String {
    start_broker(1).await
}

/// Starts a broker that reports no leader for its partition, and returns its address.
pub(crate) async fn leaderless_broker() -> String {
    start_broker(-1).await
}

/// A broker that refuses every Produce request, and names itself as the leader of a newer epoch.
pub(crate) struct RedirectingBroker {
    pub(crate) address: String,
    pub(crate) request_counts: Arc<RequestCounts>,
}

/// The requests that a mock broker has received.
#[derive(Default)]
pub(crate) struct RequestCounts {
    pub(crate) metadata: AtomicI64,
    pub(crate) produce: AtomicI64,
    list_offsets: AtomicI64,
}

pub(crate) async fn redirecting_broker() -> RedirectingBroker {
    let request_counts = Arc::<RequestCounts>::default();
    let address = listen(1, Arc::clone(&request_counts)).await;
    RedirectingBroker { address, request_counts }
}

async fn start_broker(leader: i32) -> String {
    listen(leader, Arc::default()).await
}

/// Starts a broker, and returns its address.
async fn listen(leader: i32, request_counts: Arc<RequestCounts>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(
                socket,
                metadata_response(address.port(), leader),
                Arc::clone(&request_counts),
            ));
        }
    });

    address.to_string()
}

async fn serve(
    mut socket: TcpStream,
    cluster: MetadataResponse<'static>,
    request_counts: Arc<RequestCounts>,
) {
    while let Some(frame) = read_request(&mut socket).await {
        let (header, body) = RequestHeader::decode(&frame).unwrap();
        if header.key == ApiKey::ApiVersions.number() {
            send_api_versions(&mut socket, &frame).await;
            continue;
        }

        let encoded = match ApiKey::from_number(header.key) {
            Some(ApiKey::Metadata) => {
                request_counts.metadata.fetch_add(1, Ordering::Relaxed);
                let request = MetadataRequest::decode(header.version, body).unwrap();
                let mut response = cluster.clone();
                if request.topics.is_some_and(|topics| topics.is_empty()) {
                    response.topics = Vec::new().into();
                }
                encode_response(ApiKey::Metadata, &header, &response)
            }
            Some(ApiKey::Fetch) => encode_response(ApiKey::Fetch, &header, &empty_fetch_response()),
            Some(ApiKey::ElectLeaders) => {
                let request = ElectLeadersRequest::decode(header.version, body).unwrap();
                encode_response(ApiKey::ElectLeaders, &header, &election_response(&request))
            }
            // As from a cluster that stores no facts of mirrors.
            Some(ApiKey::MirrorPair) => {
                encode_response(ApiKey::MirrorPair, &header, &MirrorPairResponse::default())
            }
            Some(ApiKey::Produce) => {
                let epoch = request_counts.produce.fetch_add(1, Ordering::Relaxed) + 1;
                encode_response(
                    ApiKey::Produce,
                    &header,
                    &not_leader_response(epoch.try_into().unwrap()),
                )
            }
            _ => {
                let request = ListOffsetsRequest::decode(header.version, body).unwrap();
                let topic = request.topics.first().unwrap();
                let time = topic.partitions.first().unwrap().timestamp;

                // -1 requests the latest offset. A search by time finds nothing on the first
                // request, and later finds the first new record.
                let earlier_count = request_counts.list_offsets.fetch_add(1, Ordering::Relaxed);
                let offset = match (time, earlier_count) {
                    (-1, _) => 5 + earlier_count,
                    (_, 0) => -1,
                    (_, _) => 5,
                };
                encode_response(ApiKey::ListOffsets, &header, &list_offsets_response(offset))
            }
        };

        socket.write_all(&encoded).await.unwrap();
    }
}

/// Builds the metadata of a cluster with broker 1 and one partition.
pub(crate) fn metadata_response(port: u16, leader: i32) -> MetadataResponse<'static> {
    let broker = MetadataResponseBroker {
        node_id: 1,
        host: "127.0.0.1",
        port: port.into(),
        ..Default::default()
    };
    let partition = MetadataResponsePartition { leader_id: leader, ..Default::default() };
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

/// Builds a refusal of a Produce request that names broker 1 as the leader of `epoch`.
fn not_leader_response(epoch: i32) -> ProduceResponse<'static> {
    let partition = PartitionProduceResponse {
        error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
        current_leader: LeaderIdAndEpoch { leader_id: 1, leader_epoch: epoch },
        ..Default::default()
    };
    let topic = TopicProduceResponse {
        name: TOPIC,
        partition_responses: vec![partition].into(),
        ..Default::default()
    };
    ProduceResponse { responses: vec![topic].into(), ..Default::default() }
}

/// Builds the response to an election. An unclean one has no outcome. A preferred one succeeds if
/// it starts at partition 0, and is refused as a whole otherwise.
fn election_response(request: &ElectLeadersRequest<'_>) -> ElectLeadersResponse<'static> {
    if request.election_type != 0 {
        return ElectLeadersResponse::default();
    }

    let requested = request.topic_partitions.as_ref().unwrap().first().unwrap();
    if requested.partitions.first() != Some(0) {
        return ElectLeadersResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ..Default::default()
        };
    }

    let results = requested
        .partitions
        .iter()
        .map(|partition_id| ElectLeadersPartitionResult { partition_id, ..Default::default() });
    let topic = ReplicaElectionResult { topic: TOPIC, partition_result: results.collect() };
    ElectLeadersResponse { replica_election_results: vec![topic].into(), ..Default::default() }
}

fn empty_fetch_response() -> FetchResponse<'static> {
    let partition = PartitionData { high_watermark: 5, ..Default::default() };
    let topic = FetchableTopicResponse {
        topic: TOPIC,
        partitions: vec![partition].into(),
        ..Default::default()
    };
    FetchResponse { responses: vec![topic].into(), ..Default::default() }
}

pub(crate) fn list_offsets_response(offset: i64) -> ListOffsetsResponse<'static> {
    let partition = ListOffsetsPartitionResponse { offset, ..Default::default() };
    let topic = ListOffsetsTopicResponse { name: TOPIC, partitions: vec![partition].into() };
    ListOffsetsResponse { topics: vec![topic].into(), ..Default::default() }
}

/// Returns options whose timeouts are longer than any test.
pub(crate) fn never_times_out() -> crate::ClientOptions {
    let hour = std::time::Duration::from_secs(3600);
    crate::ClientOptions {
        connect_timeout: hour,
        request_timeout: hour,
        retry_for: hour,
        ..crate::ClientOptions::default()
    }
}
