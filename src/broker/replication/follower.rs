//! Admission control for the appends that a follower receives from its leader.
//!
//! An admitted append takes the same path as a leader's own: consensus checks it, the shard passes
//! its entries to the log, and consensus acknowledges them once the log reports them as persisted.

use corelog_base::GroupId;
use corelog_consensus::{ConsensusInput, PeerMessage};
use corelog_log::Log;

use super::cx::ReplicationContext;

/// Converts a peer's Raft message into an input for consensus. Returns `None` for an append to a
/// failed log.
///
/// Entries that exceed the memory budget are dropped, and the leader sends them again. The rest of
/// the message still gets a response. The leader needs that response to find the end of this log
/// and to send the commit index, and only committed entries free their memory.
pub(crate) fn admit(
    mut message: PeerMessage,
    cx: &mut ReplicationContext<'_>,
    log: &Log,
) -> Option<ConsensusInput> {
    let group = message.group();
    let yielding = &mut cx.state.yielding;
    if let Some((node, load)) = message.sender_load() {
        yielding.record_peer_load(node, load);
    }

    let Some(previous_index) = message.appends_after() else {
        return Some(ConsensusInput::Peer(message));
    };

    // A failed log accepts nothing, so entries would pile up in consensus.
    if cx.view.conditions.get(group).has_failed() {
        return None;
    }

    if group != GroupId::METADATA {
        // No producer waits for entries that were committed before they were sent.
        if message.is_committed() {
            yielding.record_repair_received();
        } else {
            yielding.record_follower_append(message.entry_bytes());
            log.record_producer();
        }

        if !log.admits_follower_append(group, previous_index) {
            message.drop_entries();
        }
    }

    // A follower with a full disk is sent only what a quorum needs. A long catch-up must still
    // leave disk space for settling.
    if message.is_committed() {
        message.limit_batches(log.bytes_until_low());
    }

    Some(ConsensusInput::Peer(message))
}
