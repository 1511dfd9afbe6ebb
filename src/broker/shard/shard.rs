//! The shard's state, and the steps on one replica or coordinator from which all other steps are
//! built.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, LeaderEpoch, Monotonic};
use corelog_cluster::MetadataImage;
use corelog_consensus::{Consensus, ConsensusInput, GroupSpec, StateLoss, TargetConfiguration};
use corelog_coordinator::{CoordinatorEnv, CoordinatorEvent, CoordinatorKind};
use corelog_log::RestoredGroup;
use corelog_metrics::Findings;
use corelog_tier::{OwnerStatus, TierCache};

use super::raft::RaftGroups;
use super::waiting::WaitingRequests;
use crate::api::admin::AdminRequest;
use crate::api::{Leadership, PartitionKey, ProducedBatch, QuorumStatus, ShardCounters};
use crate::coordinators::{self, Coordinators, HostedCoordinator, ImageTopics, partition_label};
use crate::metadata::{
    BootState, Controller, DeletedTopics, ReplicaPlacement, TopicNameLease, create_raft_group,
    not_controller_error,
};
use crate::repair::RepairState;
use crate::replica::condition::{self, ReplicaConditions};
use crate::replica::core_env::CoreEnv;
use crate::replica::{
    Appender, BatchAppend, MaintenanceSchedule, Replica, ReplicaContext, ReplicaEnv, ReplicaEvent,
    ReplicaReader, Replicas,
};
use crate::replication::{self, ReplicationState};
use crate::sample::ShardMeter;
use crate::status::cluster::ClusterStatus;
use crate::status::leaders::LeaderCache;
use crate::step::effects::Effects;
use crate::step::job::{Job, LoadCoordinatorJob};
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply};
use crate::view::View;
use crate::{Error, Result};

/// How long a leader may assume that it still leads, from when it sent a heartbeat that a quorum
/// has acknowledged. This is shorter than a follower waits before it campaigns.
const LEADER_LEASE: Duration = Duration::from_millis(400);

/// All state that one core owns: its replicas, Raft groups, coordinators and waiting requests. Each
/// field is a type that guards its own state.
pub(crate) struct Shard {
    /// This core's runtime, log, clock and node settings.
    pub(super) env: CoreEnv,
    /// The committed metadata, which all cores of this node share.
    pub(super) image: Arc<MetadataImage>,
    /// The controller, which exists only on the metadata core.
    pub(super) controller: Option<Controller>,
    pub(super) boot: BootState,
    pub(super) deleted_topics: DeletedTopics,
    pub(super) name_lease: TopicNameLease,
    pub(super) replicas: Replicas,
    /// The condition of each replica, such as recovering, corrupt or failed.
    pub(super) conditions: ReplicaConditions,
    pub(super) coordinators: Coordinators,
    pub(super) raft: RaftGroups,
    pub(super) waiting: WaitingRequests,
    /// The downloads from the bucket. `None` in a cluster without one.
    pub(super) tier_cache: Option<Box<TierCache>>,
    /// The last known leader of each group in the cluster.
    pub(super) leaders: LeaderCache,
    /// The unreachable nodes and the out-of-sync replicas of the cluster.
    pub(super) status: ClusterStatus,
    pub(super) tier_owner: OwnerStatus,
    pub(super) replication: ReplicationState,
    pub(super) repairs: RepairState,
    /// The schedule of periodic upkeep, and the permit to delete.
    pub(super) maintenance: MaintenanceSchedule,
    /// The health problems and warnings that this core has recorded.
    pub(super) findings: Findings,
    pub(super) counters: ShardCounters,
    /// Has one further reference for each notice of this shard whose records are in transit.
    pub(super) carrying_notices: Arc<()>,
    /// The measurements for the next metrics sample.
    pub(super) meter: ShardMeter,
    /// The buffer for the events of a replica step. It is empty between steps, and kept to reuse
    /// its allocation.
    event_buffer: Vec<ReplicaEvent>,
}

