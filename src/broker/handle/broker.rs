//! The broker as the listeners of one core see it: a handle that plans, asks the owning cores, and
//! gathers. It lives on one core, like everything that it reaches.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CoreId, Monotonic, NodeId, TimestampMs};
use corelog_cluster::Image;
use corelog_log::{Fill, Kind};
use corelog_rt::{BoxFuture, Runtime, timeout};

use crate::api::{Leadership, PartitionKey};
use crate::core::{Core, Opened, Setup, compare_clocks, inbox};
use crate::replication::transfer::hand_over;
use crate::status::cluster::{Behind, ClusterHealth};

/// How often a task that waits for readiness checks it.
const READY_LOOK: Duration = Duration::from_millis(20);
/// The same for a task that waits until a leader resigns.
const LEADER_LOOK: Duration = Duration::from_millis(50);
/// How long a stop waits for work on a disk that takes nothing.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(5);

/// A core's broker. Clones share it.
pub struct Broker(pub(crate) Rc<Core>);

impl Clone for Broker {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl Opened {
    /// Starts the core's tasks and brings up its groups. Core 0 replays the metadata first and
    /// tells the others; [`Broker::ready`] says when all is up.
    ///
    /// # Errors
    /// Corrupt or lost metadata, on core 0: the boot must stop.
    pub fn start(self) -> BoxFuture<'static, Result<Broker, String>> {
        Box::pin(async move { self.serve().await.map(Broker) })
    }
}

