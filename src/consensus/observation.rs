//! What metrics show of a group: how far its followers lag, and why its leader was elected. No decision depends on it.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};

use crate::machine::Consensus;

/// Why a replica has campaigned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum ElectionReason {
    /// The replica is new or has just started, and has known no leader.
    #[default]
    Start,
    /// The leader has handed over.
    Transfer,
    /// The connections to the leader's node have closed.
    LeaderLost,
    /// No leader was heard within the election timeout.
    Timeout,
}

/// A member that lacks committed entries, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerLag {
    pub node: NodeId,
    pub entries: u64,
    /// How many entries the leader's log has.
    pub of_entries: u64,
    /// Since it last had all that was committed.
    pub time: Duration,
}

impl Consensus {
    /// Of this replica's last campaign.
    pub fn election_reason(&self, group: GroupId) -> ElectionReason {
        let engine = self.groups.get(&group);
        engine.map_or_else(ElectionReason::default, |engine| engine.elected_for)
    }

    /// Voters and learners alike; nobody if this replica does not lead.
    pub fn lags(&self, group: GroupId, now: Monotonic) -> impl Iterator<Item = FollowerLag> {
        let engine = self.groups.get(&group).filter(|engine| engine.leads());
        engine.into_iter().flat_map(move |engine| {
            let store = engine.node.store();
            let of_entries = (store.last().0.0 + 1).saturating_sub(store.start().0);
            // The members of a group that was quiesced have had no reason to say anything.
            let has_rested = !engine.patience(now).is_zero();
            engine.members.others().filter_map(move |peer| {
                let (entries, since) = engine.members.lag(peer, &engine.node)?;
                let time = if has_rested && peer.is_there() {
                    Duration::ZERO
                } else {
                    now.since(since)
                };
                Some(FollowerLag {
                    node: peer.member.node,
                    entries: entries.min(of_entries),
                    of_entries,
                    time,
                })
            })
        })
    }
}
