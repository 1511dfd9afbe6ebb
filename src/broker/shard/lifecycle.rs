//! Starts, configures and stops replicas according to the metadata. A core switches to the new
//! image first, and then updates its replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, PartitionIndex, TopicId};
use corelog_cluster::{MetadataChange, MetadataImage};
use corelog_consensus::{ConsensusInput, GroupSpec, StateLoss, TargetConfiguration};
use corelog_coordinator::CoordinatorKind;
use corelog_log::RestoredGroup;

use super::shard::Shard;
use crate::Error;
use crate::api::PartitionKey;
use crate::coordinators::partition_label;
use crate::metadata::{
    Controller, DirectoryState, PublishedUpdate, ReplayedMetadata, ReplicaPlacement, StartCase,
    create_metadata_log, local_placements, log_config, open_replica, read_only_term,
};
use crate::repair::{batches, force};
use crate::replica::Replica;
use crate::replica::condition::{ConditionEvent, ReplicaCondition};
use crate::step::effects::Effects;
use crate::step::job::{Job, RemoveReplicaJob};
use crate::step::message::{METADATA_CORE, MetadataEvent, MetadataUpdate};

/// How long a metadata change waits for the partitions that it creates to elect leaders. Their
/// voters may be down. After this time, the creating client discovers the leaders like any other
/// client.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(3);

impl Shard {
    /// Creates the controller from the replayed metadata, and starts the metadata's Raft group.
    /// Runs on core 0 at startup. The other cores receive the image as their first update.
    pub(crate) fn start_controller(&mut self, replay: &ReplayedMetadata, effects: &mut Effects) {
        let node = self.env.node;
        let cores = self.env.cores;
        let voters = self.boot.metadata_voters.clone();
        let (controller, initial_updates) = Controller::new(node, cores, voters, replay);
        self.controller = Some(controller);
        self.publish_updates(initial_updates, effects);

        let restored = replay.restored.as_ref();
        let (spec, target) = self.metadata_group_spec();
        let state_loss = if self.boot.has_peers() {
            // The start case depends only on whether there is more than one replica.
            let replica_count = 2;
            self.boot
                .start_case(spec.replica_id, TopicId::METADATA, restored, replica_count)
                .state_loss()
        } else {
            // A single node has no leader to wait for. After a loss it has either refused to start,
            // or an operator has recovered it.
            StateLoss::Nothing
        };

        if restored.is_none() {
            create_metadata_log(&self.env);
        }
        if state_loss != StateLoss::Everything {
            let log = &self.env.log;
            log.set_lost_state(GroupId::METADATA, state_loss.includes_votes());
        }

        self.start_engine(spec, target, restored, state_loss, effects);
    }

    /// Returns the members of the metadata group as known at startup, and the target configuration
    /// from the image.
    pub(super) fn metadata_group_spec(&self) -> (GroupSpec, Option<TargetConfiguration>) {
        let voters = self.boot.metadata_voters.clone();
        let learners = self.boot.metadata_learners.clone();
        let replica_id = voters
            .iter()
            .chain(&learners)
            .find(|member| member.node == self.env.node)
            .expect("each node has a replica of the metadata")
            .id;

        let group = GroupId::METADATA;
        let spec = GroupSpec { group, replica_id, voters, learners };
        (spec, metadata_target(&self.image))
    }

    /// Notifies all cores that the metadata is current. Called once this follower has applied all
    /// that was committed when it queried the leader. Does nothing if that leader runs an earlier
    /// release, which has not raised the feature level.
    pub(crate) fn handle_caught_up(&mut self, effects: &mut Effects) {
        if let Some(controller) = &mut self.controller
            && !self.image.needs_raise()
        {
            let updates = controller.publish_caught_up();
            self.publish_updates(updates, effects);
        }
    }

    /// Applies the controller's updates on this core, and queues them for all other cores.
    pub(crate) fn publish_updates(&mut self, updates: Vec<PublishedUpdate>, effects: &mut Effects) {
        for PublishedUpdate { version, content } in updates {
            let event = content.into_event(&self.image);
            let update = Arc::new(MetadataUpdate { version, event });
            effects.metadata_updates.push(Arc::clone(&update));
            self.apply_metadata(METADATA_CORE, &update, effects);
        }
    }

