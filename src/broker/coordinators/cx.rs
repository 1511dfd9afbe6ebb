//! The context of a coordinator's step, and its view of the metadata and settings.

use std::ops::ControlFlow;

use corelog_base::{GroupId, LeaderEpoch, Monotonic, Offset, PartitionIndex, TopicId};
use corelog_cluster::{
    AclOperation, GroupSettings as ConfiguredGroupSettings, MetadataImage, Requester, ResourceType,
};
use corelog_coordinator::groups::{TopicRole, TopicViewer};
use corelog_coordinator::{
    CoordinatorEnv, CoordinatorSettings, CopyNumbers, GroupSettings, ShareSettings,
    StreamsSettings, TopicCatalog, TransactionSettings,
};

use crate::replica::BatchAppend;
use crate::status::leaders::LeaderCache;
use crate::step::effects::Effects;

/// The inputs of one step of a hosted coordinator, and the appends and effects that it produces.
pub(crate) struct CoordinatorContext<'a> {
    /// The clocks, topics and settings that the state machine reads during the step.
    pub(crate) step: CoordinatorEnv<'a>,
    /// The Raft group of the partition that stores the coordinator's state.
    pub(crate) group: GroupId,
    /// The leader epoch of the coordinator's partition.
    pub(crate) epoch: LeaderEpoch,
    /// The offset below which the partition's records date from before a recovery.
    pub(crate) offset_floor: Offset,
    /// The time until which no other node can lead the coordinator's partition. `None` if no
    /// follower has acknowledged this leader yet.
    pub(crate) lease_end: Option<Monotonic>,
    /// The batches to append to the coordinator's partition, in order. If an append fails, the
    /// coordinator is dropped.
    pub(crate) appends: Vec<BatchAppend>,
    pub(crate) effects: &'a mut Effects,
}

/// Implements the coordinators' [`TopicCatalog`] interface over the metadata image and the leader
/// cache.
pub(crate) struct ImageTopics<'a>(pub(crate) &'a MetadataImage, pub(crate) &'a LeaderCache);

impl TopicCatalog for ImageTopics<'_> {
    fn by_name(&self, name: &str) -> Option<(TopicId, u32)> {
        let topic = self.0.topic_named(name)?;
        Some((topic.id, topic.partition_count()))
    }

    fn by_id(&self, id: TopicId) -> Option<(&str, u32)> {
        let topic = self.0.topic(id)?;
        Some((&topic.name, topic.partition_count()))
    }

    fn visit_topics_after(
        &self,
        after: &str,
        visit: &mut dyn FnMut(&str) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.0.topic_names_after(after).try_for_each(visit)
    }

    fn leader_epoch(&self, topic: TopicId, partition: PartitionIndex) -> Option<LeaderEpoch> {
        let group = self.0.topic(topic)?.partition(partition)?.group;
        let leadership = self.1.get(group);
        leadership.leader.is_some().then_some(leadership.epoch)
    }

    fn role(&self, topic: TopicId) -> Option<TopicRole> {
        let Some(mirror) = self.0.topic(topic)?.mirror() else {
            return Some(TopicRole::default());
        };
        Some(TopicRole {
            role: mirror.role,
            generation: mirror.generation,
            revision: mirror.revision,
        })
    }

    fn is_visible(&self, viewer: &TopicViewer, name: &str) -> bool {
        let requester = Requester { principal: &viewer.principal, address: viewer.address };
        let acls = self.0.acls();
        let decision = acls.authorize(requester, AclOperation::Describe, ResourceType::Topic, name);

        viewer.is_super_user || decision.is_allowed()
    }

    fn group_settings(&self, group: &str, defaults: &CoordinatorSettings) -> CoordinatorSettings {
        let mut settings = match self.0.custom_group_settings(group) {
            Some(overrides) => with_group_config(*defaults, &overrides),
            None => *defaults,
        };
        settings.shares.has_dead_letter_topic = self.0.dead_letter_topic(group).is_some();
        settings
    }
}

/// Returns the coordinators' limits and defaults from the broker's configuration.
pub(crate) fn coordinator_settings(image: &MetadataImage) -> CoordinatorSettings {
    let limits = image.broker_settings().groups;
    let transactions = image.broker_settings().transactions;
    let copies = image.directory_copies();
    let broker_wide = CoordinatorSettings {
        transactions: TransactionSettings {
            timeout_max: transactions.timeout_max,
            id_expiration: transactions.id_expiration,
            copies: CopyNumbers {
                latest: copies.latest,
                unconfirmed: if copies.is_unconfirmed() { copies.latest } else { 0 },
                restored: copies.latest_restored,
            },
        },
        groups: GroupSettings {
            session_timeout_min: limits.session_min,
            session_timeout_max: limits.session_max,
            initial_delay: limits.initial_delay,
            members_max: limits.members_max,
            offset_metadata_bytes_max: limits.offset_metadata_bytes_max,
            offsets_retention: limits.offsets_retention,
            consumer_assignors: limits.consumer_assignors,
            ..GroupSettings::default()
        },
        ..CoordinatorSettings::default()
    };

    with_group_config(broker_wide, &image.broker_settings().group_defaults)
}

/// Returns `settings` with the group-level values from `config`, which holds either one group's
/// configuration or the defaults for all groups.
fn with_group_config(
    mut settings: CoordinatorSettings,
    config: &ConfiguredGroupSettings,
) -> CoordinatorSettings {
    settings.groups.consumer_session_timeout = config.consumer_session_timeout;
    settings.groups.consumer_heartbeat_interval = config.consumer_heartbeat_interval;

    settings.shares = ShareSettings {
        lock_duration: config.share.record_lock_duration,
        deliveries_max: config.share.deliveries_max,
        in_flight_records_max: config.share.in_flight_records_max,
        session_timeout: config.share.session_timeout,
        ..settings.shares
    };

    settings.streams = StreamsSettings {
        session_timeout: config.streams.session_timeout,
        initial_delay: config.streams.initial_delay,
        standby_replicas: config.streams.standby_replicas,
    };

    settings
}
