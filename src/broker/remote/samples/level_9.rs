//! Samples of the frames that nodes send from feature level 9 on.

use corelog_base::{GroupId, LeaderEpoch, Offset, TimestampMs};
use corelog_record::{BatchBuilder, Codec};

use super::parts::{NamedSamples, request_frame};
use crate::remote::{ConditionalAppend, ForwardedRequest, Frame, PeerRequest};

/// Returns the sample frames that feature level 9 added.
pub(in crate::remote) fn frames() -> NamedSamples<Frame> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.stamp(Offset(3), LeaderEpoch(0));
    batch.push(TimestampMs(4), Some(b"k"), Some(b"v"), &[]).unwrap();
    let batch = batch.finish();

    let header = corelog_record::verify_batch(&batch).unwrap();
    let append = ConditionalAppend { group: GroupId(1), generation: 2, header, batch };
    let request = PeerRequest::Forwarded(ForwardedRequest::AppendIfUnchanged(append));
    vec![("registry/append", request_frame(request))]
}
