//! The same requests in Kafka's protocol and in the native one. All use partition 0.
//!
//! A response that can't be decoded is a bug of the broker, and panics.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{TimestampMs, TopicId};
use corelog_record::{BatchBuilder, Codec, iter_batches};
use corelog_wire::kafka::{self, ApiKey, Encoder, ErrorCode, Message, ResponseHeader};
use corelog_wire::native::{
    FrameView, META_BYTES_MAX, NativeFrameLimits, NativeHeader, Outbound, groups, v1, v2,
};

const NATIVE_LIMITS: NativeFrameLimits =
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: u32::MAX };
/// The session timeout of members and the timeout of produces. No test waits that long for either.
const TIMEOUT_MS: u16 = 45_000;

/// One of the broker's two protocols for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Kafka,
    Native,
}

/// An existing topic, with the name for Kafka's protocol and the id for the native one.
#[derive(Clone, Copy)]
pub(crate) struct Topic {
    pub(crate) name: &'static str,
    pub(crate) id: TopicId,
}

/// The sender of a commit. With Kafka's protocol, its group is a classic one.
pub(super) struct Member {
    pub(super) group: String,
    pub(super) id: String,
    /// The member epoch, or the generation of a classic group.
    pub(super) epoch: i32,
}

/// An encoded request, with the function that decodes the frame of its response.
#[derive(Clone)]
pub(super) struct Request<T> {
    pub(super) frame: Bytes,
    pub(super) decode: fn(&Bytes) -> Result<T, ErrorCode>,
}

/// Builds a request of Kafka's protocol. `$result` extracts the result from the decoded response.
macro_rules! kafka_request {
    ($version:literal, $request:expr, |$response:ident: $api:ident, $type:ident| $result:expr) => {
        Request {
            frame: encode_kafka($version, &$request),
            decode: |frame| {
                let (_, body) =
                    ResponseHeader::decode(ApiKey::$api, $version, &frame[4..]).unwrap();
                let $response = kafka::$type::decode($version, body).unwrap();
                $result
            },
        }
    };
}

/// Builds a native request. `$result` extracts the result from the archived response.
macro_rules! native_request {
    ($request:expr, $payload:expr, |$response:ident: $type:ty, $bytes:pat_param| $result:expr) => {
        Request {
            frame: $request.frame(1, 0, $payload).unwrap().concat().into(),
            decode: |frame| {
                let header = NativeHeader::parse(frame, NATIVE_LIMITS).unwrap();
                let view = FrameView::from_frame(header, frame).unwrap();
                let $response = view.read::<$type>().unwrap();
                let $bytes = &frame[header.payload_position()..];
                $result
            },
        }
    };
}

impl Member {
    /// Returns a sender that commits for a group without being its member.
    pub(super) fn outside_of(group: &str) -> Self {
        Self { group: group.to_owned(), id: String::new(), epoch: -1 }
    }

    fn to_native(&self, epoch: i32) -> groups::GroupMemberIdentity {
        groups::GroupMemberIdentity {
            group: self.group.clone(),
            id: self.id.clone(),
            epoch,
            instance: None,
        }
    }
}

impl Protocol {
    pub(crate) const ALL: [Self; 2] = [Self::Kafka, Self::Native];

    /// Returns the length of the frame that begins with `received`, once its prefix is there.
    pub(super) fn frame_bytes(self, received: &[u8]) -> Option<usize> {
        match self {
            Self::Kafka => Some(4 + u32::from_be_bytes(*received.first_chunk()?) as usize),
            Self::Native => Some(NativeHeader::parse(received, NATIVE_LIMITS).ok()?.frame_bytes()),
        }
    }