    /// Applies a committed metadata update on this core. It is acknowledged to the core `from` once
    /// the groups that it creates have started.
    pub(crate) fn apply_metadata(
        &mut self,
        from: CoreId,
        update: &MetadataUpdate,
        effects: &mut Effects,
    ) {
        let mut starting = BTreeSet::new();
        match &update.event {
            MetadataEvent::Image(image, delta) => {
                let members_epoch = self.image.members_epoch();
                if self.image.acls().revision() != image.acls().revision()
                    || self.image.directory_copies() != image.directory_copies()
                {
                    self.coordinators.note_policy_change();
                }
                self.image = Arc::clone(image);
                self.update_commit_policy();
                self.raft.consensus.set_avoided_leaders(&image.nodes_in_maintenance());
                self.leaders.route_changes().notify();

                for (topic, name) in &delta.deleted_topics {
                    self.deleted_topics.record_topic(*topic, name);
                }
                effects.updated_nodes.extend(delta.updated_nodes.iter().cloned());
                effects.removed_nodes.extend(delta.removed_nodes.iter().copied());

                for change in &delta.changes {
                    if self.boot.is_complete() {
                        self.apply_change(change, &mut starting, effects)
                    } else {
                        self.replay_change(change, effects)
                    }
                    self.coordinators.note_metadata_change(change);
                }

                if self.image.members_epoch() != members_epoch
                    && self.env.core() == METADATA_CORE
                    && let Some(target) = metadata_target(&self.image)
                {
                    let group = GroupId::METADATA;
                    effects
                        .consensus_inputs
                        .push(ConsensusInput::TargetConfiguration { group, target });
                }
            }
            MetadataEvent::DeletedBeforeStart(topics) => {
                for (topic, name) in topics {
                    self.deleted_topics.record_topic(*topic, name);
                }
            }
            MetadataEvent::ReplayComplete if !self.boot.is_complete() => {
                self.start_all_replicas(&mut starting, effects)
            }
            MetadataEvent::ReplayComplete => {}
        }

        if starting.is_empty() {
            effects.applied_updates.push((from, update.version));
        } else {
            let deadline = self.env.rt.now() + ELECTION_WAIT_MAX;
            self.boot.wait_for_groups(update.version, starting, deadline);
        }

        if matches!(update.event, MetadataEvent::ReplayComplete) {
            for removal in self.boot.complete(&self.image) {
                // The partition may be assigned to this node again, as a new replica.
                self.conditions.apply(removal.group, ConditionEvent::Left);
                effects.jobs.push(Job::RemoveReplica(removal));
            }
        }

        self.boot.notify_if_ready();
    }

    /// Handles a metadata change during startup, by recording only durabilities and deletions. The
    /// metadata may still be stale, so no replica is started, stopped or configured.
    fn replay_change(&mut self, change: &MetadataChange, effects: &mut Effects) {
        let image = &self.image;
        match change {
            MetadataChange::Everything | MetadataChange::BrokersConfigured => {
                let topics = image.topics().map(|topic| topic.id);
                self.boot.record_unflushed_topics(image, topics);
            }
            MetadataChange::TopicCreated { topic } | MetadataChange::TopicConfigured { topic } => {
                self.boot.record_unflushed_topics(image, [*topic].into_iter());
            }
            MetadataChange::TopicDeleted { groups, .. } => {
                self.forget_deleted_groups(groups, effects)
            }
            MetadataChange::PartitionsAdded { .. }
            | MetadataChange::PartitionMoved { .. }
            | MetadataChange::PartitionRecovered { .. }
            | MetadataChange::Nothing => {}
        }
    }

    /// Drops the leaders of a deleted topic's groups, and records the groups as deleted.
    fn forget_deleted_groups(
        &mut self,
        groups: &[(PartitionIndex, GroupId)],
        effects: &mut Effects,
    ) {
        for (_, group) in groups {
            self.leaders.remove(*group);
            self.deleted_topics.record_group(*group);
            effects.deleted_groups.push(*group);
        }
    }

    /// Starts all replicas of this core, when the metadata is current for the first time. Adds the
    /// groups that startup must wait for to `starting`.
    fn start_all_replicas(&mut self, starting: &mut BTreeSet<GroupId>, effects: &mut Effects) {
        if self.env.core() == METADATA_CORE {
            for invalid_setting in self.image.config_warnings() {
                tracing::warn!(
                    "{invalid_setting}: an earlier version accepted this setting, and it still applies"
                );
            }
        }

        let topics: Vec<TopicId> = self.image.topics().map(|topic| topic.id).collect();
        for topic in topics {
            self.start_topic(topic, starting, effects);
        }

        // Wait until the forked logs are set aside. The next start could not detect that they have
        // lost their state.
        starting.extend(self.boot.stray_forks());
    }

