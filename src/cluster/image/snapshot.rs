//! Converts the image to a snapshot, and restores it from one.

use std::sync::Arc;

use corelog_base::CollectTree;

use super::{Image, Topic};
use crate::BrokerSettings;
use crate::record::{Record, Snapshot, TopicCreated};

impl Image {
    /// Returns all metadata as one record. Applying it to any image reproduces this one.
    pub fn snapshot(&self) -> Record {
        Record::Snapshot(Box::new(self.all()))
    }

    /// Copies the replicated state into a snapshot. Derived state and the local configuration are
    /// left out.
    pub(super) fn all/*>to_snapshot*/(&self) -> Snapshot {
        let topic = |topic: &Topic| TopicCreated {
            id: topic.id,
            name: topic.name.clone(),
            partitions: topic.partitions.clone(),
            configs: topic.configs.clone(),
        };
        let pinned = self.topics().filter(|topic| topic.is_pinned);
        let mirror = |topic: &Topic| Some((topic.id, topic.mirror.clone()?));
        Snapshot {
            cluster: self.cluster,
            nodes: self.nodes.values().cloned().collect(),
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            admitted: self.admitted.values().cloned().collect(),
            members_most: self.members_most,
            topics: self.topics().map(topic).collect(),
            pinned: pinned.map(|topic| topic.id).collect(),
            mirrors: self.topics().filter_map(mirror).collect(),
            pairs: self.pair_changes(),
            brokers: self.brokers.clone(),
            broker: self.broker.clone(),
            groups: self.groups.clone(),
            files: self.files.values().cloned().collect(),
            cluster_settings: self.cluster_settings.clone(),
            features: self.features.clone(),
            next_group: self.next_group,
            next_replica: self.next_replica,
            next_node: self.next_node,
            changes: self.changes,
            members_epoch: self.members_epoch,
            next_producer: self.next_producer,
            policy: self.policy.clone(),
        }
    }

    /// Replaces the image with the contents of a snapshot. The local node's static configuration is
    /// kept.
    pub(super) fn restore(&mut self, snapshot: &Snapshot) {
        let mut image = Image::new(Arc::clone(&self.local));
        image.cluster = snapshot.cluster;
        for node in &snapshot.nodes {
            image.register(node);
        }
        image.voters.clone_from(&snapshot.voters);
        image.learners.clone_from(&snapshot.learners);
        image.know(&snapshot.voters);
        image.know(&snapshot.learners);
        for admitted in &snapshot.admitted {
            image.admitted.insert(admitted.node, admitted.clone());
        }
        image.next_node = image.next_node.max(snapshot.next_node);
        image.changes = snapshot.changes;
        image.members_epoch = snapshot.members_epoch;
        image.members_most = snapshot.members_most;
        image.brokers = snapshot.brokers.clone();
        image.broker = snapshot.broker.clone();
        image.groups.clone_from(&snapshot.groups);
        let files = snapshot.files.iter();
        image.files = files.map(|file| (file.node, file.clone())).collect_tree();
        image
            .cluster_settings
            .clone_from(&snapshot.cluster_settings);
        image.settings = BrokerSettings::resolve(&image.layers());
        image.features = snapshot.features.clone();
        // Topics come after the nodes and the broker configs, from which their load and their
        // settings are derived.
        for topic in &snapshot.topics {
            image.insert(topic);
        }
        for (topic, target) in &snapshot.mirrors {
            let _ = image.set_mirror(*topic, target);
        }
        for change in &snapshot.pairs {
            let _ = image.change_pair(change);
        }
        for topic in &snapshot.pinned {
            let _ = image.pin(*topic, true);
        }
        assert!(
            image.next_group <= snapshot.next_group,
            "ids are never reused"
        );
        assert!(
            image.next_replica <= snapshot.next_replica,
            "ids are never reused"
        );
        image.next_group = snapshot.next_group;
        image.next_replica = snapshot.next_replica;
        image.next_producer = snapshot.next_producer;
        image.policy = snapshot.policy.clone();
        *self = image;
    }
}