impl Broker {
    /// Opens the core's log. Nothing new is promised before [`Opened::start`].
    ///
    /// # Errors
    /// What the log says.
    pub fn open(
        rt: Runtime,
        setup: Setup,
    ) -> BoxFuture<'static, Result<Opened, corelog_log::Error>> {
        Box::pin(async move { Opened::open(rt, setup).await })
    }

    pub fn core(&self) -> CoreId {
        self.0.rt.core()
    }

    pub fn cores(&self) -> u16 {
        self.0.cores
    }

    pub fn node(&self) -> NodeId {
        self.0.node
    }

    pub fn runtime(&self) -> &Runtime {
        &self.0.rt
    }

    /// What ages are judged by: the wall clock without its jumps ahead.
    pub fn steady_time(&self) -> TimestampMs {
        self.0.shard.with(|shard| shard.clock())
    }

    /// What time it may be: from [`Broker::steady_time`] to what this node stamps with.
    pub fn time_range(&self) -> RangeInclusive<TimestampMs> {
        let now = self.0.rt.now();
        let wall = self.0.rt.wall();
        self.0.shard.with(|shard| {
            let clock = &shard.site().clock;
            clock.read(now, wall)..=clock.stamp(now, wall)
        })
    }

    /// Looks at this core's image of the metadata.
    pub fn image<O>(&self, look: impl FnOnce(&Image) -> O) -> O {
        self.0.view(|view| look(view.image))
    }

    /// Who leads a partition, as far as this core has heard.
    pub fn leadership(&self, key: PartitionKey) -> Leadership {
        self.0.view(|view| {
            let group = view.group_of(key).ok();
            group.map_or(Leadership::UNKNOWN, |group| view.leadership(group))
        })
    }

    /// Who leads a partition, if it can be reached together with a majority of the replicas. A leader that has lost
    /// its majority doesn't notice at once.
    pub fn led_by(&self, key: PartitionKey) -> Option<NodeId> {
        self.0.view(|view| view.led_by(key))
    }

    /// Whether a partition still has a leader then that can be reached. One that has lost its majority notices that after a
    /// second or two, and tells all nodes.
    pub async fn stays_led(&self, key: PartitionKey, until: Monotonic) -> bool {
        let is_there = |leader: NodeId| self.can_reach(leader);
        while self.leadership(key).leader.is_some_and(is_there) {
            if self.runtime().now() >= until {
                return true;
            }
            self.runtime().sleep(LEADER_LOOK).await;
        }
        false
    }

    /// How the cluster is, as far as this core has heard.
    pub fn health(&self) -> ClusterHealth {
        self.0.view(|view| view.cluster_health())
    }

    /// The replicas of a partition that lack records or cannot be reached.
    pub fn missing(&self, key: PartitionKey) -> Vec<Behind> {
        self.0.view(|view| view.missing(key))
    }

    /// Whether a node can be reached, as far as this core has heard.
    pub fn can_reach(&self, node: NodeId) -> bool {
        self.0.can_reach(node)
    }

    /// A frame that another broker has sent with [`crate::Peers::send`].
    pub fn peer_frame(&self, from: NodeId, frame: Bytes) {
        inbox::peer_frame(&self.0, from, frame);
    }

    /// A connection of this core to another broker came up, or the last one went down.
    pub fn peer_changed(&self, node: NodeId, is_reachable: bool) {
        inbox::peer_changed(&self.0, node, is_reachable);
    }

    /// What was sent to another broker may not have arrived.
    pub fn peer_lost(&self, node: NodeId) {
        inbox::peer_lost(&self.0, node);
    }

    /// Requests that wait for an answer from any core; for metrics.
    pub fn pending(&self) -> usize {
        self.0.pending.with(|pending| pending.len())
    }

    /// Waits until this core's groups have leaders that know what is committed, as far as this
    /// node can tell: every lone replica is elected, and the metadata has been applied. One task waits
    /// at a time.
    pub async fn ready(&self) {
        loop {
            let notify = self.0.view(|view| {
                if view.boot.is_ready() {
                    None
                } else {
                    Some(view.boot.became_ready.clone())
                }
            });
            match notify {
                None => return,
                // If several wait, only one is told.
                Some(notify) => drop(timeout(&self.0.rt, READY_LOOK, notify.notified()).await),
            }
        }
    }

    /// Asks the other nodes for their time, for a second at most. To be called before this core's listeners open.
    pub async fn compare_clocks(&self) {
        compare_clocks(&self.0).await;
    }

    /// Before a planned stop: other nodes take over what this core leads. Requests are still taken, and say where to go.
    pub async fn hand_over(&self) {
        hand_over(&self.0).await;
    }

    /// Refuses new requests, and waits for those in flight. Some of them need the other nodes. After
    /// [`Broker::hand_over`].
    pub async fn drain(&self) {
        // Work that waits for space ends when the log closes.
        let mut closed = pin!(self.0.gate.close());
        while timeout(&self.0.rt, SPACE_WAIT_MAX, &mut closed)
            .await
            .is_err()
            && self.0.log.fill() != Fill::Exhausted
        {}
    }

    /// Waits until all that this core's log has taken is flushed. False if it takes nothing any more.
    pub async fn flush(&self) -> bool {
        self.0.log.flush().await
    }

    /// Flushes this core's log, and removes the mark that an incomplete scan has left in its journal.
    ///
    /// Call it after [`Broker::ready`]. By then each replica has recorded what it has lost, so later
    /// starts may take a replica without a log for a new one. A failure leaves the mark, and is logged.
    pub async fn end_incomplete_start(&self) {
        if let Err(error) = self.0.log.unmark_incomplete().await {
            tracing::warn!("the journal stays marked as incomplete until the next start: {error}");
        }
    }

    /// Flushes the log and closes it, after [`Broker::drain`]. No other node may be heard any more: it would
    /// have more to write. What was acknowledged is safe without this; it makes the next start quick.
    ///
    /// # Errors
    /// What the log says.
    pub async fn close(&self) -> Result<(), corelog_log::Error> {
        match self.0.log.close().await {
            Err(error) if error.kind == Kind::DiskFull => {
                tracing::warn!("{error}: entries that this node has not acknowledged are dropped");
                Ok(())
            }
            closed => closed,
        }
    }

    /// What this core's log and shard have done.
    pub fn stats(&self) -> Stats {
        let log = self.0.log.core_stats();
        let shard = self.0.shard.with(|shard| *shard.counters_mut());
        self.0.view(|view| Stats {
            log,
            shard,
            groups: view.replicas.len() as u64,
            forgetful: view.conditions.recovering().count() as u64,
        })
    }
}

/// Figures of one core, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Stats {
    pub log: corelog_log::CoreStats,
    pub shard: crate::Counters,
    /// Replicas on this core.
    pub groups: u64,
    /// Those that may lack what they have acknowledged, until their leaders have sent it again.
    pub forgetful: u64,
}
