//! Starts the broker on one core, in two phases. The first opens the log, after which the node may
//! commit a changed placement. The second starts the Raft groups and begins to serve.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use corelog_base::{GroupId, LogIndex, NodeId, Offset, PartitionIndex, TopicId};
use corelog_cluster::{MetadataImage, StaticBrokerConfig};
use corelog_consensus::Configuration;
use corelog_consensus::SKIPPED_TERMS_MAX;
use corelog_log::{
    CorruptRange, EntryRead, EntryReadPlan, Log, LogOptions, RestoredGroup, ScanShare,
};
use corelog_rt::mesh::MeshEnd;
use corelog_rt::{Credits, Gate, Notify, Runtime, Shared};
use corelog_tier::TierSetup;

use super::core::{CHANNEL_CREDITS, Core};
use super::jobs::{DISK_TURNS, REPLICATION_TURNS};
use super::pending::PendingRequests;
use super::tier::CoreTier;
use super::transport::BrokerTransport;
use super::{clock_file, effects, inbox, loops};
use crate::metadata::{
    BootState, DeletedTopics, DirectoryLoss, ProducerIdBlock, ReplayedMetadata, apply_entry,
    configuration_in_log,
};
use crate::replica::core_env::CoreEnv;
use crate::shard::{CheckpointSource, Shard};
use crate::step::message::{METADATA_CORE, MeshMessage};
use crate::util::fair_semaphore::FairSemaphore;

/// The error message for a single node that has served before and finds no metadata.
const METADATA_LOST: &str = "the metadata is lost: nothing of it is left in the journals or in \
    segments; restore the data directory from a backup, or extract its intact records with \
    `corelog log salvage`";

/// The maximum size of one read while the metadata log is replayed.
const REPLAY_BYTES_MAX: u32 = 4 << 20;

/// One core's ends of the mesh channels to all other cores, before the core has started.
pub struct MeshEndpoint(MeshEnd<MeshMessage>);

/// Creates the mesh channels between all cores, and returns one endpoint per core. Each channel
/// holds at most `parcels_max` batches of messages.
///
/// # Panics
/// If either argument is 0.
pub fn build_mesh(core_count: u16, parcels_max: usize) -> Vec<MeshEndpoint> {
    let ends = corelog_rt::mesh::build(core_count, parcels_max);
    ends.into_iter().map(MeshEndpoint).collect()
}

/// The configuration and the resources that are needed to open the broker on one core.
pub struct BrokerSetup {
    /// The id of the local node.
    pub node: NodeId,
    /// The number of cores of this node.
    pub cores: u16,
    /// The seed of the replicas' random numbers.
    pub seed: u64,
    pub log: LogOptions,
    /// This core's share of the logs that the scan of the data directory has found.
    pub share: ScanShare,
    pub mesh: MeshEndpoint,
    /// The transport to other nodes.
    pub peers: Box<dyn BrokerTransport>,
    /// This node's own configuration: a layer of every topic's settings.
    pub local: Arc<StaticBrokerConfig>,
    /// The voters of the metadata group in a new cluster.
    pub metadata_voters: Vec<corelog_base::RaftMember>,
    /// The non-voting replicas of the metadata group. This node is among either these or the
    /// voters.
    pub metadata_learners: Vec<corelog_base::RaftMember>,
    /// Whether the scan of the data directory was incomplete, so that groups may be missing from
    /// the shares.
    pub scan_incomplete: bool,
    /// Whether this node has served before. If so, a start without metadata and without peers must
    /// fail.
    pub metadata_expected: bool,
    /// Whether this data directory replaces a lost one, and has not served yet. If so, any replica
    /// that is missing from its log may have voted and acknowledged before.
    pub is_replaced: bool,
    /// Whether the machine may have lost power since all local replicas were last complete. If so,
    /// replicas of topics that acknowledge before a flush may lack acknowledged records.
    pub lost_power: bool,
    /// Whether the previous process has ended without a clean shutdown. If so, an only replica with
    /// the durability `memory` may lack acknowledged records.
    pub has_crashed: bool,
    /// Whether the data directory is a copy. If so, its original may have used later leader epochs.
    pub is_copy: bool,
    pub tier: TierSetup,
}

/// The broker of one core after its log is opened, and before it serves.
pub struct OpenedBroker {
    core: Rc<Core>,
    mesh: MeshEnd<MeshMessage>,
    /// The metadata log as the scan has found it, if it is in this core's share.
    metadata: Option<Box<RestoredGroup>>,
    /// Whether this node has served before, and so must have metadata.
    metadata_expected: bool,
}

