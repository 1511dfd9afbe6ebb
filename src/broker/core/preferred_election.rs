//! Passes an operator's request for a preferred leader election on to all leaders.

use std::rc::Rc;

use corelog_base::NodeId;

use super::core::Core;
use super::transport::FramePriority;
use crate::remote::Frame;
use crate::replication::ReplicationDriver;
use crate::step::message::{METADATA_CORE, MeshMessage};

/// Ends the backoff of leader transfers to `preferred` on all nodes. The messages may be lost.
pub(crate) fn end_backoff_in_cluster(core: &Rc<Core>, preferred: NodeId) {
    for node in core.other_nodes() {
        let frame = Frame::ElectPreferred(preferred).encode();
        core.peers.send(node, METADATA_CORE, FramePriority::Urgent, frame);
    }

    end_backoff_on_node(core, preferred);
}

/// Ends the backoff of leader transfers to `preferred` on all cores of this node.
pub(super) fn end_backoff_on_node(core: &Rc<Core>, preferred: NodeId) {
    core.post_to_other_cores(|| MeshMessage::ElectPreferred(preferred));
    end_backoff_on_core(core, preferred);
}

/// Ends the backoff of leader transfers from this core to `preferred`.
pub(super) fn end_backoff_on_core(core: &Rc<Core>, preferred: NodeId) {
    core.step_replication(|cx| cx.state.end_transfer_backoff(preferred, cx.view.now()));
}