    /// Starts, stops and reconfigures this core's replicas for one metadata change. Adds the groups
    /// that the update must wait for to `starting`.
    fn apply_change(
        &mut self,
        change: &MetadataChange,
        starting: &mut BTreeSet<GroupId>,
        effects: &mut Effects,
    ) {
        match change {
            MetadataChange::Everything => {
                let topics: Vec<TopicId> = self.image.topics().map(|topic| topic.id).collect();
                let local_groups = self.replicas.keys().copied().collect();
                self.stop_moved_replicas(local_groups, effects);

                for topic in topics {
                    self.start_topic(topic, starting, effects);
                    self.apply_mirror_target(topic, effects);
                }

                let moves: Vec<_> = self
                    .image
                    .moves()
                    .map(|(topic, partition, _)| (topic.id, partition.index))
                    .collect();
                for (topic, partition) in moves {
                    self.apply_reassignment(topic, partition, effects);
                }

                self.apply_all_settings();
            }
            MetadataChange::TopicCreated { topic } | MetadataChange::PartitionsAdded { topic } => {
                self.start_topic(*topic, starting, effects);
            }
            MetadataChange::PartitionMoved { topic, partition } => {
                let key = PartitionKey { topic: *topic, partition: *partition };
                let group = self.view().group_of(key).into_iter().collect();

                self.stop_moved_replicas(group, effects);
                self.start_partition(key, starting, effects);
                self.apply_reassignment(*topic, *partition, effects);
            }
            MetadataChange::TopicDeleted { topic, groups } => {
                for (partition, group) in groups {
                    let key = PartitionKey { topic: *topic, partition: *partition };
                    self.stop_replica(*group, key, &Error::UnknownPartition, effects);
                }

                self.forget_deleted_groups(groups, effects);
            }
            MetadataChange::TopicConfigured { topic } => {
                self.apply_topic_settings(*topic);
                self.apply_mirror_target(*topic, effects);
            }
            MetadataChange::PartitionRecovered { topic, .. } => self.apply_topic_settings(*topic),
            MetadataChange::BrokersConfigured => self.apply_all_settings(),
            MetadataChange::Nothing => {}
        }
    }

    /// Starts the replicas of a topic that this core owns and does not have yet.
    fn start_topic(
        &mut self,
        topic: TopicId,
        starting: &mut BTreeSet<GroupId>,
        effects: &mut Effects,
    ) {
        for placement in local_placements(&self.image, topic, &self.env) {
            self.start_assigned_replica(&placement, starting, effects);
        }
    }

    /// Starts a partition's replica, if this core owns it and does not have it yet.
    fn start_partition(
        &mut self,
        key: PartitionKey,
        starting: &mut BTreeSet<GroupId>,
        effects: &mut Effects,
    ) {
        if let Some(placement) = self.placement_of(key) {
            self.start_assigned_replica(&placement, starting, effects);
        }
    }

