//! What a step of one coordinator works with, and what it leaves.

use corelog_base::{GroupId, LeaderEpoch, Monotonic, PartitionIndex, TopicId};
use corelog_cluster::{
    AclOperation, GroupSettings as OfGroup, Image, LEVEL_OF_MIRROR_FACTS, Requester, ResourceType,
};
use corelog_coordinator::groups::{TopicRole, Viewer};
use corelog_coordinator::{
    At, GroupSettings, Settings, ShareSettings, StreamsSettings, Topics, TransactionSettings,
};

use crate::replica::Append;
use crate::status::leaders::Leaders;
use crate::step::effects::Effects;

pub(crate) struct Cx<'a> {
    pub(crate) at: At<'a>,
    /// The partition in which the coordinator lives, and the epoch of its leader.
    pub(crate) group: GroupId,
    pub(crate) epoch: LeaderEpoch,
    /// Until then no other node leads that partition. None if nobody has followed this leader yet.
    pub(crate) lease_end: Option<Monotonic>,
    /// For that partition, in this order. If one of them fails, the coordinator is dropped.
    pub(crate) appends: Vec<Append>,
    pub(crate) fx: &'a mut Effects,
}

/// The image and the leaders, as coordinators see them.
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

    fn each(&self, take: &mut dyn FnMut(&str, TopicId, u32)) {
        for topic in self.0.topics() {
            take(&topic.name, topic.id, topic.partition_count());
        }
    }

    fn leader_epoch(&self, topic: TopicId, partition: PartitionIndex) -> Option<LeaderEpoch> {
        let known = self.1.of(self.0.topic(topic)?.partition(partition)?.group);
        known.leader.map(|_| known.epoch)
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
        let who = Requester {
            principal: &viewer.principal,
            address: viewer.address,
        };
        let acls = self.0.acls();
        let describe = AclOperation::Describe;
        let decision = acls.authorize(who, describe, ResourceType::Topic, name);
        viewer.is_super_user || decision.is_allowed()
    }

    fn settings_of(&self, group: &str, all: &Settings) -> Settings {
        let own = self.0.own_group_settings(group);
        let mut settings = own.map_or(*all, |own| with_group(*all, &own));
        settings.shares.has_dead_letter_topic = self.0.dead_letter_topic(group).is_some();
        settings
    }
}

/// What the broker is configured to allow.
pub(crate) fn settings(image: &Image) -> Settings {
    let limits = image.broker_settings().groups;
    let transactions = image.broker_settings().transactions;
    let all = Settings {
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
    with_group(all, &image.broker_settings().each_group)
}

/// With what is said of one group, or of each.
fn with_group(mut settings: Settings, group: &OfGroup) -> Settings {
    settings.groups.consumer_session = group.consumer_session;
    settings.groups.consumer_heartbeat = group.consumer_heartbeat;
    settings.shares = ShareSettings {
        lock: group.share.lock,
        deliveries_max: group.share.deliveries_max,
        records_max: group.share.records_max,
        session: group.share.session,
        ..settings.shares
    };
    settings.streams = StreamsSettings {
        session: group.streams.session,
        initial_delay: group.streams.initial_delay,
        standbys: group.streams.standbys,
    };
    settings
}
