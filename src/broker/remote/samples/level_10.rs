//! Samples of the frames that nodes send from feature level 10 on.

use super::level_4::heartbeat;
use super::parts::NamedSamples;
use crate::remote::Frame;

/// Returns the sample frames that feature level 10 added.
pub(in crate::remote) fn frames() -> NamedSamples<Frame> {
    vec![("raft/bundle", Frame::RaftBundle(vec![heartbeat(1), heartbeat(21)]))]
}
