//! The context of a coordinator's step, and its view of the metadata and settings.

use corelog_base::{GroupId, LeaderEpoch, Monotonic, PartitionIndex, TopicId};
use corelog_cluster::{
    AclOperation, GroupSettings as GroupConfig, Image, LEVEL_OF_MIRROR_FACTS, Requester, ResourceType,
};
use corelog_coordinator::groups::{TopicRole, Viewer};
use corelog_coordinator::{
    At, GroupSettings, Settings, ShareSettings, StreamsSettings, Topics, TransactionSettings,
};

use crate::replica::Append;
use crate::status::leaders::Leaders;
use crate::step::effects::Effects;

/// The inputs of one step of a hosted coordinator, and the appends and effects that it produces.
pub(crate) struct Cx/*>CoordinatorContext*/<'a> {
    /// The clocks, topics and settings that the state machine reads during the step.
    pub(crate) at/*>step*/: At<'a>,
    /// The Raft group of the partition that stores the coordinator's state.
    pub(crate) group: GroupId,
    /// The leader epoch of the coordinator's partition.
    pub(crate) epoch: LeaderEpoch,
    /// The time until which no other node can lead the coordinator's partition. `None` if no
    /// follower has acknowledged this leader yet.
    pub(crate) lease_end: Option<Monotonic>,
    /// The batches to append to the coordinator's partition, in order. If an append fails, the
    /// coordinator is dropped.
    pub(crate) appends: Vec<Append>,
    pub(crate) fx/*>effects*/: &'a mut Effects,
}

/// Implements the coordinators' [`Topics`] interface over the metadata image and the leader cache.
pub(crate) struct ImageTopics<'a>(pub(crate) &'a Image, pub(crate) &'a Leaders);

impl Topics for ImageTopics<'_> {
    fn named(&self, name: &str) -> Option<(TopicId, u32)> {
        let topic = self.0.topic_named(name)?;
        Some((topic.id, topic.partition_count()))
    }

    fn with_id(&self, id: TopicId) -> Option<(&str, u32)> {
        let topic = self.0.topic(id)?;
        Some((&topic.name, topic.partition_count()))
    }

    fn each(&self, visit: &mut dyn FnMut(&str, TopicId, u32)) {
        for topic in self.0.topics() {
            visit(&topic.name, topic.id, topic.partition_count());
        }
    }

    fn leader_epoch(&self, topic: TopicId, partition: PartitionIndex) -> Option<LeaderEpoch> {
        let leadership = self.1.of(self.0.topic(topic)?.partition(partition)?.group);
        leadership.leader.map(|_| leadership.epoch)
    }

    fn role(&self, topic: TopicId) -> Option<TopicRole> {
        let role = self.0.topic(topic)?.mirror().map(|target| TopicRole {
            role: target.role,
            generation: target.generation,
            revision: target.revision,
        });
        (self.0.level() >= LEVEL_OF_MIRROR_FACTS).then(|| role.unwrap_or_default())
    }

    fn is_visible(&self, viewer: &Viewer, name: &str) -> bool {
        let requester = Requester {
            principal: &viewer.principal,
            address: viewer.address,
        };
        let acls = self.0.acls();
        let describe = AclOperation::Describe;
        let decision = acls.authorize(requester, describe, ResourceType::Topic, name);
        viewer.is_super_user || decision.is_allowed()
    }

    fn settings_of(&self, group: &str, defaults: &Settings) -> Settings {
        let overrides = self.0.own_group_settings(group);
        let mut settings = overrides.map_or(*defaults, |overrides| with_group(*defaults, &overrides));
        settings.shares.has_dead_letter_topic = self.0.dead_letter_topic(group).is_some();
        settings
    }
}

/// Returns the coordinators' limits and defaults from the broker's configuration.
pub(crate) fn settings/*>coordinator_settings*/(image: &Image) -> Settings {
    let limits = image.broker_settings().groups;
    let transactions = image.broker_settings().transactions;
    let broker_wide = Settings {
        transactions: TransactionSettings {
            timeout_max: transactions.timeout_max,
            id_expiration: transactions.id_expiration,
        },
        groups: GroupSettings {
            session_min: limits.session_min,
            session_max: limits.session_max,
            initial_delay: limits.initial_delay,
            members_max: limits.members_max,
            offset_metadata_bytes_max: limits.offset_metadata_bytes_max,
            offsets_retention: limits.offsets_retention,
            ..GroupSettings::default()
        },
        ..Settings::default()
    };
    with_group(broker_wide, &image.broker_settings().each_group)
}

/// Returns `settings` with the group-level values from `config`, which holds either one group's
/// configuration or the defaults for all groups.
fn with_group/*>with_group_config*/(mut settings: Settings, config: &GroupConfig) -> Settings {
    settings.groups.consumer_session = config.consumer_session;
    settings.groups.consumer_heartbeat = config.consumer_heartbeat;
    settings.shares = ShareSettings {
        lock: config.share.lock,
        deliveries_max: config.share.deliveries_max,
        records_max: config.share.records_max,
        session: config.share.session,
        ..settings.shares
    };
    settings.streams = StreamsSettings {
        session: config.streams.session,
        initial_delay: config.streams.initial_delay,
        standbys: config.streams.standbys,
    };
    settings
}