    /// Builds a request that writes one record of `value_bytes`, and returns its offset.
    pub(super) fn produce(self, topic: Topic, value_bytes: usize) -> Request<i64> {
        let mut builder = BatchBuilder::new(Codec::None);
        let value = vec![7; value_bytes];
        // The record has no timestamp, so that it suits any clock.
        builder.push(TimestampMs(-1), None, Some(&value), &[]).unwrap();
        let batch = builder.finish().freeze();

        if self == Self::Native {
            let request = v2::ProduceRequest {
                acks: -1,
                timeout_ms: TIMEOUT_MS.into(),
                parts: vec![v1::ProducePart {
                    topic: topic.id.0,
                    partition: 0,
                    position: 0,
                    bytes: batch.len() as u32,
                }],
            };
            return native_request!(request, vec![batch], |response: v2::ProduceResponse, _| {
                let part = &response.parts[0];
                check_code(part.error.to_native()).map(|()| part.base_offset.to_native())
            });
        }

        let partition = kafka::PartitionProduceData { index: 0, records: batch.into() };
        let topic = kafka::TopicProduceData {
            name: topic.name,
            topic_id: topic.id,
            partition_data: vec![partition].into(),
        };
        let request = kafka::ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT_MS.into(),
            topic_data: vec![topic].into(),
            ..Default::default()
        };
        kafka_request!(9, request, |response: Produce, ProduceResponse| {
            let topic = response.responses.first().unwrap();
            let partition = topic.partition_responses.first().unwrap();
            check_code(partition.error_code.0).map(|()| partition.base_offset)
        })
    }

    /// Builds a fetch that waits up to `wait` for a first batch, and returns the number of batches.
    pub(super) fn fetch(
        self,
        topic: Topic,
        offset: i64,
        bytes_max: u32,
        wait: Duration,
    ) -> Request<i64> {
        if self == Self::Native {
            let request = v2::FetchRequest {
                wait_max_ms: wait.as_millis() as u32,
                bytes_min: 1,
                bytes_max,
                isolation: v2::READ_UNCOMMITTED,
                parts: vec![fetch_part(topic, offset, bytes_max)],
            };
            return native_request!(request, Vec::new(), |response: v2::FetchResponse, payload| {
                check_code(response.parts[0].error.to_native()).map(|()| count_batches(payload))
            });
        }

        let partition = kafka::FetchPartition {
            fetch_offset: offset,
            partition_max_bytes: bytes_max as i32,
            ..Default::default()
        };
        let topic = kafka::FetchTopic {
            topic: topic.name,
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = kafka::FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: bytes_max as i32,
            topics: vec![topic].into(),
            ..Default::default()
        };
        kafka_request!(11, request, |response: Fetch, FetchResponse| {
            let topic = response.responses.first().unwrap();
            let partition = topic.partitions.first().unwrap();
            check_code(partition.error_code.0)?;
            Ok(count_batches(partition.records.bytes().unwrap_or_default()))
        })
    }

    /// Builds a request for the metadata of these topics, which returns the number of entries.
    pub(super) fn metadata(self, names: &[String]) -> Request<usize> {
        if self == Self::Native {
            let request = v1::MetadataRequest { topics: Some(names.to_vec()), create: false };
            return native_request!(request, Vec::new(), |response: v1::MetadataResponse, _| {
                check_code(response.error.to_native()).map(|()| response.topics.len())
            });
        }

        let topics = names
            .iter()
            .map(|name| kafka::MetadataRequestTopic { name: Some(name), ..Default::default() });
        let request = kafka::MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        kafka_request!(9, request, |response: Metadata, MetadataResponse| Ok(response.topics.len()))
    }

    pub(super) fn commit(self, member: &Member, topic: Topic, offset: i64) -> Request<()> {
        if self == Self::Native {
            let request = groups::OffsetCommitRequest {
                member: member.to_native(member.epoch),
                parts: vec![groups::CommitPart { topic: topic.id.0, partition: 0, offset }],
            };
            return native_request!(
                request,
                Vec::new(),
                |response: groups::OffsetCommitResponse, _| {
                    check_code(response.parts.first().unwrap_or(&response.error).to_native())
                }
            );
        }

        let partition =
            kafka::OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = kafka::OffsetCommitRequestTopic {
            name: topic.name,
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = kafka::OffsetCommitRequest {
            group_id: &member.group,
            generation_id_or_member_epoch: member.epoch,
            member_id: &member.id,
            topics: vec![topic].into(),
            ..Default::default()
        };
        kafka_request!(9, request, |response: OffsetCommit, OffsetCommitResponse| {
            let topic = response.topics.first().unwrap();
            check_code(topic.partitions.first().unwrap().error_code.0)
        })
    }

    /// Builds a request that joins a group, and returns the member's id and epoch. A classic group
    /// then awaits [`sync_group`].
    pub(super) fn join(self, group: &str) -> Request<(String, i32)> {
        /// The id that a native member gives itself.
        const MEMBER_ID: &str = "only-member";

        if self == Self::Native {
            let member = Member { id: MEMBER_ID.to_owned(), ..Member::outside_of(group) };
            let request = heartbeat(member.to_native(0));
            return native_request!(
                request,
                Vec::new(),
                |response: groups::GroupHeartbeatResponse, _| {
                    check_code(response.error.to_native())?;
                    Ok((MEMBER_ID.to_owned(), response.epoch.to_native()))
                }
            );
        }

        let protocol = kafka::JoinGroupRequestProtocol { name: "range", metadata: b"" };
        let request = kafka::JoinGroupRequest {
            group_id: group,
            session_timeout_ms: TIMEOUT_MS.into(),
            rebalance_timeout_ms: TIMEOUT_MS.into(),
            protocol_type: "consumer",
            protocols: vec![protocol].into(),
            ..Default::default()
        };
        // Later versions need a second request, with the id that the first one has returned.
        kafka_request!(3, request, |response: JoinGroup, JoinGroupResponse| {
            check_code(response.error_code.0)?;
            Ok((response.member_id.to_owned(), response.generation_id))
        })
    }

    pub(super) fn leave(self, member: &Member) -> Request<()> {
        if self == Self::Native {
            let request = heartbeat(member.to_native(-1));
            return native_request!(
                request,
                Vec::new(),
                |response: groups::GroupHeartbeatResponse, _| {
                    check_code(response.error.to_native())
                }
            );
        }

        let request = kafka::LeaveGroupRequest {
            group_id: &member.group,
            member_id: &member.id,
            ..Default::default()
        };
        kafka_request!(2, request, |response: LeaveGroup, LeaveGroupResponse| {
            check_code(response.error_code.0)
        })
    }
}

