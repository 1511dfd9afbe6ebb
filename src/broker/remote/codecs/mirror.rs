//! The encoding of requests that create mirrored topics, or change their roles or cluster pairs.

use corelog_base::{GatheredBytes, TopicId};
use corelog_cluster::{MetadataRecord, MirrorRequest, decode, encode};
use rkyv::{Archive, Deserialize, Serialize};

use super::archive::WireType;
use super::traits::{RequestCodec, wrong_codec};
use super::v1::TopicSpecV1;
use crate::api::admin::AdminRequest;
use crate::remote::frame::{Frame, FrameError, PeerRequest};
use crate::remote::header::RequestHeader;

/// The codec of [`AdminRequest::Mirror`].
pub(in crate::remote) struct MirrorCodec;

impl RequestCodec for MirrorCodec {
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
        let PeerRequest::Admin(AdminRequest::Mirror(parts)) = request else { wrong_codec() };

        let parts: Vec<_> = parts.iter().map(MirrorRequestV1::new).collect();
        header.encode_with([parts.to_archive()])
    }

    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let parts = Vec::<MirrorRequestV1>::from_archive(body)?
            .into_iter()
            .map(MirrorRequestV1::into_request)
            .collect::<Option<_>>()
            .ok_or(FrameError)?;

        Ok(header.into_frame(PeerRequest::Admin(AdminRequest::Mirror(parts))))
    }
}

/// The wire form of one [`MirrorRequest`].
#[derive(Archive, Serialize, Deserialize)]
struct MirrorRequestV1 {
    /// The topic to create, or `None` if the request creates no topic.
    new_topic: Option<TopicSpecV1>,
    /// The requested mirror target, encoded as a metadata record. A new topic has the id zero. The
    /// record may change a pair of clusters instead.
    record: Vec<u8>,
}

impl MirrorRequestV1 {
    fn new(request: &MirrorRequest) -> Self {
        let (new_topic, record) = match request.clone() {
            MirrorRequest::Create(spec, target) => {
                (Some((&spec).into()), MetadataRecord::Mirror(TopicId::ZERO, target))
            }
            MirrorRequest::Set(id, target) => (None, MetadataRecord::Mirror(id, target)),
            MirrorRequest::Pair(change) => (None, MetadataRecord::Pair(change)),
        };

        let record = encode(&[record]).to_vec();
        Self { new_topic, record }
    }

    /// Decodes the request. Returns `None` if its record is malformed or of an unexpected kind.
    fn into_request(self) -> Option<MirrorRequest> {
        let record = decode(&self.record).ok()?.pop()?;

        match (self.new_topic, record) {
            (Some(spec), MetadataRecord::Mirror(_, target)) => {
                Some(MirrorRequest::Create(spec.into(), target))
            }
            (None, MetadataRecord::Mirror(id, target)) => Some(MirrorRequest::Set(id, target)),
            (None, MetadataRecord::Pair(change)) => Some(MirrorRequest::Pair(change)),
            _ => None,
        }
    }
}
