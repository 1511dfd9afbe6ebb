//! The handle through which the listeners of one core use the broker, with its start and shutdown.
//! The handle never leaves its core.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CoreId, Monotonic, NodeId, TimestampMs};
use corelog_cluster::MetadataImage;
use corelog_log::{DiskFill, ErrorKind};
use corelog_rt::{BoxFuture, Runtime, timeout};

use crate::api::{Leadership, PartitionKey};
use crate::core::{BrokerSetup, Core, OpenedBroker, Tiering, compare_clocks, inbox};
use crate::replication::transfer::hand_over;
use crate::status::cluster::{ClusterHealth, OutOfSyncReplica};

/// How often a task that waits for readiness checks it.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a waiting task checks whether a partition still has its leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a shutdown waits for work in flight while the disk is completely full.
const FULL_DISK_WAIT_MAX: Duration = Duration::from_secs(5);

/// The handle to the broker on one core. It splits each operation among the cores that own the
/// partitions, and gathers their replies. Clones share the same core.
pub struct Broker(pub(crate) Rc<Core>);

impl Clone for Broker {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl OpenedBroker {
    /// Starts the core's tasks and Raft groups. Core 0 first replays the metadata, and publishes it
    /// to the other cores. [`Broker::ready`] waits for the end of the start.
    ///
    /// # Errors
    /// On core 0, if the metadata is corrupt or lost. The node must not start then.
    pub fn start(self) -> BoxFuture<'static, Result<Broker, String>> {
        Box::pin(async move { self.serve().await.map(Broker) })
    }
}

