//! A leader asks a follower before it sends entries again.
//!
//! The engine takes each answer to a heartbeat as leave to send: its probe once more, or one more append beyond a full
//! window. But heartbeats overtake appends, and need no flush. So the slower a link or a disk, the more it would get, and the
//! appends of all other groups would wait behind that. Here such an answer causes an append without entries instead. It
//! travels behind the others, so its own answer says whether they have arrived.

use raft::ProgressState;
use raft::prelude::{Message, MessageType};

use crate::engine::Engine;

/// Whether a follower was asked if its entries have arrived.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Question {
    #[default]
    None,
    Open,
    /// An append was answered since, and the engine has not acted on that.
    Answered,
}

impl Engine {
    /// Before a message is validated. A follower with another history gives answers that make no sense, and only the
    /// entries of a probe show it the contradiction.
    pub(crate) fn note_answer(&mut self, message: &Message) {
        if message.get_msg_type() == MessageType::MsgAppendResponse
            && let Some(peer) = self.members.get_mut(message.from)
            && peer.question == Question::Open
        {
            peer.question = Question::Answered;
        }
    }

    /// Gives a follower's answer to the engine of its leader.
    pub(crate) fn see_answer(&mut self, answer: Message) {
        let from = answer.from;
        let is_answered = self.set_question(from, Question::None) == Question::Answered;
        if answer.get_msg_type() == MessageType::MsgHeartbeatResponse {
            let Some(question) = self.question_for(from).filter(|_| !is_answered) else {
                return self.see(answer);
            };
            self.set_question(from, Question::Open);
            return self.node.raft.msgs.push(question);
        }
        let progress = self.node.raft.prs().get(from);
        // The engine ignores an answer that tells it nothing new. This one says that the probe has not been taken.
        let is_lost = progress.is_some_and(|known| {
            known.state == ProgressState::Probe && !answer.reject && answer.index <= known.matched
        });
        self.see(answer);
        if is_answered
            && is_lost
            && let Some(progress) = self.node.raft.mut_prs().get_mut(from)
        {
            progress.resume();
            self.node.raft.send_append(from);
        }
    }

    /// Gives the state before.
    fn set_question(&mut self, id: u64, question: Question) -> Question {
        let peer = self.members.get_mut(id);
        peer.map_or(Question::None, |peer| {
            std::mem::replace(&mut peer.question, question)
        })
    }

    /// None unless the follower owes an answer before it may get more entries.
    fn question_for(&self, to: u64) -> Option<Message> {
        let raft = &self.node.raft;
        let progress = raft.prs().get(to).filter(|known| known.is_paused())?;
        let mut question = Message::default();
        question.set_msg_type(MessageType::MsgAppend);
        (question.from, question.to, question.term) = (raft.id, to, raft.term);
        question.index = progress.next_idx.checked_sub(1)?;
        // The term is unknown before the start of the log: then the follower needs a snapshot.
        let term = raft.raft_log.term(question.index).ok();
        question.log_term = term.filter(|term| *term > 0 || question.index == 0)?;
        question.commit = raft.raft_log.committed;
        Some(question)
    }
}

#[cfg(test)]
mod tests {
    use raft::prelude::MessageType::{self, MsgAppend, MsgAppendResponse, MsgHeartbeatResponse};

    use crate::machine_test::{NOW, propose};
    use crate::peers_test::{from_peer, leader_of_three};
    use crate::{Consensus, In, Out};

    /// Of each append to a follower: the entry that it follows, and how many it brings.
    fn sent(consensus: &mut Consensus, to: u64, input: In) -> Vec<(u64, usize)> {
        let mut out = Vec::new();
        consensus.step(NOW, input, &mut out);
        consensus.flush(NOW, &mut out);
        let messages = out.iter().filter_map(|out| match out {
            Out::Send { message, .. } => Some(&message.raft),
            _ => None,
        });
        let appends = messages.filter(|m| m.to == to && m.get_msg_type() == MsgAppend);
        appends.map(|m| (m.index, m.entries.len())).collect()
    }

    fn answer(from: u64, kind: MessageType, index: u64, reject: bool) -> In {
        from_peer(kind, 2, |m| {
            (m.from, m.index, m.reject, m.reject_hint) = (from, index, reject, 4);
        })
    }

    /// Follower 12 has entry 4, and is sent the next 64 in as many appends. One more entry waits.
    fn with_full_window() -> Consensus {
        let mut consensus = leader_of_three();
        let appends = (3..68).flat_map(|base| sent(&mut consensus, 12, propose(base, 1)));
        assert_eq!(appends.count(), 64);
        consensus
    }

    #[test]
    fn heartbeats_do_not_widen_a_full_window() {
        let consensus = &mut with_full_window();
        let mut hear = |kind, index| sent(consensus, 12, answer(12, kind, index, false));
        assert_eq!(hear(MsgHeartbeatResponse, 4), [(68, 0)]);
        assert_eq!(hear(MsgHeartbeatResponse, 4), [(68, 0)]);
        assert_eq!(hear(MsgAppendResponse, 5), [(68, 1)]);
    }

    #[test]
    fn a_probe_is_repeated_once_it_is_known_to_be_lost() {
        let consensus = &mut with_full_window();
        let mut hear = |kind, index, reject| sent(consensus, 12, answer(12, kind, index, reject));
        assert_eq!(hear(MsgHeartbeatResponse, 4, false), [(68, 0)]);
        assert_eq!(hear(MsgAppendResponse, 68, true), [(4, 65)]);
        assert_eq!(hear(MsgHeartbeatResponse, 4, false), [(4, 0)]);
        assert_eq!(hear(MsgHeartbeatResponse, 4, false), [(4, 0)]);
        assert_eq!(hear(MsgAppendResponse, 4, false), [(4, 65)]);
        // The answer to the second question, or that of a follower without room for the entries.
        assert_eq!(hear(MsgAppendResponse, 4, false), []);
    }
}
