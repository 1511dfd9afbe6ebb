//! The data that metrics show for a group: follower lag, and the reason for the last election. No
//! decision depends on them.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};

use crate::machine::Consensus;

/// The reason why a replica started an election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum ElectionReason {
    /// The replica is new or has just started, and has known no leader.
    #[default]
    Start,
    /// The previous leader transferred its leadership.
    Transfer,
    /// The connections to the leader's node have closed.
    LeaderLost,
    /// No message from a leader arrived within the election timeout.
    Timeout,
}

/// How far a member lags behind the commit index, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerLag {
    pub node: NodeId,
    /// The number of committed entries that the member lacks.
    pub missing_entries: u64,
    /// The number of entries in the leader's log.
    pub total_entries: u64,
    /// The time since the member last held all committed entries.
    pub time: Duration,
}

impl Consensus {
    /// Returns the reason for the last campaign of the group's local replica.
    pub fn election_reason(&self, group: GroupId) -> ElectionReason {
        match self.groups.get(&group) {
            Some(engine) => engine.election_reason,
            None => ElectionReason::default(),
        }
    }

    /// Returns the lag of each voter and learner that lacks committed entries. Empty unless this
    /// replica leads.
    pub fn follower_lags(
        &self,
        group: GroupId,
        now: Monotonic,
    ) -> impl Iterator<Item = FollowerLag> {
        let engine = self.leading_engine(group);
        engine.into_iter().flat_map(move |engine| {
            let store = engine.raw_node.store();
            let (last_index, _) = store.last_entry();
            let total_entries = (last_index.0 + 1).saturating_sub(store.start_index().0);

            // The members of a quiesced group rarely respond, so the idle time is not lag.
            let was_quiesced = !engine.quiescence_grace(now).is_zero();
            engine.members.others().filter_map(move |peer| {
                let (missing, since) = engine.members.lag(peer, &engine.raw_node)?;
                let time = if was_quiesced && peer.is_reachable() {
                    Duration::ZERO
                } else {
                    now.since(since)
                };

                Some(FollowerLag {
                    node: peer.member.node,
                    missing_entries: missing.min(total_entries),
                    total_entries,
                    time,
                })
            })
        })
    }
}