impl OpenedBroker {
    /// Opens the core's log, and builds its shard. See [`crate::Broker::open`].
    pub(crate) async fn open(rt: Runtime, setup: BrokerSetup) -> Result<Self, corelog_log::Error> {
        let restored = setup.share.groups().to_vec();
        let metadata = setup.share.group(GroupId::METADATA).cloned().map(Box::new);
        let dir = setup.log.dir.clone();
        let disk_reserve_bytes = setup.log.disk_reserve_bytes;

        let clock = clock_file::load(&rt, &dir).await;
        let checkpoint_source = CheckpointSource::default();
        let checkpoints = Box::new(checkpoint_source.clone());
        let log = Log::open(rt.clone(), setup.log, setup.share, checkpoints).await?;

        // Nothing may be awaited from here to `attach`, because the log starts to settle at the
        // first await.
        let env = CoreEnv {
            clock,
            rt: rt.clone(),
            log: log.clone(),
            node: setup.node,
            cores: setup.cores,
            dir,
            disk_reserve_bytes,
            tier_options: setup.tier.options,
            prefix_use: Default::default(),
        };

        let image = MetadataImage::new(Arc::clone(&setup.local));
        let lost = DirectoryLoss {
            group_names: setup.scan_incomplete,
            all_state: setup.is_replaced,
            is_restored: false,
            unflushed_records: setup.lost_power,
            unwritten_records: setup.has_crashed,
            // The random part tells two restores of one backup apart.
            skipped_terms: u64::from(setup.is_copy)
                * (SKIPPED_TERMS_MAX + setup.seed % SKIPPED_TERMS_MAX),
        };

        let mut boot = BootState::new(setup.metadata_voters, setup.metadata_learners, lost);
        // The log settles from now on, and needs the producer state of these groups for that.
        boot.stash(restored);

        let shard = Shard::new(env, setup.seed, image, boot, setup.peers.redial_interval());
        let shard = Shared::new(shard);
        checkpoint_source.attach(&shard);

        let pending = PendingRequests::new(rt.random());
        let tier = CoreTier::new(rt.clone(), setup.tier);
        let core = Rc::new(Core {
            rt,
            node: setup.node,
            local_config: setup.local,
            core_count: setup.cores,
            log,
            shard,
            mesh: Shared::new(None),
            mesh_messages: Default::default(),
            pending,
            fetchers: Shared::new(Default::default()),
            channel_credits: (0..setup.cores).map(|_| Credits::new(CHANNEL_CREDITS)).collect(),
            peers: setup.peers,
            raft_send_buffers: Default::default(),
            informed_nodes: Shared::new(BTreeSet::new()),
            published_status: Shared::new(Default::default()),
            producer_ids: Shared::new(ProducerIdBlock::default()),
            proposals_ready: Notify::new(),
            disk_turns: FairSemaphore::new(DISK_TURNS),
            replication_turns: FairSemaphore::new(REPLICATION_TURNS),
            tier,
            gate: Gate::new(),
            execute_effects: effects::execute,
            spare_effects: Default::default(),
        });

        Ok(OpenedBroker {
            core,
            mesh: setup.mesh.0,
            metadata,
            metadata_expected: setup.metadata_expected,
        })
    }

    /// Makes all replicas start as having lost their state, because the data directory is a
    /// restored backup. The mark is durable once [`crate::Broker::ready`] and then
    /// [`crate::Broker::flush`] have returned.
    pub fn mark_state_lost(&self) {
        self.core.shard.with(|shard| shard.boot_mut().mark_restored_backup());
    }

    /// Returns the latest Raft configuration in the metadata log, which only core 0 has. Returns
    /// `None` if the members have never changed, or the log is missing or corrupt.
    pub fn members_in_log(&self) -> Option<Configuration> {
        let metadata = self.metadata.as_deref()?;
        if !metadata.corruption.is_empty() {
            return None;
        }

        configuration_in_log(metadata, metadata.last().index)
    }

    /// Returns whether this node is the only voter of the controller quorum, according to its data
    /// directory. Call it on core 0.
    pub fn is_only_metadata_voter(&self) -> bool {
        let Some(metadata) = &self.metadata else {
            return false;
        };
        if let Some(is_only_voter) = self.is_only_voter(metadata) {
            return is_only_voter;
        }

        // The log has no configuration, so the voters are still those of the bootstrap.
        self.core.view(|view| {
            let voters = &view.boot.metadata_voters;
            voters.iter().all(|voter| voter.node == view.node)
        })
    }