/// Builds a native subscription from offset 0 with unlimited credit. Each of its frames returns its
/// number of batches.
pub(super) fn subscribe(topic: Topic, frame_bytes_max: u32) -> Request<i64> {
    let request = v2::SubscribeRequest {
        credit_bytes: u64::MAX,
        bytes_max: frame_bytes_max,
        isolation: v2::READ_UNCOMMITTED,
        parts: vec![fetch_part(topic, 0, frame_bytes_max)],
    };
    native_request!(request, Vec::new(), |response: v2::SubscribeResponse, payload| {
        check_code(response.error.to_native())?;
        for part in response.parts.iter() {
            check_code(part.fetched.error.to_native())?;
        }
        Ok(count_batches(payload))
    })
}

/// Builds Kafka's FindCoordinator. The first one makes the broker create the topic of the groups.
pub(super) fn find_coordinator(group: &str) -> Request<()> {
    let request = kafka::FindCoordinatorRequest { key: group, ..Default::default() };
    kafka_request!(3, request, |response: FindCoordinator, FindCoordinatorResponse| check_code(
        response.error_code.0
    ))
}

/// Builds Kafka's SyncGroup, with which the only member of a classic group assigns itself nothing.
pub(super) fn sync_group(member: &Member) -> Request<()> {
    let request = kafka::SyncGroupRequest {
        group_id: &member.group,
        generation_id: member.epoch,
        member_id: &member.id,
        ..Default::default()
    };
    kafka_request!(3, request, |response: SyncGroup, SyncGroupResponse| {
        check_code(response.error_code.0)
    })
}

/// Builds Kafka's OffsetFetch, which returns the offset of a group that has only one.
pub(super) fn committed_offset(group: &str) -> Request<i64> {
    let request = kafka::OffsetFetchRequest { group_id: group, topics: None, ..Default::default() };
    kafka_request!(7, request, |response: OffsetFetch, OffsetFetchResponse| {
        check_code(response.error_code.0)?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        Ok(partition.map_or(-1, |partition| partition.committed_offset))
    })
}

fn heartbeat(member: groups::GroupMemberIdentity) -> groups::GroupHeartbeatRequest {
    groups::GroupHeartbeatRequest {
        member,
        rebalance_timeout_ms: TIMEOUT_MS.into(),
        topics: vec!["unread".to_owned()],
        pattern: String::new(),
        assignor: None,
        owned: Vec::new(),
        hold: false,
    }
}

fn fetch_part(topic: Topic, offset: i64, bytes_max: u32) -> v1::FetchPart {
    v1::FetchPart { topic: topic.id.0, partition: 0, epoch: -1, offset, bytes_max }
}

fn encode_kafka<'m, M: Message<'m>>(version: i16, request: &M) -> Bytes {
    let mut encoder = Encoder::request(M::API, version, 1, Some("test"));
    request.encode(version, &mut encoder);
    encoder.finish().unwrap().concat().into()
}

fn count_batches(bytes: &[u8]) -> i64 {
    iter_batches(bytes).map(Result::unwrap).fold(0, |count, _| count + 1)
}

fn check_code(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(code),
    }
}
