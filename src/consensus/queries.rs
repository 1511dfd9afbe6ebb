//! Read-only queries about the Raft groups of a core.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Monotonic, NodeId, RaftMember, Term};
use smallvec::SmallVec;

use crate::api::{RaftStatus, StateLoss};
use crate::configuration::Configuration;
use crate::engine::GroupEngine;
use crate::machine::Consensus;

impl Consensus {
    /// Returns the last entry that is durable on `count` voters, or on all voters if there are
    /// fewer. Returns 0 unless this replica leads.
    pub fn replicated_to(&self, group: GroupId, count: usize) -> LogIndex {
        let Some(engine) = self.leading_engine(group) else {
            return LogIndex(0);
        };

        if engine.members.is_sole_member() {
            // The single-voter fast path bypasses raft-rs, whose progress is therefore stale.
            engine.durable.index
        } else {
            engine.members.replicated_to(&engine.raw_node, count)
        }
    }

    /// Returns the status of every voter. A voter is in sync if it is intact and has caught up
    /// within `lag_max`. Empty unless this replica leads.
    pub fn voter_statuses(
        &self,
        group: GroupId,
        now: Monotonic,
        lag_max: Duration,
    ) -> SmallVec<[RaftStatus; 3]> {
        let Some(engine) = self.leading_engine(group) else {
            return SmallVec::new();
        };

        let lag_max = engine.peer_timeout(lag_max, now);
        engine.members.voter_statuses(&engine.raw_node, now, lag_max).collect()
    }

    /// Returns the nodes of the followers that still wait for the
    /// [`crate::ConsensusOutput::ReadEntries`] that starts at `from`, voters first.
    pub fn nodes_waiting_for(&self, group: GroupId, from: LogIndex) -> Vec<NodeId> {
        match self.groups.get(&group) {
            Some(engine) => engine.nodes_waiting_for(from),
            None => Vec::new(),
        }
    }

    /// Returns whether this replica leads, and a follower may be installing its snapshot.
    pub fn is_rebuilding_follower(&self, group: GroupId) -> bool {
        let Some(engine) = self.groups.get(&group) else {
            return false;
        };

        engine.followers().any(|(peer, progress)| {
            let is_behind_snapshot =
                peer.snapshot_index.is_some_and(|index| index > progress.matched);
            // A follower accepts no snapshot while it installs one.
            !peer.status.accepts_snapshot || is_behind_snapshot
        })
    }

    /// Returns whether this leader has sent `entries` to a follower, and waits for the response.
    pub fn are_in_flight(&self, group: GroupId, entries: &Range<LogIndex>) -> bool {
        let engine = self.groups.get(&group);
        engine.is_some_and(|engine| engine.are_in_flight(entries))
    }

    /// Returns the configuration that the local replica has applied, or `None` if there is no such
    /// group.
    pub fn configuration(&self, group: GroupId) -> Option<&Configuration> {
        let engine = self.groups.get(&group);
        engine.map(|engine| engine.members.configuration())
    }

    /// Returns the highest index at which the group's log may start without any member needing a
    /// snapshot.
    pub fn log_start_max_for_all(&self, group: GroupId) -> LogIndex {
        let engine = self.groups.get(&group);
        engine.map_or(LogIndex(0), |engine| engine.log_start_max_for_all())
    }

    /// Returns the highest index at which the group's log may start, regardless of other members. A
    /// member that lacks earlier entries then gets a snapshot.
    pub fn log_start_max(&self, group: GroupId) -> LogIndex {
        let engine = self.groups.get(&group);
        engine.map_or(LogIndex(0), |engine| engine.log_start_max())
    }

    /// Returns the term and index of the last entry in the local log. The term is 0 for a forked
    /// log. Returns `None` if there is no such group, or its log is unusable.
    pub fn last_entry(&self, group: GroupId) -> Option<(Term, LogIndex)> {
        let engine = self.groups.get(&group)?;
        if engine.recovery.state_loss == StateLoss::Everything {
            return None;
        }

        let (index, term) = engine.raw_node.store().last_entry();
        // The terms of a forked log are meaningless, so any other log must rank higher.
        if engine.recovery.is_forked {
            return Some((Term(0), index));
        }

        Some((term, index))
    }

    /// Returns each group in which this replica refuses a leader, with the most recently refused
    /// one. See [`crate::ConsensusOutput::Contradicted`].
    pub fn contradicted_groups(&self) -> impl Iterator<Item = (GroupId, RaftMember)> {
        self.replicated.iter().filter_map(|group| Some((*group, self.refused_leader(*group)?)))
    }

    /// Returns the last leader that this replica has refused for contradicting committed entries,
    /// if it still refuses one.
    pub fn refused_leader(&self, group: GroupId) -> Option<RaftMember> {
        let engine = self.groups.get(&group)?;
        engine.members.locate(engine.contradiction.last_refused()?)
    }

    /// Returns whether this replica leads `group`, or follows a leader.
    pub fn has_leader(&self, group: GroupId) -> bool {
        let engine = self.groups.get(&group);
        engine.is_some_and(|engine| engine.raw_node.raft.leader_id != raft::INVALID_ID)
    }

    /// Returns the engine of `group` if the local replica leads it.
    pub(crate) fn leading_engine(&self, group: GroupId) -> Option<&GroupEngine> {
        match self.groups.get(&group) {
            Some(engine) if engine.is_leader() => Some(engine),
            _ => None,
        }
    }
}