    /// Returns whether this node is the only voter in a log's committed configuration. Returns
    /// `None` if the log has no configuration.
    fn is_only_voter(&self, restored: &RestoredGroup) -> Option<bool> {
        let configuration = configuration_in_log(restored, restored.hard_state.commit)?;
        Some(configuration.is_only_voter(self.core.node))
    }

    /// Marks as forked each log of which this node is the only voter. The data directory is a
    /// restored backup, and may have continued these logs alone before that was detected.
    ///
    /// All cores must finish this before any core starts, because the start replaces the metadata
    /// that shows the restore.
    ///
    /// # Errors
    /// If a mark could not be written. The call can be repeated.
    pub async fn mark_forked_logs(
        &self,
        is_only_metadata_voter: bool,
    ) -> Result<(), corelog_log::Error> {
        let only_voter_logs = self.restored_logs_where(|_, restored| {
            self.is_only_voter(restored).unwrap_or(is_only_metadata_voter)
        });

        for (_, topic, partition) in only_voter_logs {
            self.core.log.mark_forked(topic, partition).await?;
        }
        Ok(())
    }

    /// Records in the boot state which logs are marked as forked, and whether the metadata log
    /// names other nodes.
    async fn load_forks_and_peers(&self) -> Result<(), corelog_log::Error> {
        let mut forked = BTreeSet::new();
        for (group, topic, partition) in self.restored_logs_where(BootState::has_lost_state) {
            if self.core.log.is_forked(topic, partition).await? {
                forked.insert(group);
            }
        }

        let has_other_members =
            self.members_in_log().is_some_and(|configuration| configuration.members().len() > 1);
        self.core.shard.with(|shard| {
            let boot = shard.boot_mut();
            boot.has_peers_by_log = has_other_members || forked.contains(&GroupId::METADATA);
            boot.forked = forked;
        });
        Ok(())
    }

    /// Returns the ids of this core's restored logs that satisfy `matches`, including the metadata
    /// log.
    fn restored_logs_where(
        &self,
        matches: impl Fn(&BootState, &RestoredGroup) -> bool,
    ) -> Vec<(GroupId, TopicId, PartitionIndex)> {
        self.core.view(|view| {
            view.boot
                .stashed_logs()
                .chain(self.metadata.as_deref())
                .filter(|restored| matches(view.boot, restored))
                .map(|restored| (restored.group, restored.topic, restored.partition))
                .collect()
        })
    }

    /// Replays the metadata on core 0, attaches the mesh, and spawns the core's loops. See
    /// [`OpenedBroker::start`].
    pub(crate) async fn serve(self) -> Result<Rc<Core>, String> {
        self.load_forks_and_peers().await.map_err(|error| error.to_string())?;
        let OpenedBroker { core, mesh, metadata, metadata_expected } = self;

        let replay = if core.rt.core() == METADATA_CORE {
            let loaded = load_metadata(&core, metadata.as_deref(), metadata_expected).await;
            if loaded.is_err() {
                // The directory may be a backup from before the cluster grew. If a peer connects
                // and reveals that, the node restarts and gets the metadata from the others. The
                // core must exist meanwhile, because the log needs its checkpoints to settle.
                core.rt.sleep(2 * core.peers.redial_interval()).await;
            }
            Some(loaded?)
        } else {
            None
        };

        let receiver = Rc::clone(&core);
        let mesh = mesh.attach(&core.rt, move |from, messages| {
            inbox::handle_mesh_messages(&receiver, from, messages)
        });
        core.mesh.with(|slot| *slot = Some(mesh));

        loops::spawn(&core);
        if let Some(replay) = replay {
            core.run(|shard, effects| shard.start_controller(&replay, effects));
        }
        Ok(core)
    }
}