    /// Starts a replica that the metadata assigns to this core, from its stashed log if there is
    /// one. Adds its group to `starting` if the metadata update must wait for it.
    ///
    /// The start is deferred while the files of another replica are in the way.
    fn start_assigned_replica(
        &mut self,
        placement: &ReplicaPlacement,
        starting: &mut BTreeSet<GroupId>,
        effects: &mut Effects,
    ) {
        let group = placement.group;
        let topic = placement.key.topic;
        if self.replicas.contains_key(&group)
            || self.conditions.get(group) == ReplicaCondition::Removing
        {
            return;
        }

        let name = self.image.topic(topic).map(|topic| topic.name.as_str());
        let hosts_coordinator =
            name.is_some_and(|name| CoordinatorKind::from_topic(name).is_some());
        if hosts_coordinator && !self.boot.is_complete() {
            self.coordinators.rescues.expect_file(group);
        }

        let restored = self.boot.take_stashed(group);
        let directory = self.boot.directory_state(placement.local_member.id, topic);
        let is_lost = directory.may_have_lost_votes();

        if let Some(restored) = &restored
            && placement.is_foreign_log(restored)
        {
            self.boot.restash(restored.clone());
            // The next start could not detect what this directory has lost. So this start lasts
            // until the new log has recorded the loss.
            if is_lost {
                starting.insert(group);
            }
            return;
        }
        if restored.is_none() && self.boot.may_have_stray_forks() {
            starting.insert(group);
            return self.defer_until_dir_is_free(group, placement.key, effects);
        }

        let replica_count = placement.replica_count(restored.as_ref());
        let case = self.boot.start_case(
            placement.local_member.id,
            topic,
            restored.as_ref(),
            replica_count,
        );
        tracing::debug!(group = group.0, ?case, "starting a replica");

        if is_lost && placement.is_survivor() {
            self.env.log.set_replica(group, placement.local_member.id);
        }
        if case == StartCase::Corrupt
            && let Some(restored) = &restored
        {
            let is_intact = directory == DirectoryState::Intact
                || directory == DirectoryState::Unflushed && placement.remote_members.is_empty();
            // The only replica of a coordinator's partition gets a new log instead of a repair.
            let may_repair = is_intact && !(hosts_coordinator && replica_count == 1);
            self.run_repair_step(effects, |cx| {
                batches::start_repair(cx, placement, restored, may_repair)
            });
        }

        if !self.start_replica(placement, restored.as_ref(), case.state_loss(), effects) {
            return;
        }

        // The operator chose the log that was inspected, and not what a later loss has left of it.
        let was_chosen = !is_lost
            && restored.is_none_or(|restored| restored.replica != placement.local_member.id);
        if case != StartCase::LostState || was_chosen {
            self.force_reconfigure(placement, effects);
        }

        // Startup waits only for partitions that need no other node to elect a leader. A later
        // change waits for all its partitions, up to a deadline.
        let elects_alone = replica_count == 1 && case != StartCase::LostState;
        if elects_alone || self.boot.is_complete() {
            starting.insert(group);
        }
    }

    /// Passes the target of a partition's reassignment to consensus. Forces the reconfiguration
    /// first, if the local replica is a survivor with a new id.
    fn apply_reassignment(
        &mut self,
        topic: TopicId,
        partition: PartitionIndex,
        effects: &mut Effects,
    ) {
        let Some(placement) = self.placement_of(PartitionKey { topic, partition }) else {
            return;
        };
        let group = placement.group;
        let Some(replica) = self.replicas.get(&group) else {
            return;
        };

        if replica.assignment.replica_id != placement.local_member.id {
            self.force_reconfigure(&placement, effects);
        }

        // A forced reconfiguration changes the replica's id, so read it again.
        let replica_id = self.replicas[&group].assignment.replica_id;
        if let Some(target) = self.allowed_target(&placement, replica_id) {
            effects.consensus_inputs.push(ConsensusInput::TargetConfiguration { group, target });
        }

        // Announce the leader again: nodes that have lost their replica no longer learn it from
        // consensus.
        let leadership = self.leadership(group);
        if leadership.leader == Some(self.env.node) {
            effects.leader_changes.push((group, leadership));
        }
    }

    /// Opens a replica and starts its Raft engine. Returns `false` if the replica is corrupt and
    /// the only voter: it then leads read only, without consensus.
    pub(super) fn start_replica(
        &mut self,
        placement: &ReplicaPlacement,
        restored: Option<&RestoredGroup>,
        state_loss: StateLoss,
        effects: &mut Effects,
    ) -> bool {
        let group = placement.group;
        let node = self.env.node;
        let mut replica = open_replica(
            placement,
            restored,
            state_loss,
            &self.image,
            &self.deleted_topics,
            &self.env,
        );

        if let Err(reason) = replica.check_health()
            && replica.assignment.is_sole_replica()
        {
            // Raft can't continue across a gap in the log, and no other replica has the lost
            // entries.
            let partition = partition_label(&self.image, placement.key);
            tracing::error!(partition, "partition is read only: {reason}");

            let wall = self.env.log.timestamp_now();
            let term = read_only_term(self.env.rt.wall(), restored, state_loss);
            let leadership = replica.lead_read_only(restored, node, term, wall);
            self.insert_replica(replica, effects);

            self.conditions.apply(group, ConditionEvent::StartedReadOnly);
            self.leaders.set(group, leadership);
            effects.leader_changes.push((group, leadership));
            self.begin_rescue(group, restored, None, effects);
            return false;
        }

        // With several replicas, the election finds out whether the tail may be lost.
        let durability = replica.assignment.settings.durability;
        let is_only_log = restored.is_some() && replica.assignment.is_sole_replica();
        self.insert_replica(replica, effects);
        if is_only_log && self.boot.may_have_lost_tail(durability) {
            self.handle_lost_tail(group);
        }

        let target = self.allowed_target(placement, placement.local_member.id);
        self.start_engine(placement.group_spec(), target, restored, state_loss, effects);
        true
    }

