//! The cluster-wide settings: the values in each node's configuration file, and the recorded values
//! that are in effect.

use corelog_base::NodeId;

use super::{Change, Configs, Image};
use crate::config::{Layers, SHARED};
use crate::record::{LEVEL_OF_SAFETY_RULES, NodeFile};

impl Image {
    /// Returns the recorded cluster-wide settings, which replace those in each node's file. Returns
    /// `None` until all members have reported their files. Until then, each node uses its own file.
    pub fn cluster_settings(&self) -> Option<&Configs> {
        self.cluster_settings.as_ref()
    }

    /// Returns the reported configuration files, ordered by node id.
    pub(crate) fn files/*>config_files*/(&self) -> impl Iterator<Item = &NodeFile> {
        self.files.values()
    }

    /// Returns the cluster-wide settings that a node has reported from its configuration file.
    pub(crate) fn file/*>config_file*/(&self, node: NodeId) -> Option<&NodeFile> {
        self.files.get(&node)
    }

    /// Returns whether the metadata reflects the local node's current configuration file. After a
    /// start with an edited file, this is false until the edit is recorded. Such an edit may raise
    /// a retention limit.
    pub fn knows_own_file/*>is_local_file_recorded*/(&self) -> bool {
        let recorded = self.file(self.local.node());
        let is_same = recorded.is_some_and(|file| file.values == self.local.shared());
        // Below this feature level, files are not reported.
        is_same || self.level() < LEVEL_OF_SAFETY_RULES
    }

    /// Returns whether data may be deleted according to the settings of this image. The local file
    /// must be recorded. Until the cluster has recorded its settings, all reported files must also
    /// agree.
    pub fn has_settings_to_delete_by/*>are_settings_safe_for_deletion*/(&self) -> bool {
        self.knows_own_file() && !self.waits_for_files()
    }

    /// Returns whether a reported file differs from the local one while the cluster has not
    /// recorded its settings yet.
    fn waits_for_files/*>has_unresolved_file_conflict*/(&self) -> bool {
        let differs = |file: &NodeFile| file.values != self.local.shared();
        self.cluster_settings.is_none() && self.files().any(differs)
    }

    /// Returns a warning for each cluster-wide setting whose effective value differs from this
    /// node's file or from its per-broker config. Before the settings are recorded, warns if
    /// conflicting files block deletion.
    pub fn overruled/*>overridden_setting_warnings*/(&self) -> Vec<String> {
        let Some(recorded) = self.cluster_settings() else {
            return Vec::from_iter(self.waits_for_files().then(|| self.name_awaited()));
        };
        let node = self.local.node();
        let values = self.local.shared();
        let mut warnings = Vec::new();
        for setting in SHARED {
            let name = setting.name;
            let [local_value, cluster_value] = [&values, recorded].map(|file| setting.value(&self.file_layers(file)));
            let is_proposed = self
                .file(node)
                .is_some_and(|file| file.proposes.contains(name));
            let advice = if is_proposed {
                "the edit holds once no member's file names another value"
            } else {
                "correct the file, or edit the files of all members"
            };
            if local_value != cluster_value {
                warnings.push(format!(
                    "its configuration gives {name}={local_value}, but the cluster has recorded {cluster_value}: {advice}"
                ));
            }
            let local_value = self.broker_configs(node).and_then(|configs| setting.named(configs));
            let cluster_value = setting.value(&self.layers());
            if let Some(local_value) = local_value.filter(|local_value| *local_value != cluster_value) {
                warnings.push(format!(
                    "{name}={local_value} is set for this broker alone, but the cluster goes by {cluster_value}: set it for all \
                     brokers, or delete it"
                ));
            }
        }
        warnings
    }

    /// Returns the warning that deletion waits for the nodes that have not reported their files.
    fn name_awaited/*>awaited_files_warning*/(&self) -> String {
        let awaited = self.nodes().filter(|node| self.file(node.id).is_none());
        let awaited: Vec<String> = awaited.map(|node| node.id.to_string()).collect();
        format!(
            "the nodes' configurations differ, so it deletes nothing until these nodes have started or are \
             removed: {}",
            awaited.join(", ")
        )
    }

    /// Returns config layers that consist only of the cluster-wide settings in `file` and the
    /// defaults.
    pub(crate) fn file_layers<'a>(&self, file: &'a Configs) -> Layers<'a> {
        Layers {
            cluster: Some(file),
            members_most: self.members_most,
            ..Layers::default()
        }
    }

    /// Returns whether the cluster has never had more than one node. A per-broker config then
    /// counts as cluster-wide.
    pub(crate) fn is_single/*>has_always_been_single_node*/(&self) -> bool {
        self.members_most <= 1
    }

    /// Stores the cluster-wide settings that a node has reported from its file.
    pub(super) fn note_file/*>set_config_file*/(&mut self, file: &NodeFile) -> Change {
        self.files.insert(file.node, file.clone());
        Change::Nothing
    }

    /// Replaces the recorded cluster-wide settings, and recomputes all effective settings.
    pub(super) fn record_settings/*>set_cluster_settings*/(&mut self, values: &Configs) -> Change {
        self.cluster_settings = Some(values.clone());
        self.resolve_all();
        Change::BrokersConfigured
    }
}
