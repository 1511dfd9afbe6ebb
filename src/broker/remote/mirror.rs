//! A node asks the controller to create mirrored topics or to change roles. Frozen: a change is a new version beside it.
//! Only a cluster of level 6 asks so.

use corelog_base::TopicId;
use corelog_cluster::{MirrorRequest, Record, decode, encode};
use rkyv::{Archive, Deserialize, Serialize};

use super::v1::TopicSpecV1;

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct MirrorRequestV1 {
    /// None if the topic exists.
    new: Option<TopicSpecV1>,
    /// The wanted target as a record of the metadata. The id of a new topic is zero.
    record: Vec<u8>,
}

impl MirrorRequestV1 {
    pub(super) fn new(request: &MirrorRequest) -> Self {
        let (new, id, target) = match request {
            MirrorRequest::Create(spec, target) => (Some(spec.into()), TopicId::ZERO, target),
            MirrorRequest::Set(id, target) => (None, *id, target),
        };
        let record = encode(&[Record::Mirror(id, target.clone())]).to_vec();
        Self { new, record }
    }

    /// None if the record is no target.
    pub(super) fn into_request(self) -> Option<MirrorRequest> {
        let Record::Mirror(id, target) = decode(&self.record).ok()?.pop()? else {
            return None;
        };
        Some(match self.new {
            Some(spec) => MirrorRequest::Create(spec.into(), target),
            None => MirrorRequest::Set(id, target),
        })
    }
}
