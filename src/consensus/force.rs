//! Forced reconfiguration: a group's quorum is permanently lost, and one replica continues with the
//! entries that it has.
//!
//! The decision is recorded in the metadata, and this crate cannot verify it. So the survivor
//! continues under a new replica id, as the only member. Any messages from the lost members are
//! then addressed to a replica that no longer exists, and their votes don't count. The survivor's
//! term is above any that they can have reached, because clients and nodes follow the highest term.
//! New members join as they join any group.
//!
//! A restart may repeat the request long afterwards, because the metadata replay the start of the
//! change before its end. Any later configuration in the log takes precedence: the group may have
//! continued without this replica.

use corelog_base::{EntryKind, HardState, LogIndex, Monotonic, RaftMember, Term};

use crate::api::{ConsensusOutput, GroupSpec, RestoredRaftState, StateLoss};
use crate::configuration::Configuration;
use crate::engine::GroupEngine;

impl GroupEngine {
    /// Starts to make this replica the group's only member, as `survivor` and with at least `term`.
    /// Does nothing if that has already happened, or if the replica has no usable log.
    pub(crate) fn force_configuration(
        &mut self,
        now: Monotonic,
        survivor: RaftMember,
        term: Term,
        out: &mut Vec<ConsensusOutput>,
    ) {
        if is_after_force(self.members.configuration(), survivor)
            || self.recovery.state_loss == StateLoss::Everything
        {
            return;
        }

        self.unquiesce(now, out);
        if index_before_force(&self.raw_node.store().to_restored(), survivor).is_none() {
            // This log is now authoritative, although producers may have written more.
            self.recover_as_leader(out);
            out.push(ConsensusOutput::TailMayBeLost { group: self.group });
        }

        self.pending_force = Some((survivor, term));
        if self.is_leader() {
            // The leader has not detected the loss of its quorum yet. Step down and accept no more
            // proposals, so that the entire log gets flushed.
            let raft = &mut self.raw_node.raft;
            raft.become_follower(raft.term, raft::INVALID_ID);
        }

        self.force_if_flushed();
    }

    /// Requests the engine restart for a pending forced reconfiguration, once the entire log is
    /// durable. The new engine treats all entries as durable. Also called on each tick.
    pub(crate) fn force_if_flushed(&mut self) {
        // The latest proposals may not have reached the store yet.
        let is_stored =
            self.raw_node.raft.raft_log.last_index() == self.raw_node.store().last_entry().0.0;
        let is_flushed = is_stored && self.durable.unflushed.is_empty();

        self.schedule.needs_restart |= self.pending_force.is_some() && is_flushed;
    }

    /// Returns the state from which a new engine starts with `survivor` as the only member.
    pub(crate) fn forced_restart_state(
        &self,
        survivor: RaftMember,
        term: Term,
    ) -> (GroupSpec, RestoredRaftState) {
        let spec = GroupSpec {
            group: self.group,
            replica_id: survivor.id,
            voters: vec![survivor],
            learners: Vec::new(),
        };

        // The log has no entry for this configuration yet. The next target produces one.
        let configuration = Configuration {
            voters: spec.voters.clone(),
            epoch: self.members.configuration().epoch,
            ..Configuration::default()
        };

        let raft = &self.raw_node.raft;
        let restored = self.raw_node.store().to_restored();
        let (configuration_index, hard_state, state_loss) =
            match index_before_force(&restored, survivor) {
                // The request is a repeat, so keep the term, vote and loss. Members that joined
                // since may have voted for others, and may hold more entries.
                Some(index) => {
                    let hard_state = HardState {
                        term: Term(raft.term),
                        vote: raft.vote,
                        commit: LogIndex(raft.raft_log.committed),
                    };
                    (index, hard_state, self.recovery.state_loss)
                }
                None => {
                    let hard_state = HardState {
                        term: term.max(Term(raft.term)),
                        vote: 0,
                        commit: self.applied,
                    };
                    (
                        self.raw_node.store().last_entry().0,
                        hard_state,
                        StateLoss::Nothing,
                    )
                }
            };

        let restored = RestoredRaftState {
            hard_state,
            configuration_entry: Some((configuration_index, configuration.encode())),
            state_loss,
            ..restored
        };
        (spec, restored)
    }
}

/// Returns whether `configuration` dates from the forced reconfiguration to `survivor` or later.
/// Replica ids are assigned in ascending order.
fn is_after_force(configuration: &Configuration, survivor: RaftMember) -> bool {
    configuration
        .members()
        .iter()
        .any(|member| member.id >= survivor.id)
}

/// Returns the index before the first configuration entry that `survivor` wrote, or `None` if the
/// log has no such entry yet.
fn index_before_force(restored: &RestoredRaftState, survivor: RaftMember) -> Option<LogIndex> {
    let mut entries = restored.entries.iter();
    let first = entries.find(|entry| {
        let is_change = entry.kind == EntryKind::Members;
        is_change
            && Configuration::from_entry_data(&entry.data)
                .is_some_and(|configuration| is_after_force(&configuration, survivor))
    })?;
    Some(LogIndex(first.index.0 - 1))
}
