//! Flow control: a leader checks what a follower has received before it resends entries.
//!
//! raft-rs treats each heartbeat response as permission to send: it repeats its probe, or sends one
//! more append beyond a full window. But heartbeats overtake appends, and need no flush. So the
//! slower a link or a disk, the more data it would get, and the appends of all other groups would
//! queue behind that data.
//!
//! Here, such a response triggers a *delivery check* instead, which is an append without entries.
//! It travels behind the earlier appends, so its response shows whether they have arrived.

use raft::ProgressState;
use raft::prelude::{Message, MessageType};

use crate::engine::GroupEngine;

/// The state of the empty append by which a leader checks whether earlier entries have reached a
/// follower.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum DeliveryCheck {
    /// No check is in progress.
    #[default]
    None,
    /// The check was sent, and no append response has arrived since.
    Sent,
    /// An append response has arrived since the check, and the leader has not acted on it yet.
    Responded,
}

impl GroupEngine {
    /// Marks the sender's delivery check as responded to, if `message` is an append response.
    ///
    /// This runs before validation. A follower with a conflicting history sends invalid responses,
    /// and only the entries of a repeated probe let it detect the contradiction.
    pub(crate) fn record_append_response(&mut self, message: &Message) {
        if message.get_msg_type() == MessageType::MsgAppendResponse
            && let Some(peer) = self.members.get_mut(message.from)
            && peer.delivery_check == DeliveryCheck::Sent
        {
            peer.delivery_check = DeliveryCheck::Responded;
        }
    }

    /// Passes a follower's response to raft-rs. If replication to the follower is paused, a
    /// heartbeat response triggers a delivery check instead.
    pub(crate) fn step_follower_response(&mut self, response: Message) {
        let from = response.from;
        let previous_check = self.replace_delivery_check(from, DeliveryCheck::None);
        let has_responded = previous_check == DeliveryCheck::Responded;

        if response.get_msg_type() == MessageType::MsgHeartbeatResponse {
            if !has_responded && let Some(check) = self.build_delivery_check(from) {
                self.replace_delivery_check(from, DeliveryCheck::Sent);
                self.raw_node.raft.msgs.push(check);
            } else {
                self.step_raft(response);
            }
            return;
        }

        let progress = self.raw_node.raft.prs().get(from);
        // raft-rs ignores a response that acknowledges nothing new. But such a response shows that
        // the follower has not appended the probe.
        let is_probe_lost = progress.is_some_and(|progress| {
            progress.state == ProgressState::Probe
                && !response.reject
                && response.index <= progress.matched
        });

        self.step_raft(response);
        if has_responded
            && is_probe_lost
            && let Some(progress) = self.raw_node.raft.mut_prs().get_mut(from)
        {
            progress.resume();
            self.raw_node.raft.send_append(from);
        }
    }

    /// Sets the state of the delivery check for replica `id`, and returns the previous state.
    fn replace_delivery_check(&mut self, id: u64, state: DeliveryCheck) -> DeliveryCheck {
        match self.members.get_mut(id) {
            Some(peer) => std::mem::replace(&mut peer.delivery_check, state),
            None => DeliveryCheck::None,
        }
    }

    /// Builds an empty append for follower `to`. Returns `None` unless replication to it is paused
    /// until it responds.
    fn build_delivery_check(&self, to: u64) -> Option<Message> {
        let raft = &self.raw_node.raft;
        let progress = raft.prs().get(to)?;
        if !progress.is_paused() {
            return None;
        }

        // The term is unknown before the start of the log: then the follower needs a snapshot.
        let index = progress.next_idx.checked_sub(1)?;
        let log_term = raft.raft_log.term(index).ok()?;
        if log_term == 0 && index > 0 {
            return None;
        }

        let mut append = Message::default();
        append.set_msg_type(MessageType::MsgAppend);
        append.from = raft.id;
        append.to = to;
        append.term = raft.term;
        append.index = index;
        append.log_term = log_term;
        append.commit = raft.raft_log.committed;
        Some(append)
    }
}

#[cfg(test)]
mod tests {
    use raft::prelude::MessageType::{self, MsgAppend, MsgAppendResponse, MsgHeartbeatResponse};

    use crate::machine_test::{NOW, propose};
    use crate::peers_test::{from_peer, leader_of_three};
    use crate::{Consensus, ConsensusInput, ConsensusOutput};

    /// Steps `input`, and returns the previous index and the entry count of each append to follower
    /// `to`.
    fn sent_appends(
        consensus: &mut Consensus,
        to: u64,
        input: ConsensusInput,
    ) -> Vec<(u64, usize)> {
        let mut out = Vec::new();
        consensus.step(NOW, input, &mut out);
        consensus.flush(NOW, &mut out);

        let messages = out.iter().filter_map(|output| match output {
            ConsensusOutput::Send { message, .. } => Some(&message.raft),
            _ => None,
        });
        let appends = messages.filter(|m| m.to == to && m.get_msg_type() == MsgAppend);
        appends.map(|m| (m.index, m.entries.len())).collect()
    }

    fn response(from: u64, kind: MessageType, index: u64, reject: bool) -> ConsensusInput {
        from_peer(kind, 2, |m| {
            m.from = from;
            m.index = index;
            m.reject = reject;
            m.reject_hint = 4;
        })
    }

    /// Returns a leader whose follower 12 has entry 4 and 64 appends in flight. One more entry
    /// waits.
    fn with_full_window() -> Consensus {
        let mut consensus = leader_of_three();
        let appends = (3..68).flat_map(|base| sent_appends(&mut consensus, 12, propose(base, 1)));
        assert_eq!(appends.count(), 64);
        consensus
    }

    #[test]
    fn heartbeats_do_not_widen_a_full_window() {
        let consensus = &mut with_full_window();
        let mut receive =
            |kind, index| sent_appends(consensus, 12, response(12, kind, index, false));

        assert_eq!(receive(MsgHeartbeatResponse, 4), [(68, 0)]);
        assert_eq!(receive(MsgHeartbeatResponse, 4), [(68, 0)]);
        assert_eq!(receive(MsgAppendResponse, 5), [(68, 1)]);
    }

    #[test]
    fn a_probe_is_repeated_once_it_is_known_to_be_lost() {
        let consensus = &mut with_full_window();
        let mut receive =
            |kind, index, reject| sent_appends(consensus, 12, response(12, kind, index, reject));

        assert_eq!(receive(MsgHeartbeatResponse, 4, false), [(68, 0)]);
        assert_eq!(receive(MsgAppendResponse, 68, true), [(4, 65)]);
        assert_eq!(receive(MsgHeartbeatResponse, 4, false), [(4, 0)]);
        assert_eq!(receive(MsgHeartbeatResponse, 4, false), [(4, 0)]);
        assert_eq!(receive(MsgAppendResponse, 4, false), [(4, 65)]);
        // This is the response to the second check, or that of a follower without space for the
        // entries.
        assert_eq!(receive(MsgAppendResponse, 4, false), []);
    }
}
