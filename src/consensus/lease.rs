//! When a quorum last followed a leader, for answers that the leader gives from memory.
//!
//! A follower's answer may have waited in a socket for seconds: the leader was stopped, another one was elected, and the
//! first one wakes to old answers. So an answer shows only that its sender followed when the *heartbeat* was sent. Each
//! heartbeat carries the number of its round, which is the time at which that round started, and the answer carries the
//! number back.

use corelog_base::{Member, Monotonic};

use crate::engine::Engine;

impl Engine {
    /// Heartbeats carry a higher number from now on, even if the clock has not moved.
    pub(crate) fn start_round(&mut self, now: Monotonic) {
        self.members.round = now.0.max(self.members.round + 1);
    }

    /// The start of the last round that a quorum has answered. None before the first one, and during a leader transfer.
    pub(crate) fn followed_at(&self, now: Monotonic) -> Option<Monotonic> {
        // The voters elect the successor at once, however recently they have heard this leader.
        if self.node.raft.lead_transferee.is_some() {
            return None;
        }
        let answered = |voter: &Member| {
            if voter.id == self.node.raft.id {
                return now.0;
            }
            // A replica that has lost its state may have voted for another leader before.
            let peer = self
                .members
                .get(voter.id)
                .filter(|peer| peer.lost_state.is_intact());
            peer.map_or(0, |peer| peer.lost_state.answered().min(now.0))
        };
        let by_quorum = |voters: &[Member]| {
            let mut rounds: Vec<u64> = voters.iter().map(answered).collect();
            rounds.sort_unstable_by(|a, b| b.cmp(a));
            rounds.get(voters.len() / 2).copied()
        };
        // Only a joint configuration has voters from before.
        let voters = self.members.configuration();
        let round = [&voters.voters, &voters.before]
            .into_iter()
            .filter_map(|voters| by_quorum(voters))
            .min();
        round.filter(|round| *round > 0).map(Monotonic)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raft::prelude::MessageType;

    use crate::machine_test::{GROUP, NOW};
    use crate::peers_test::{from_peer, leader_of_three};
    use crate::{In, Out};

    /// The leader was stopped for five seconds, and the answer has waited in a socket.
    #[test]
    fn a_lease_counts_from_when_the_heartbeat_was_sent() {
        let mut consensus = leader_of_three();
        assert_eq!(consensus.followed_at(GROUP, NOW), None);
        let sent = NOW + Duration::from_secs(1);
        let mut out = Vec::new();
        for _ in 0..2 {
            consensus.step(sent, In::Tick, &mut out);
            consensus.flush(sent, &mut out);
        }
        let heartbeat = out.iter().find_map(|out| match out {
            Out::Send { message, .. }
                if message.raft.get_msg_type() == MessageType::MsgHeartbeat =>
            {
                Some(&message.raft)
            }
            _ => None,
        });
        let context = heartbeat.unwrap().context.clone();
        let woken = sent + Duration::from_secs(5);
        let answer = from_peer(MessageType::MsgHeartbeatResponse, 2, |m| {
            (m.index, m.context) = (4, context)
        });
        consensus.step(woken, answer, &mut out);
        let followed = consensus.followed_at(GROUP, woken).unwrap();
        assert!(followed >= sent && followed.since(sent) < Duration::from_micros(1));
    }
}