impl Broker {
    /// Opens the core's log. The core casts no vote and acknowledges nothing before
    /// [`OpenedBroker::start`].
    ///
    /// # Errors
    /// If the log cannot be opened.
    pub fn open(
        rt: Runtime,
        setup: BrokerSetup,
    ) -> BoxFuture<'static, Result<OpenedBroker, corelog_log::Error>> {
        Box::pin(async move { OpenedBroker::open(rt, setup).await })
    }

    /// Returns the id of the core that this handle belongs to.
    pub fn core(&self) -> CoreId {
        self.0.rt.core()
    }

    /// Returns the number of cores of this node.
    pub fn core_count(&self) -> u16 {
        self.0.core_count
    }

    /// Returns the id of the local node.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    pub fn runtime(&self) -> &Runtime {
        &self.0.rt
    }

    /// Returns the time by which ages are measured: the wall clock without its forward jumps.
    pub fn steady_time(&self) -> TimestampMs {
        self.0.shard.with(|shard| shard.steady_time())
    }

    /// Returns the bounds of the current time: from [`Broker::steady_time`] to the time that this
    /// node uses for new timestamps.
    pub fn time_range(&self) -> RangeInclusive<TimestampMs> {
        let now = self.0.rt.now();
        let wall = self.0.rt.wall();
        self.0.shard.with(|shard| {
            let clock = &shard.env().clock;
            clock.local_time(now, wall)..=clock.timestamp(now, wall)
        })
    }

    /// Calls `read` with this core's image of the metadata.
    pub fn image<O>(&self, read: impl FnOnce(&MetadataImage) -> O) -> O {
        self.0.view(|view| read(view.image))
    }

    /// Returns the last known leader and leader epoch of a partition.
    pub fn leadership(&self, key: PartitionKey) -> Leadership {
        self.0.view(|view| match view.group_of(key) {
            Ok(group) => view.leadership(group),
            Err(_) => Leadership::UNKNOWN,
        })
    }

    /// Returns a partition's leader, if the leader and a majority of the replicas are reachable. A
    /// leader that has lost its majority does not notice at once.
    pub fn available_leader(&self, key: PartitionKey) -> Option<NodeId> {
        self.0.view(|view| view.effective_leader(key))
    }

    /// Waits until `deadline`, and returns `true` if the partition has a reachable leader all that
    /// time. Returns `false` as soon as it has none.
    ///
    /// A leader that has lost its majority notices after a second or two, and then announces that
    /// to all nodes.
    pub async fn keeps_leader_until(&self, key: PartitionKey, deadline: Monotonic) -> bool {
        while let Some(leader) = self.leadership(key).leader
            && self.can_reach(leader)
        {
            if self.runtime().now() >= deadline {
                return true;
            }
            self.runtime().sleep(LEADER_POLL_INTERVAL).await;
        }
        false
    }

    /// Returns the cluster's health from this core's latest information, without sending any
    /// request.
    pub fn cached_health(&self) -> ClusterHealth {
        self.0.view(|view| view.cluster_health())
    }

    /// Returns the replicas of a partition that lag or are unreachable.
    pub fn out_of_sync_replicas(&self, key: PartitionKey) -> Vec<OutOfSyncReplica> {
        self.0.view(|view| view.missing_replicas(key))
    }

    /// Returns whether `node` is reachable, by this core's latest information.
    pub fn can_reach(&self, node: NodeId) -> bool {
        self.0.can_reach(node)
    }

    /// Handles a frame that another broker has sent with [`crate::BrokerTransport::send`].
    pub fn handle_peer_frame(&self, from: NodeId, frame: Bytes) {
        inbox::handle_peer_frame(&self.0, from, frame);
    }

    /// Notifies this core that a connection to `node` has opened, or that the last one has closed.
    pub fn set_peer_reachable(&self, node: NodeId, is_reachable: bool) {
        inbox::handle_reachability_change(&self.0, node, is_reachable);
    }

    /// Notifies this core that `node` has connected with a new data directory.
    pub fn handle_replaced_directory(&self, node: NodeId) {
        inbox::handle_replaced_directory(&self.0, node);
    }

    /// Notifies this core that frames sent to `node` may not have arrived.
    pub fn handle_lost_frames(&self, node: NodeId) {
        inbox::handle_lost_frames(&self.0, node);
    }

    /// Returns the number of this core's requests that wait for a reply, for metrics.
    pub fn pending_request_count(&self) -> usize {
        self.0.pending.len()
    }

    /// Waits until this core is ready to serve: the metadata is applied, and each partition with a
    /// single replica has elected it and has a high watermark.
    pub async fn ready(&self) {
        while !self.0.view(|view| view.boot.is_ready()) {
            // A notification wakes only one of several waiting tasks, so poll as well.
            let became_ready = self.0.view(|view| view.boot.became_ready.clone());
            let _ = timeout(&self.0.rt, READY_POLL_INTERVAL, became_ready.notified()).await;
        }
    }

    /// Compares this core's clock with those of the other nodes, for at most a second. Call it
    /// before this core's listeners open.
    pub async fn compare_clocks(&self) {
        compare_clocks(&self.0).await;
    }

    /// Transfers this core's leaderships to other nodes, before a planned stop. The core still
    /// accepts requests, and its responses name the new leaders.
    pub async fn transfer_leaderships(&self) {
        hand_over(&self.0).await;
    }

    /// Returns the commands and the status of tiered storage.
    pub fn tiering(&self) -> Tiering {
        Tiering(Rc::clone(&self.0))
    }

    /// Refuses new requests, and waits for those in flight. Call it after
    /// [`Broker::transfer_leaderships`], and keep the connections to other nodes open: some
    /// requests need them.
    pub async fn drain(&self) {
        self.0.tier.client.shut_down();

        let mut closed = pin!(self.0.gate.close());
        loop {
            let outcome = timeout(&self.0.rt, FULL_DISK_WAIT_MAX, &mut closed).await;
            // Stop waiting on an exhausted disk. Work that waits for space only ends when the log
            // closes.
            if outcome.is_ok() || self.0.log.disk_fill() == DiskFill::Exhausted {
                return;
            }
        }
    }

    /// Waits until all entries that this core's log has accepted are flushed. Returns `false` if
    /// the log no longer accepts writes.
    pub async fn flush(&self) -> bool {
        self.0.log.flush().await
    }

    /// Flushes this core's log, and removes the mark that an incomplete scan has left in its
    /// journal.
    ///
    /// Call it after [`Broker::ready`]. By then each replica has recorded what it has lost, so
    /// later starts may take a replica without a log for a new one. A failure leaves the mark, and
    /// is logged.
    pub async fn end_incomplete_start(&self) {
        if let Err(error) = self.0.log.unmark_incomplete().await {
            tracing::warn!("the journal stays marked as incomplete until the next start: {error}");
        }
    }

    /// Flushes and closes the log. Acknowledged records are safe without this, but it makes the
    /// next start fast.
    ///
    /// Call it after [`Broker::drain`], once no more frames from other nodes arrive, because they
    /// would cause further writes.
    ///
    /// # Errors
    /// If the log cannot be closed. A full disk is only logged.
    pub async fn close(&self) -> Result<(), corelog_log::Error> {
        match self.0.log.close().await {
            Err(error) if error.kind == ErrorKind::DiskFull => {
                tracing::warn!("{error}: entries that this node has not acknowledged are dropped");
                Ok(())
            }
            closed => closed,
        }
    }

    /// Returns the current counters of this core's log and shard.
    pub fn stats(&self) -> BrokerStats {
        let log = self.0.log.core_stats();
        let shard = self.0.shard.with(|shard| *shard.counters_mut());
        self.0.view(|view| BrokerStats {
            log,
            shard,
            mesh_messages: self.0.mesh_messages.get(),
            replica_count: view.replicas.len() as u64,
            recovering_replicas: view.conditions.recovering().count() as u64,
        })
    }

    /// Returns the number of consumers' watches on the partitions of this core.
    pub fn watch_count(&self) -> usize {
        self.0.view(|view| view.replicas.values().map(|replica| replica.watch_count()).sum())
    }
}

/// The counters of the broker on one core, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct BrokerStats {
    pub log: corelog_log::CoreStats,
    /// The shard's totals since the start, such as produced and fetched bytes.
    pub shard: crate::ShardCounters,
    /// The number of messages that the broker on this core has sent to other cores.
    pub mesh_messages: u64,
    /// The number of replicas on this core.
    pub replica_count: u64,
    /// The number of replicas that have lost state. They may lack acknowledged records until their
    /// leaders have sent them again.
    pub recovering_replicas: u64,
}
