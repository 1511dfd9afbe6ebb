//! The checks that a listener makes before it reports a partition as leaderless, or names a leader
//! that may have just died. Also the transfer of one leadership.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_rt::timeout;

use crate::Broker;
use crate::api::PartitionKey;
use crate::core::{preferred_election, witness};
use crate::replication::transfer;

/// How long one change of a partition's leader may delay responses on one core. The elections after
/// the loss of a node that led a thousand partitions end within this time.
pub const LEADER_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often a liveness probe checks whether a node that did not respond has been marked as
/// unreachable.
const REACHABILITY_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Broker {
    /// Returns whether a partition without a ready leader is likely to have one in a moment. That
    /// requires several replicas, of which a quorum is reachable. It holds for [`LEADER_WAIT_MAX`]
    /// from the first call after each change of leader.
    pub fn expects_leader(&self, key: PartitionKey) -> bool {
        let Some(group) = self.0.view(|view| view.electable_group(key)) else {
            return false;
        };

        let now = self.0.rt.now();
        let shard = &self.0.shard;
        let since = shard.with(|shard| shard.leaders_mut().awaited_since(group, now));
        now.since(since) < LEADER_WAIT_MAX
    }

    /// Transfers the leadership of one of this core's partitions to the voter on `node`. Returns
    /// whether another node leads afterwards. Unlike after [`Broker::transfer_leaderships`], this
    /// replica can lead again, so the simulator can cause any number of elections.
    pub async fn transfer_leadership(&self, key: PartitionKey, node: NodeId) -> bool {
        let target = self.0.view(|view| {
            let group = view.group_of(key).ok()?;
            let voters = &view.consensus.configuration(group)?.voters;
            let voter = voters.iter().find(|voter| voter.node == node)?;
            Some((group, Some(voter.id)))
        });
        transfer::run(&self.0, Vec::from_iter(target)).await
    }

    /// Requests all leaders to return partitions to their preferred replicas on `node`, even if
    /// earlier transfers to that node have failed. The request may be lost, so repeat it.
    pub fn request_preferred_election(&self, node: NodeId) {
        preferred_election::end_backoff_in_cluster(&self.0, node);
    }

    /// Returns the nodes that have become unreachable within the last `window`.
    pub fn recently_lost_nodes(&self, window: Duration) -> Vec<NodeId> {
        self.0.view(|view| {
            view.status
                .unreachable_nodes()
                .filter(|(_, lost_at)| view.now().since(*lost_at) < window)
                .map(|(node, _)| node)
                .collect()
        })
    }

    /// Pings all other nodes, and waits until each has responded or is marked as unreachable.
    /// Returns `false` if that takes longer than `wait_max`.
    pub async fn probe_liveness(&self, wait_max: Duration) -> bool {
        let core = &self.0;
        let all_accounted_for = async {
            let mut silent_nodes = core.other_nodes();
            silent_nodes.retain(|node| core.can_reach(*node));
            // A witness request about no nodes serves as the ping.
            let reports = witness::query_witnesses(core, &[]).await;
            silent_nodes.retain(|node| reports.iter().all(|(responder, _)| responder != node));

            // This core's connections may close before those of the metadata core, which decides
            // which nodes are unreachable.
            while silent_nodes.iter().any(|node| core.can_reach(*node)) {
                core.rt.sleep(REACHABILITY_POLL_INTERVAL).await;
            }
        };

        timeout(&core.rt, wait_max, all_accounted_for).await.is_ok()
    }
}
