//! What a listener asks before it tells a client that a partition has no leader, or names one that may have just died.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_rt::timeout;

use crate::Broker;
use crate::api::PartitionKey;
use crate::core::witness;
use crate::view::routing;

/// How long one change of a partition's leader may hold up answers on one core. The elections after the loss of a node
/// that led a thousand partitions end within this time.
pub const LEADER_WAIT_MAX: Duration = Duration::from_millis(500);
/// Between two checks whether a node that has not answered is lost.
const LOST_LOOK: Duration = Duration::from_millis(1);

impl Broker {
    /// For a partition that has no leader, or one that is not ready: whether that is likely to pass in a moment. It is if
    /// a quorum of several replicas can be reached, for [`LEADER_WAIT_MAX`] from the first call after each change.
    pub fn expects_leader(&self, key: PartitionKey) -> bool {
        let Some(group) = self.0.view(|view| routing::electable(view, key)) else {
            return false;
        };
        let now = self.0.rt.now();
        let shard = &self.0.shard;
        let since = shard.with(|shard| shard.leaders_mut().awaited_since(group, now));
        now.since(since) < LEADER_WAIT_MAX
    }

    /// The nodes that this one has lost within so long a time.
    pub fn lost_within(&self, time: Duration) -> Vec<NodeId> {
        self.0.view(|view| {
            let lost = view.status.lost();
            let lately = lost.filter(|(_, at)| view.now().since(*at) < time);
            lately.map(|(node, _)| node).collect()
        })
    }

    /// Waits until each other node has answered a question, or this core knows that it is lost. False if that takes
    /// longer than `limit`. Nobody is asked below feature level 5.
    pub async fn call_roll(&self, limit: Duration) -> bool {
        let here = &self.0;
        if !witness::can_ask(here) {
            return true;
        }
        let called = async {
            let mut silent = here.other_nodes();
            silent.retain(|node| here.can_reach(*node));
            let answers = witness::ask_all(here, &[]).await;
            silent.retain(|node| answers.iter().all(|(answered, _)| answered != node));
            // This core's connections may end before those of the core that tells which nodes are lost.
            while silent.iter().any(|node| here.can_reach(*node)) {
                here.rt.sleep(LOST_LOOK).await;
            }
        };
        timeout(&here.rt, limit, called).await.is_ok()
    }
}
