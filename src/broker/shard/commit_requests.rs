//! Decides which followers need each commit promptly, and reports that to their leaders. The others
//! learn of it with the next append or heartbeat. See `commit_notice.rs` of consensus.

use corelog_base::GroupId;
use corelog_cluster::LEVEL_OF_DEFERRED_COMMITS;
use corelog_consensus::{CommitPolicy, ConsensusInput, PeerMessage};

use super::shard::Shard;
use crate::step::effects::Effects;

impl Shard {
    /// Gives consensus the commit policy of the cluster's feature level.
    pub(super) fn update_commit_policy(&mut self) {
        let is_deferred = self.image.feature_level() >= LEVEL_OF_DEFERRED_COMMITS;
        let policy = if is_deferred { CommitPolicy::Deferred } else { CommitPolicy::Prompt };
        self.raft.consensus.set_commit_policy(policy);
    }

    /// Adds to a follower's outgoing Raft message whether it awaits commits: for its readers, or
    /// because only committed entries can be settled and free their memory.
    pub(super) fn add_commit_request(&mut self, message: &mut PeerMessage) {
        if self.raft.consensus.commit_policy() == CommitPolicy::Prompt {
            return;
        }

        let group = message.group();
        message.set_awaits_commits(|| {
            let Some(replica) = self.replicas.get_mut(&group) else {
                return false;
            };
            replica.has_readers(&self.env) || self.env.log.is_short_of_memory()
        });
    }

    /// Records a fetch that a follower may serve. The first of its readers makes the follower
    /// request the commit index, and from then on each of its responses does.
    pub(super) fn record_follower_read(&mut self, group: GroupId, effects: &mut Effects) {
        let Some(replica) = self.replicas.get_mut(&group) else {
            return;
        };
        if !replica.is_follower() {
            return;
        }

        if !replica.has_readers(&self.env) {
            effects.consensus_inputs.push(ConsensusInput::RequestCommit { group });
        }
        replica.record_follower_read(self.env.rt.now());
    }
}