    /// Finishes the removal of a replica whose files are gone. Starts a new replica if the
    /// partition has returned to this core meanwhile.
    pub(super) fn handle_files_removed(
        &mut self,
        group: GroupId,
        key: PartitionKey,
        effects: &mut Effects,
    ) {
        self.conditions.apply(group, ConditionEvent::Removed);

        // A fork may have used this group id for another partition.
        if self.boot.forked.remove(&group)
            && let Some(key) = self.view().key_in_image(group)
        {
            return self.defer_until_dir_is_free(group, key, effects);
        }

        self.start_partition(key, &mut BTreeSet::new(), effects);
        self.mark_group_started(group, effects);
    }

    /// Defers a replica's start until no forked log occupies its partition's directory.
    fn defer_until_dir_is_free(
        &mut self,
        group: GroupId,
        key: PartitionKey,
        effects: &mut Effects,
    ) {
        self.conditions.apply(group, ConditionEvent::Left);
        effects.jobs.push(Job::AwaitDirectory(RemoveReplicaJob::new(group, key)));
    }

    /// Applies a topic's current settings to its replicas on this core, and to their logs.
    fn apply_topic_settings(&mut self, topic: TopicId) {
        let settings = self.image.topic_settings(topic);
        for (group, replica) in &mut self.replicas {
            let assignment = &mut replica.assignment;
            if assignment.key.topic != topic {
                continue;
            }

            assignment.settings = settings.clone();
            assignment.offset_floor = self.image.offset_floor(topic, assignment.key.partition);
            self.env.log.configure(*group, log_config(assignment));
        }
    }

    /// Applies the current topic settings to every replica on this core whose settings have
    /// changed.
    fn apply_all_settings(&mut self) {
        for (group, replica) in &mut self.replicas {
            let key = replica.assignment.key;
            replica.assignment.offset_floor = self.image.offset_floor(key.topic, key.partition);

            let settings = self.image.topic_settings(key.topic);
            if settings != replica.assignment.settings {
                replica.assignment.settings = settings;
                self.env.log.configure(*group, log_config(&replica.assignment));
            }
        }
    }

    /// Makes this core's leaders of a mirrored topic follow the topic's mirroring target.
    fn apply_mirror_target(&mut self, topic: TopicId, effects: &mut Effects) {
        let image = Arc::clone(&self.image);
        let Some(topic) = image.topic(topic) else {
            return;
        };
        if topic.mirror().is_none() {
            return;
        }

        for partition in topic.partitions() {
            self.with_replica(partition.group, effects, Replica::advance_mirror_role);
        }
    }

    /// Acknowledges the metadata updates that have waited too long for their partitions to elect
    /// leaders.
    pub(super) fn acknowledge_overdue_updates(&mut self, effects: &mut Effects) {
        if !self.boot.is_ready() {
            let overdue = self.boot.take_overdue_updates(self.env.rt.now());
            self.acknowledge_updates(overdue, effects);
        }
    }

    /// Notifies the controller that `core` has applied a metadata update and started its replicas.
    pub(crate) fn handle_update_applied(
        &mut self,
        core: CoreId,
        version: u64,
        effects: &mut Effects,
    ) {
        if let Some(controller) = &mut self.controller {
            controller.handle_core_applied(core, version, effects);
        }
    }

    /// Makes the local replica the only voter of its group, if the metadata names it as the
    /// survivor.
    fn force_reconfigure(&mut self, placement: &ReplicaPlacement, effects: &mut Effects) {
        let last_epoch = self.highest_epoch(placement.group);
        let Some(replica) = self.replicas.get_mut(&placement.group) else {
            return;
        };

        if let Some(input) = force::reconfigure(replica, placement, last_epoch, &self.env) {
            effects.consensus_inputs.push(input);
        }
    }
}

/// Returns the target configuration of the metadata group, or `None` if its members have never
/// changed.
fn metadata_target(image: &MetadataImage) -> Option<TargetConfiguration> {
    let epoch = image.members_epoch();
    if epoch == 0 {
        return None;
    }

    Some(TargetConfiguration {
        voters: image.voters().to_vec(),
        learners: image.learners().to_vec(),
        epoch,
    })
}
