//! What the groups of a core tell about themselves. Nothing here changes them.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Member, Monotonic, NodeId, Term};

use crate::api::{Standing, StateLoss};
use crate::configuration::Configuration;
use crate::machine::Consensus;

impl Consensus {
    /// The last entry that so many voters hold durably, or all if they are fewer, as the leader sees it; 0 if
    /// this replica does not lead.
    pub fn held_by(&self, group: GroupId, count: usize) -> LogIndex {
        let engine = self.groups.get(&group).filter(|engine| engine.leads());
        engine.map_or(LogIndex(0), |engine| {
            if engine.members.is_lone() {
                // The engine is not told of what a leader has that agrees with nobody.
                engine.durable.index
            } else {
                engine.members.held_by(&engine.node, count)
            }
        })
    }

    /// Every voter, as the leader sees it; nobody if this replica does not lead.
    pub fn standings(&self, group: GroupId, now: Monotonic, lag_max: Duration) -> Vec<Standing> {
        let engine = self.groups.get(&group).filter(|engine| engine.leads());
        engine.map_or_else(Vec::new, |engine| {
            let lag_max = (lag_max, engine.patience(now));
            let all = engine.members.standings(&engine.node, now, lag_max);
            all.collect()
        })
    }

    /// The nodes of the followers that still wait for what [`crate::Out::Read`] has asked for. Voters come first.
    pub fn awaits(&self, group: GroupId, from: LogIndex) -> Vec<NodeId> {
        let engine = self.groups.get(&group);
        engine.map_or_else(Vec::new, |engine| engine.awaits(from))
    }

    /// Whether this replica leads, and a follower may be installing its snapshot.
    pub fn rebuilds_follower(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|engine| {
            engine.followers().any(|(peer, progress)| {
                !peer.status.accepts_snapshot || peer.begins > Some(progress.matched)
            })
        })
    }

    /// Whether this leader has sent these entries to a follower, and waits for the answer.
    pub fn are_underway(&self, group: GroupId, entries: &Range<LogIndex>) -> bool {
        let engine = self.groups.get(&group);
        engine.is_some_and(|engine| engine.are_underway(entries))
    }

    /// The group's members, as its log has said them here. None if there is no such group.
    pub fn configuration(&self, group: GroupId) -> Option<&Configuration> {
        let engine = self.groups.get(&group);
        engine.map(|engine| engine.members.configuration())
    }

    /// The last index at which the group's log may start so that no member needs a snapshot.
    pub fn compactable(&self, group: GroupId) -> LogIndex {
        let engine = self.groups.get(&group);
        engine.map_or(LogIndex(0), |engine| engine.compactable())
    }

    /// The last index at which the group's log may start at all. A member that lacks what lies before gets a snapshot.
    pub fn removable(&self, group: GroupId) -> LogIndex {
        let engine = self.groups.get(&group);
        engine.map_or(LogIndex(0), |engine| engine.removable())
    }

    /// The last entry of a group's log here. None if there is no such group, or its log is of no use.
    pub fn last(&self, group: GroupId) -> Option<(Term, LogIndex)> {
        let engine = self.groups.get(&group);
        let engine = engine.filter(|engine| engine.lost_state.forgot != StateLoss::Everything)?;
        let (index, term) = engine.node.store().last();
        // The terms of a fork say nothing, and any other log is the better one to go on with.
        Some((
            if engine.lost_state.is_forked {
                Term(0)
            } else {
                term
            },
            index,
        ))
    }

    /// The groups in which this replica refuses a leader: see [`crate::Out::Contradicted`].
    /// With each comes the replica that was refused last.
    pub fn contradicted(&self) -> impl Iterator<Item = (GroupId, Member)> {
        let all = self.shared.iter();
        all.filter_map(|group| Some((*group, self.refused(*group)?)))
    }

    pub fn refused(&self, group: GroupId) -> Option<Member> {
        let engine = self.groups.get(&group)?;
        engine.members.member(engine.contradiction.last()?)
    }
}
