//! Converts the image to a snapshot, and restores it from one.

use std::sync::Arc;

use corelog_base::CollectTree;

use super::{MetadataImage, TopicImage};
use crate::BrokerSettings;
use crate::record::{MetadataRecord, MetadataSnapshot, TopicCreated};

impl MetadataImage {
    /// Returns all metadata as one record. Applying it to any image reproduces this one.
    pub fn snapshot(&self) -> MetadataRecord {
        MetadataRecord::Snapshot(Box::new(self.to_snapshot()))
    }

    /// Copies the replicated state into a snapshot. Derived state and the local configuration are
    /// left out.
    pub(super) fn to_snapshot(&self) -> MetadataSnapshot {
        let topic = |topic: &TopicImage| TopicCreated {
            id: topic.id,
            name: topic.name.clone(),
            partitions: topic.partitions.clone(),
            configs: topic.configs.clone(),
        };
        let pinned = self.topics().filter(|topic| topic.is_pinned);
        let mirror = |topic: &TopicImage| Some((topic.id, topic.mirror.clone()?));

        MetadataSnapshot {
            cluster_id: self.cluster_id,
            nodes: self.nodes.values().cloned().collect(),
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            admitted: self.admitted.values().cloned().collect(),
            peak_node_count: self.peak_node_count,
            topics: self.topics().map(topic).collect(),
            pinned: pinned.map(|topic| topic.id).collect(),
            mirrors: self.topics().filter_map(mirror).collect(),
            pairs: self.pair_changes(),
            tier: self.tier.as_ref().clone(),
            offset_floors: self.offset_floors(),
            broker_defaults: self.broker_defaults.clone(),
            broker_configs: self.broker_configs.clone(),
            group_configs: self.group_configs.clone(),
            config_files: self.config_files.values().cloned().collect(),
            cluster_settings: self.cluster_settings.clone(),
            features: self.features.clone(),
            next_group: self.next_group,
            next_replica: self.next_replica,
            next_node: self.next_node,
            reconfiguration_count: self.reconfiguration_count,
            members_epoch: self.members_epoch,
            next_producer: self.next_producer,
            policy: self.policy.clone(),
        }
    }

    /// Replaces the image with the contents of a snapshot. The local node's static configuration is
    /// kept.
    pub(super) fn restore(&mut self, snapshot: &MetadataSnapshot) {
        let mut image = MetadataImage::new(Arc::clone(&self.local));
        image.cluster_id = snapshot.cluster_id;

        for node in &snapshot.nodes {
            image.register_node(node);
        }
        image.voters.clone_from(&snapshot.voters);
        image.learners.clone_from(&snapshot.learners);
        image.reserve_member_ids(&snapshot.voters);
        image.reserve_member_ids(&snapshot.learners);
        for admitted in &snapshot.admitted {
            image.admitted.insert(admitted.node, admitted.clone());
        }
        image.next_node = image.next_node.max(snapshot.next_node);
        image.reconfiguration_count = snapshot.reconfiguration_count;
        image.members_epoch = snapshot.members_epoch;
        image.peak_node_count = snapshot.peak_node_count;

        image.broker_defaults = snapshot.broker_defaults.clone();
        image.broker_configs = snapshot.broker_configs.clone();
        image.group_configs.clone_from(&snapshot.group_configs);
        let files = snapshot.config_files.iter();
        image.config_files = files.map(|file| (file.node, file.clone())).collect_tree();
        image.cluster_settings.clone_from(&snapshot.cluster_settings);
        image.settings = BrokerSettings::resolve(&image.layers());
        image.features = snapshot.features.clone();

        // Topics come after the nodes and the broker configs, from which their load and their
        // settings are derived.
        for topic in &snapshot.topics {
            image.insert_topic(topic);
        }
        // The returned changes are ignored, because a snapshot counts as a change of everything.
        for (topic, target) in &snapshot.mirrors {
            let _ = image.set_mirror(*topic, target);
        }
        for change in &snapshot.pairs {
            let _ = image.apply_pair_change(change);
        }
        for floor in &snapshot.offset_floors {
            let _ = image.set_offset_floor(floor);
        }
        for topic in &snapshot.pinned {
            let _ = image.set_pinned(*topic, true);
        }

        assert!(image.next_group <= snapshot.next_group, "ids are never reused");
        assert!(image.next_replica <= snapshot.next_replica, "ids are never reused");
        image.next_group = snapshot.next_group;
        image.next_replica = snapshot.next_replica;
        image.next_producer = snapshot.next_producer;

        image.policy = snapshot.policy.clone();
        image.update_machines();
        image.tier = Arc::new(snapshot.tier.clone());

        *self = image;
    }
}
