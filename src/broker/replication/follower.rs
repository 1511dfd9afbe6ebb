//! A follower admits its leader's append.
//!
//! The append then takes the same way as a leader's own: consensus checks it, `shard/outputs.rs` hands its entries to
//! the log, and consensus acknowledges them once the log reports them as persisted.

use corelog_base::GroupId;
use corelog_consensus::{In, PeerMessage};
use corelog_log::Log;

use super::cx::Cx;

/// The input for consensus that a peer's message makes, if any.
///
/// Entries that find no memory are dropped, and the leader sends them again. The rest of their message is still
/// answered. Only from that answer does the leader learn where this log ends and say what is committed, and only
/// committed entries leave the memory.
pub(crate) fn admit(mut message: PeerMessage, cx: &mut Cx<'_>, log: &Log) -> Option<In> {
    let group = message.group();
    let yielding = &mut cx.state.yielding;
    if let Some((node, strain)) = message.strain() {
        yielding.hear(node, strain);
    }
    if let Some(after) = message.appends_after() {
        // A failed log takes nothing, so entries would pile up in consensus.
        if cx.view.conditions.of(group).has_failed() {
            return None;
        }
        match message.is_committed() {
            _ if group == GroupId::METADATA => {}
            true => yielding.note_repair_in(),
            false => yielding.note_followed(),
        }
        if group != GroupId::METADATA && !log.may_follow(group, after) {
            message.drop_entries();
        }
        // A leader sends a full follower only what a quorum needs. A long catch-up must still leave room for settling.
        if message.is_committed() {
            message.limit_batches(log.bytes_until_low());
        }
    }
    Some(In::Peer(message))
}