/// Builds a read-only [`View`] of a shard. It is a macro, so that the fields outside the view can
/// be borrowed mutably at the same time.
macro_rules! view {
    ($shard:expr) => {
        $crate::view::View {
            node: $shard.env.node,
            core: $shard.env.core(),
            cores: $shard.env.cores,
            env: &$shard.env,
            image: &$shard.image,
            boot: &$shard.boot,
            consensus: &$shard.raft.consensus,
            replicas: &$shard.replicas,
            conditions: &$shard.conditions,
            leaders: &$shard.leaders,
            status: &$shard.status,
            tier_owner: &$shard.tier_owner,
            has_controller: $shard.controller.is_some(),
        }
    };
}
pub(super) use view;

impl Shard {
    /// Creates a shard without replicas. `seed` seeds the randomness of consensus.
    /// `redial_interval` is how often peers retry a connection.
    pub(crate) fn new(
        mut env: CoreEnv,
        seed: u64,
        image: MetadataImage,
        boot: BootState,
        redial_interval: Duration,
    ) -> Self {
        env.update_clock();

        Self {
            raft: RaftGroups::new(Consensus::new(seed, env.node)),
            maintenance: MaintenanceSchedule::new(env.rt.now(), redial_interval),
            env,
            image: Arc::new(image),
            controller: None,
            boot,
            deleted_topics: DeletedTopics::default(),
            name_lease: TopicNameLease::new(),
            replicas: Replicas::default(),
            conditions: ReplicaConditions::default(),
            coordinators: Coordinators::default(),
            waiting: WaitingRequests::default(),
            tier_cache: None,
            leaders: LeaderCache::default(),
            status: ClusterStatus::default(),
            tier_owner: OwnerStatus::default(),
            replication: ReplicationState::default(),
            repairs: RepairState::default(),
            findings: Findings::default(),
            counters: ShardCounters::default(),
            carrying_notices: Arc::default(),
            meter: ShardMeter::default(),
            event_buffer: Vec::new(),
        }
    }

    /// Runs a step, adds records to its notices, and passes the inputs that it has queued to
    /// consensus. All other effects stay in `effects`.
    pub(crate) fn run<O>(
        &mut self,
        effects: &mut Effects,
        step: impl FnOnce(&mut Self, &mut Effects) -> O,
    ) -> O {
        let result = step(self, effects);
        if !effects.notices_to_fill.is_empty() {
            self.fill_notices(effects);
        }
        self.raft.step(|| self.env.rt.now(), effects);
        result
    }

