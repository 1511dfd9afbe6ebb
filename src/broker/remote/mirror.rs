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
    /// From level 7 on, it may be the change of a pair of clusters instead.
    record: Vec<u8>,
}

impl MirrorRequestV1 {
    pub(super) fn new(request: &MirrorRequest) -> Self {
        let (new, record) = match request.clone() {
            MirrorRequest::Create(spec, target) => {
                (Some((&spec).into()), Record::Mirror(TopicId::ZERO, target))
            }
            MirrorRequest::Set(id, target) => (None, Record::Mirror(id, target)),
            MirrorRequest::Pair(change) => (None, Record::Pair(change)),
        };
        let record = encode(&[record]).to_vec();
        Self { new, record }
    }

    /// None if the record is of another kind.
    pub(super) fn into_request(self) -> Option<MirrorRequest> {
        Some(match (self.new, decode(&self.record).ok()?.pop()?) {
            (Some(spec), Record::Mirror(_, target)) => MirrorRequest::Create(spec.into(), target),
            (None, Record::Mirror(id, target)) => MirrorRequest::Set(id, target),
            (None, Record::Pair(change)) => MirrorRequest::Pair(change),
            _ => return None,
        })
    }
}