/// Replays the metadata log, or prepares its rebuild from the other nodes. `is_expected` is whether
/// the node has started before, so that it must have such a log.
///
/// # Errors
/// If the log is lost or corrupt and the node has no peers, if it can't be read at present, or if
/// this version cannot apply an entry.
async fn load_metadata(
    core: &Rc<Core>,
    restored: Option<&RestoredGroup>,
    is_expected: bool,
) -> Result<ReplayedMetadata, String> {
    let has_peers = core.view(|view| view.boot.has_peers());
    if restored.is_none() && is_expected && !has_peers {
        // Starting as a new cluster would lose every topic of the old one.
        return Err(METADATA_LOST.into());
    }

    // Corrupt or forked metadata is rebuilt from the other nodes.
    if let Some(restored) = restored {
        if has_peers && !restored.corruption.is_empty() {
            return Ok(ReplayedMetadata::from_corrupt_log(restored));
        }
        if core.view(|view| view.boot.forked.contains(&restored.group)) {
            let corrupt = as_fully_corrupt(restored);
            return Ok(ReplayedMetadata::from_corrupt_log(&corrupt));
        }
    }

    match replay_metadata(core, restored).await {
        Ok(replayed) => Ok(replayed),
        Err(MetadataReplayError::Fatal(reason)) => Err(reason),
        Err(MetadataReplayError::Corrupt(reason)) => match restored {
            Some(restored) if has_peers => {
                tracing::error!("the metadata is rebuilt from the other nodes: {reason}");
                let corrupt = as_fully_corrupt(restored);
                Ok(ReplayedMetadata::from_corrupt_log(&corrupt))
            }
            _ => Err(reason),
        },
    }
}

/// The reason why the metadata log could not be replayed at the start.
enum MetadataReplayError {
    /// A part of the log cannot be read from the disk. Other nodes can replace it.
    Corrupt(String),
    /// The start must fail: this version cannot apply an entry, a read has failed for a reason that
    /// may pass, or the only replica is known to be corrupt.
    Fatal(String),
}

/// Returns a copy of `restored` in which the whole log is marked as corrupt. The scan does not
/// verify segments, so their corruption shows only when they are read.
fn as_fully_corrupt(restored: &RestoredGroup) -> RestoredGroup {
    let whole_log = CorruptRange {
        first: restored.start.index,
        last: LogIndex(u64::MAX),
        base_offset: restored.start.offset,
        next_offset: Offset(i64::MAX),
    };
    RestoredGroup { corruption: vec![whole_log], ..restored.clone() }
}

/// Builds the image from the settled part of the metadata log. Consensus delivers the later entries
/// again as committed entries.
async fn replay_metadata(
    core: &Rc<Core>,
    restored: Option<&RestoredGroup>,
) -> Result<ReplayedMetadata, MetadataReplayError> {
    let mut image = MetadataImage::new(core.local_config.clone());
    let mut deleted = DeletedTopics::default();

    let Some(group) = restored else {
        return Ok(ReplayedMetadata { image, deleted, applied_index: LogIndex(0), restored: None });
    };
    if let Some(corruption) = group.corruption.first() {
        return Err(MetadataReplayError::Fatal(format!(
            "the metadata is corrupt from index {} on: restore the data directory from a backup",
            corruption.first
        )));
    }

    let end = group.settled.index.next();
    let mut next = group.start.index;
    while next < end {
        let read = core
            .log
            .read_entries(GroupId::METADATA, next, end, REPLAY_BYTES_MAX)
            .map_err(|error| MetadataReplayError::Corrupt(error.to_string()))?;
        let entries = match read {
            EntryRead::Ready(entries) => entries,
            EntryRead::Disk(plan) => read_entries(plan, &core.log).await?,
        };

        let Some(last) = entries.last() else {
            let reason = format!("the metadata's log ends before index {end}");
            return Err(MetadataReplayError::Corrupt(reason));
        };
        next = last.index.next();

        for entry in &entries {
            apply_entry(&mut image, &mut deleted, entry).map_err(MetadataReplayError::Fatal)?;
        }
    }

    Ok(ReplayedMetadata {
        image,
        deleted,
        applied_index: group.settled.index,
        restored: Some(group.clone()),
    })
}

/// Reads metadata entries from the disk. A failure is corruption, unless it may pass.
async fn read_entries(
    plan: EntryReadPlan,
    log: &Log,
) -> Result<Vec<corelog_base::LogEntry>, MetadataReplayError> {
    match plan.run(log).await {
        Ok(entries) => Ok(entries),
        Err(error) if error.is_transient() => Err(MetadataReplayError::Fatal(error.to_string())),
        Err(error) => Err(MetadataReplayError::Corrupt(error.to_string())),
    }
}

#[cfg(test)]
#[path = "start_test.rs"]
mod tests;