    pub(crate) fn view(&self) -> View<'_> {
        view!(self)
    }

    /// Runs a replication step, which reads the shard and changes only the replication state.
    pub(crate) fn replicate<O>(
        &mut self,
        effects: &mut Effects,
        step: impl FnOnce(&mut replication::ReplicationContext<'_>) -> O,
    ) -> O {
        let view = view!(self);
        let state = &mut self.replication;
        step(&mut replication::ReplicationContext { view, state, effects })
    }

    /// Runs a step on one replica, notifies its watches, and handles the events that it has left.
    /// Returns `None` if the replica is not on this core.
    pub(crate) fn with_replica<O>(
        &mut self,
        group: GroupId,
        effects: &mut Effects,
        step: impl FnOnce(&mut Replica, &mut ReplicaContext<'_>) -> O,
    ) -> Option<O> {
        let replica = self.replicas.get_mut(&group)?;
        let mut events = std::mem::take(&mut self.event_buffer);
        let mut cx = ReplicaContext {
            node: self.env.node,
            env: &self.env,
            image: &self.image,
            consensus: &self.raft.consensus,
            counters: &mut self.counters,
            events: &mut events,
            effects,
        };

        let result = step(replica, &mut cx);
        replica.notify_watches(effects);

        for event in events.drain(..) {
            self.handle_replica_event(group, event, effects);
        }
        self.event_buffer = events;
        Some(result)
    }

    /// Adds a replica. If it replaces an earlier one, the consumers that watch that one read again.
    pub(super) fn insert_replica(&mut self, replica: Replica, effects: &mut Effects) {
        let group = replica.assignment.group;
        self.end_watches(group, effects);
        self.replicas.insert(group, Box::new(replica));
    }

    /// Removes a replica, and makes the consumers that watch it read again.
    pub(super) fn remove_replica(&mut self, group: GroupId, effects: &mut Effects) {
        self.end_watches(group, effects);
        self.replicas.remove(&group);
    }

    /// Checks whether a partition's log could accept records now.
    ///
    /// # Errors
    /// If it could not, or the replica is not on this core.
    pub(crate) fn check_capacity(&mut self, group: GroupId, effects: &mut Effects) -> Result<()> {
        let result = self.with_replica(group, effects, |replica, cx| {
            replica.check_capacity(false, 0, cx).map(drop)
        });
        result.unwrap_or_else(|| Err(self.no_replica_error(group)))
    }

    /// Like [`Self::check_capacity`], for the records of the coordinator that the partition hosts.
    pub(crate) fn check_coordinator_capacity(
        &mut self,
        group: GroupId,
        effects: &mut Effects,
    ) -> Result<()> {
        let result = self.with_replica(group, effects, |replica, cx| {
            replica.check_coordinator_capacity(false, 0, cx).map(drop)
        });
        result.unwrap_or_else(|| Err(self.no_replica_error(group)))
    }

    /// Returns the time until which no other node can lead this partition. Returns `None` if this
    /// replica doesn't lead, or no quorum has acknowledged it yet.
    fn leader_lease_end(&mut self, group: GroupId) -> Option<Monotonic> {
        let now = self.env.rt.now();
        let is_sole_replica = self.replicas.get(&group)?.assignment.is_sole_replica();

        let start =
            if is_sole_replica { now } else { self.raft.consensus.lease_start(group, now)? };
        Some(start + LEADER_LEASE)
    }

    /// Whether this replica's leader lease is valid, so that no other node can have newer records.
    pub(super) fn has_leader_lease(&mut self, group: GroupId) -> bool {
        let now = self.env.rt.now();
        self.leader_lease_end(group).is_some_and(|end| now <= end)
    }

    /// Returns the error for a partition that has no replica on this core: `UnknownPartition` if it
    /// was deleted while the request waited, and otherwise `NotLeader`.
    pub(super) fn no_replica_error(&self, group: GroupId) -> Error {
        if self.deleted_topics.has_group(group) {
            Error::UnknownPartition
        } else {
            self.leadership(group).not_leader_error(self.env.node)
        }
    }

    /// Returns read access to a partition's replica.
    ///
    /// # Errors
    /// If the replica is not on this core.
    pub(crate) fn reader(&self, group: GroupId) -> Result<ReplicaReader<'_>> {
        let replica = self.replicas.get(&group).ok_or_else(|| self.no_replica_error(group))?;

        Ok(ReplicaReader { replica, node: self.env.node, env: &self.env })
    }

    /// Passes a batch to its replica. If the replica is not on this core, the appender gets an
    /// error.
    pub(super) fn append(&mut self, group: GroupId, append: BatchAppend, effects: &mut Effects) {
        let appender = append.appender;
        let bytes = append.batch.len() as u64;
        self.replication.yielding.record_produce(group, bytes);
        self.env.log.record_producer();

        let appended = self.with_replica(group, effects, |replica, cx| replica.append(append, cx));
        if appended.is_none() {
            let event = ReplicaEvent::Appended(appender, Err(self.no_replica_error(group)));
            self.handle_replica_event(group, event, effects);
        }
    }

    /// Runs a step on the coordinator of a partition, and then sends its replies and appends its
    /// records. Returns `None` if the partition has no coordinator on this core.
    pub(crate) fn with_coordinator<O>(
        &mut self,
        group: GroupId,
        effects: &mut Effects,
        step: impl FnOnce(&mut HostedCoordinator, &mut coordinators::CoordinatorContext<'_>) -> O,
    ) -> Option<O> {
        if !self.coordinators.is_hosted(group) {
            return None;
        }

        // Prefer the epoch in which this replica leads. A newer leader may have been announced
        // before this replica steps down.
        let replica = self.replicas.get(&group);
        let leading_epoch = replica.and_then(|replica| replica.partition().leading_epoch());
        let epoch = leading_epoch.unwrap_or(self.leadership(group).epoch);
        let offset_floor = replica.map(|replica| replica.assignment.offset_floor);

        let now = self.env.rt.now();
        let lease_end = self.leader_lease_end(group);
        let hosted = self.coordinators.get_mut(group)?;
        let settings = coordinators::coordinator_settings(&self.image);
        let mut cx = coordinators::CoordinatorContext {
            step: CoordinatorEnv {
                now,
                wall: self.env.wall(),
                steady: self.env.steady_time(),
                deletion_time: self.maintenance.permit_time(),
                topics: &ImageTopics(&self.image, &self.leaders),
                settings: &settings,
            },
            group,
            epoch,
            offset_floor: offset_floor.unwrap_or_default(),
            lease_end,
            appends: Vec::new(),
            effects,
        };

        let result = step(hosted, &mut cx);
        let appends = std::mem::take(&mut cx.appends);
        hosted.release_deferred(&mut cx);

        for append in appends {
            self.append(group, append, effects);
        }
        Some(result)
    }

    /// Creates the coordinator of an internal partition, and starts loading its state. Called once
    /// the replica leads and has committed an entry of its term.
    ///
    /// `is_retry` means that the previous coordinator failed to append while it loaded.
    fn start_coordinator(&mut self, group: GroupId, is_retry: bool, effects: &mut Effects) {
        let Some(replica) = self.replicas.get_mut(&group) else {
            return;
        };
        let Some(topic) = self.image.topic(replica.assignment.key.topic) else {
            return;
        };
        let Some(kind) = CoordinatorKind::from_topic(&topic.name) else {
            return;
        };
        if !replica.accepts_appends() {
            return;
        }

        self.coordinators.unhost(group, effects);
        // A coordinator replies from memory, so its leader lease must not lapse by quiescing.
        self.raft.consensus.keep_awake(group);

        let state_machine = kind.new_coordinator(self.env.rt.random());
        let label = partition_label(&self.image, replica.assignment.key);
        let deleted_topics = self.deleted_topics.topics().map(|(topic, _)| *topic).collect();
        let instance = self.coordinators.host(group, label, state_machine, deleted_topics);
        replica.set_coordinator(Some(instance));

        let partition = replica.partition();
        let from = partition.local_start();
        let until = partition.next_offset();
        if from == until && !self.coordinators.rescues.may_have_file(group) {
            // The log is empty. Finish loading now, so that the first clients need not retry.
            self.with_coordinator(group, effects, |hosted, cx| hosted.finish_loading(cx));
            return;
        }

        effects.jobs.push(Job::LoadCoordinator(LoadCoordinatorJob {
            group,
            instance,
            from,
            until,
            is_retry,
        }));
    }

    /// Reports the outcome of an append to the coordinator `instance`, if it is still current.
    /// After a failure, replaces the coordinator with one that reloads the log.
    fn handle_coordinator_append(
        &mut self,
        group: GroupId,
        instance: u64,
        outcome: Result<ProducedBatch>,
        effects: &mut Effects,
    ) {
        let Some(hosted) = self.coordinators.get_instance_mut(group, instance) else {
            return;
        };

        let is_loading = hosted.is_loading();
        match outcome {
            Ok(_) => {
                self.with_coordinator(group, effects, |hosted, _| hosted.note_batch_committed());
            }
            Err(error) => {
                let partition = self.view().label(group);
                tracing::warn!(partition, "a coordinator's append failed: {error}");
                self.coordinators.unhost(group, effects);
                self.start_coordinator(group, is_loading, effects);
            }
        }
    }

    /// Whether a partition needs a coordinator, and that coordinator is not running or is still
    /// loading.
    pub(super) fn lacks_coordinator(&self, group: GroupId) -> bool {
        let Some(replica) = self.replicas.get(&group) else {
            return false;
        };
        let Some(topic) = self.image.topic(replica.assignment.key.topic) else {
            return false;
        };

        CoordinatorKind::from_topic(&topic.name).is_some() && !self.coordinators.is_loaded(group)
    }

    /// Passes a replica's event to the waiting requests, the coordinator or the metadata update
    /// that it concerns.
    pub(super) fn handle_replica_event(
        &mut self,
        group: GroupId,
        replica_event: ReplicaEvent,
        effects: &mut Effects,
    ) {
        match replica_event {
            ReplicaEvent::Appended(appender, outcome) => match appender {
                Appender::Produce(item) => self.waiting.complete_batch(item, outcome, effects),
                Appender::Marker(item) => self.waiting.complete_marker(item, outcome, effects),
                Appender::Coordinator(instance) => {
                    self.handle_coordinator_append(group, instance, outcome, effects);
                }
                // Nothing waits for this append. The replica checks again whether it has something
                // to write.
                Appender::Internal => {}
            },
            ReplicaEvent::Trimmed(item, outcome) => {
                self.waiting.complete_trim(item, outcome, effects)
            }
            ReplicaEvent::MarkerCommitted(marker) => {
                let event = CoordinatorEvent::Marker(marker);
                self.with_coordinator(group, effects, |hosted, cx| hosted.step(event, cx));
            }
            ReplicaEvent::CoordinatorDetached => self.coordinators.unhost(group, effects),
            ReplicaEvent::AwaitingMinIsr => _ = self.waiting.awaiting_min_isr.insert(group),
            ReplicaEvent::AwaitingLogCapacity => self.waiting.blocked.push_back(group),
            ReplicaEvent::LeaderReady => self.start_coordinator(group, false, effects),
            ReplicaEvent::Started => self.mark_group_started(group, effects),
        }
    }

    /// Returns the placement of a partition's replica, if the metadata assigns one to this core.
    pub(super) fn placement_of(&self, key: PartitionKey) -> Option<ReplicaPlacement> {
        let partition = self.image.topic(key.topic)?.partition(key.partition)?;
        ReplicaPlacement::new(key.topic, partition, &self.env)
    }

    /// Starts a group's Raft engine, and sets the replica's condition from `state_loss`. A corrupt
    /// log stores nothing, not even a vote, until a snapshot replaces it.
    pub(super) fn start_engine(
        &mut self,
        spec: GroupSpec,
        target: Option<TargetConfiguration>,
        restored: Option<&RestoredGroup>,
        state_loss: StateLoss,
        effects: &mut Effects,
    ) {
        self.conditions.apply(spec.group, condition::ConditionEvent::Started(state_loss));
        self.repairs.forget_scrub(spec.group);
        create_raft_group(spec, target, restored, state_loss, &self.image, &mut self.boot, effects);
    }

    /// Passes a metadata change to the controller. Postpones it if it reuses the name of a topic
    /// that was just deleted.
    pub(super) fn handle_admin_request(
        &mut self,
        reply_to: ReplyTo,
        request: AdminRequest,
        effects: &mut Effects,
    ) {
        if self.reuses_leased_name(request.without_envelope()) {
            return self.waiting.postpone_creation(reply_to, request, effects);
        }

        let rt = &self.env.rt;
        match &mut self.controller {
            Some(controller) => {
                let now = rt.wall();
                controller.handle_admin_request(reply_to, request, now, &|| rt.random(), effects)
            }
            None => effects.reply(reply_to, ShardReply::Admin(Err(self.not_controller_error()))),
        }
    }

    /// Whether the request creates a topic under a name that some node may still resolve to a
    /// deleted topic: see [`TopicNameLease`].
    fn reuses_leased_name(&self, request: &AdminRequest) -> bool {
        if !self.view().has_peers() {
            return false;
        }
        let Some(planned) = self.controller.as_ref().and_then(Controller::planned_image) else {
            return false;
        };

        request.new_topics().iter().any(|topic| {
            let name = &topic.name;
            let was_taken = self.image.topic_named(name).is_some()
                || self.deleted_topics.is_recently_deleted(name);
            was_taken && planned.topic_named(name).is_none()
        })
    }

    /// Returns the state of the controller quorum.
    ///
    /// # Errors
    /// `NotController` unless this core has the active controller.
    pub(super) fn describe_quorum(&self) -> Result<QuorumStatus> {
        let last = self.env.log.last_position(GroupId::METADATA);
        // Prefer the voters in consensus. The image may name a target that is not reached yet.
        let configuration = self.raft.consensus.configuration(GroupId::METADATA);
        let voters =
            configuration.map_or(self.image.voters(), |configuration| &configuration.voters);

        match &self.controller {
            Some(controller) => controller.describe_quorum(last.map(|last| last.index), voters),
            None => Err(self.not_controller_error()),
        }
    }

    fn not_controller_error(&self) -> Error {
        not_controller_error(self.leadership(GroupId::METADATA), self.env.node)
    }

    /// Returns the last known leader and epoch of a group.
    pub(super) fn leadership(&self, group: GroupId) -> Leadership {
        self.leaders.get(group)
    }

    /// Announces each sole replica on this core that leads, although the cache names no leader.
    ///
    /// A node with diverged metadata may have announced a higher epoch for its partition. Once that
    /// node is gone, consensus has no change to report.
    pub(crate) fn reannounce_sole_leaders(&mut self, effects: &mut Effects) {
        for (group, replica) in &self.replicas {
            let leadership = replica.raft_leadership();
            if replica.assignment.is_sole_replica()
                && leadership.leader == Some(self.env.node)
                && self.leaders.get(*group).leader.is_none()
                && replica.partition().is_ready()
            {
                self.leaders.set(*group, leadership);
                effects.leader_changes.push((*group, leadership));
            }
        }
    }

    /// Returns a partition's highest epoch known on this core, even if no leader was elected in it.
    pub(crate) fn highest_epoch(&self, group: GroupId) -> LeaderEpoch {
        let elected = self.leaders.highest_epoch(group);
        match self.replicas.get(&group) {
            Some(replica) => replica.raft_leadership().epoch.max(elected),
            None => elected,
        }
    }

    /// Records that a group has a leader or has left this core. Acknowledges the metadata updates
    /// that waited only for this group.
    pub(super) fn mark_group_started(&mut self, group: GroupId, effects: &mut Effects) {
        let versions = self.boot.mark_group_started(group);
        self.acknowledge_updates(versions, effects);
    }

    /// Reports to the controller that this core has applied the metadata updates with these
    /// versions.
    pub(super) fn acknowledge_updates(&mut self, versions: Vec<u64>, effects: &mut Effects) {
        for version in versions {
            effects.applied_updates.push((METADATA_CORE, version));
        }
        self.boot.notify_if_ready();
    }

    /// Fails a replica after an error in its log or Raft engine, and gives up its leadership so
    /// that other replicas can continue. The group need not be on this core.
    pub(crate) fn fail_replica(&mut self, group: GroupId, reason: &str, effects: &mut Effects) {
        let has_peers = self.view().has_peers();
        if group == GroupId::METADATA || self.replicas.contains_key(&group) {
            self.conditions.apply(group, condition::ConditionEvent::Failed);
        }

        match &mut self.controller {
            Some(controller) if group == GroupId::METADATA => {
                controller.fail(reason, has_peers, effects)
            }
            _ => {
                effects.consensus_inputs.push(ConsensusInput::Resign { group });
                // Report the replica as corrupt, so that its leader directs no consumers to it.
                effects.consensus_inputs.push(ConsensusInput::Corrupt { group, is_corrupt: true });

                self.with_replica(group, effects, |replica, cx| {
                    replica.fail(reason.to_owned(), cx)
                });
            }
        }
    }
}
