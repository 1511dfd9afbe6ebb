//! The cluster-wide settings: the values in each node's configuration file, and the recorded values
//! that are in effect.

use corelog_base::NodeId;

use super::{Configs, MetadataChange, MetadataImage};
use crate::config::{CLUSTER_WIDE_SETTINGS, ConfigLayers};
use crate::record::NodeConfigFile;

impl MetadataImage {
    /// Returns the recorded cluster-wide settings, which replace those in each node's file. Returns
    /// `None` until all members have reported their files. Until then, each node uses its own file.
    pub fn cluster_settings(&self) -> Option<&Configs> {
        self.cluster_settings.as_ref()
    }

    /// Returns the reported configuration files, ordered by node id.
    pub(crate) fn config_files(&self) -> impl Iterator<Item = &NodeConfigFile> {
        self.config_files.values()
    }

    /// Returns the cluster-wide settings that a node has reported from its configuration file.
    pub(crate) fn config_file(&self, node: NodeId) -> Option<&NodeConfigFile> {
        self.config_files.get(&node)
    }

    /// Returns whether the metadata reflects the local node's current configuration file. After a
    /// start with an edited file, this is false until the edit is recorded. Such an edit may raise
    /// a retention limit.
    pub fn is_local_file_recorded(&self) -> bool {
        let recorded = self.config_file(self.local.node());
        let is_same = recorded.is_some_and(|file| file.values == self.local.cluster_wide_values());
        // Files are reported only once the cluster has formed.
        is_same || self.is_forming()
    }

    /// Returns whether data may be deleted according to the settings of this image. The local file
    /// must be recorded. Until the cluster has recorded its settings, all reported files must also
    /// agree.
    pub fn are_settings_safe_for_deletion(&self) -> bool {
        self.is_local_file_recorded() && !self.has_unresolved_file_conflict()
    }

    /// Returns whether a reported file differs from the local one while the cluster has not
    /// recorded its settings yet.
    fn has_unresolved_file_conflict(&self) -> bool {
        let differs = |file: &NodeConfigFile| file.values != self.local.cluster_wide_values();
        self.cluster_settings.is_none() && self.config_files().any(differs)
    }

    /// Returns a warning for each cluster-wide setting whose effective value differs from this
    /// node's file or from its per-broker config. Before the settings are recorded, warns if
    /// conflicting files block deletion.
    pub fn overridden_setting_warnings(&self) -> Vec<String> {
        let Some(recorded) = self.cluster_settings() else {
            return Vec::from_iter(
                self.has_unresolved_file_conflict().then(|| self.awaited_files_warning()),
            );
        };

        let node = self.local.node();
        let values = self.local.cluster_wide_values();
        let mut warnings = Vec::new();
        for setting in CLUSTER_WIDE_SETTINGS {
            let name = setting.name;
            let [local_value, cluster_value] =
                [&values, recorded].map(|file| setting.effective_value(&self.file_layers(file)));
            let is_proposed =
                self.config_file(node).is_some_and(|file| file.pending_edits.contains(name));
            let advice = if is_proposed {
                "the edit takes effect once no member's file names another value"
            } else {
                "correct the file, or edit the files of all members"
            };
            if local_value != cluster_value {
                warnings.push(format!(
                    "its configuration gives {name}={local_value}, but the cluster has recorded {cluster_value}: {advice}"
                ));
            }

            let local_value =
                self.broker_configs(node).and_then(|configs| setting.value_in(configs));
            let cluster_value = setting.effective_value(&self.layers());
            if let Some(local_value) =
                local_value.filter(|local_value| *local_value != cluster_value)
            {
                warnings.push(format!(
                    "{name}={local_value} is set for this broker alone, but the cluster uses {cluster_value}: set it for all \
                     brokers, or delete it"
                ));
            }
        }

        warnings
    }

    /// Returns the warning that deletion waits for the nodes that have not reported their files.
    fn awaited_files_warning(&self) -> String {
        let awaited: Vec<String> = self
            .nodes()
            .filter(|node| self.config_file(node.id).is_none())
            .map(|node| node.id.to_string())
            .collect();
        format!(
            "the nodes' configurations differ, so it deletes nothing until these nodes have started or are \
             removed: {}",
            awaited.join(", ")
        )
    }

    /// Returns config layers that consist only of the cluster-wide settings in `file` and the
    /// defaults.
    pub(crate) fn file_layers<'a>(&self, file: &'a Configs) -> ConfigLayers<'a> {
        ConfigLayers {
            cluster: Some(file),
            peak_node_count: self.peak_node_count,
            ..ConfigLayers::default()
        }
    }

    /// Returns whether the cluster has never had more than one node. A per-broker config then
    /// counts as cluster-wide.
    pub(crate) fn has_always_been_single_node(&self) -> bool {
        self.peak_node_count <= 1
    }

    /// Stores the cluster-wide settings that a node has reported from its file.
    pub(super) fn set_config_file(&mut self, file: &NodeConfigFile) -> MetadataChange {
        self.config_files.insert(file.node, file.clone());
        MetadataChange::Nothing
    }

    /// Replaces the recorded cluster-wide settings, and recomputes all effective settings.
    pub(super) fn set_cluster_settings(&mut self, values: &Configs) -> MetadataChange {
        self.cluster_settings = Some(values.clone());
        self.recompute_settings();
        MetadataChange::BrokersConfigured
    }
}
