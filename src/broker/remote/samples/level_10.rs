//! Samples of the frames that nodes send from feature level 10 on.

use bytes::Bytes;

use super::level_4::heartbeat;
use super::parts::{NamedSamples, request_frame};
use crate::LookupService;
use crate::remote::{Frame, PeerRequest};

/// Returns the sample frames that feature level 10 added.
pub(in crate::remote) fn frames() -> NamedSamples<Frame> {
    let lookup = PeerRequest::Lookup(LookupService::Registry, Bytes::from_static(b"schemas"));
    vec![
        ("raft/bundle", Frame::RaftBundle(vec![heartbeat(1), heartbeat(21)])),
        ("registry/lookup", request_frame(lookup)),
    ]
}
