//! What the members' files say about the settings that belong to the cluster, and what holds.

use corelog_base::NodeId;

use super::{Change, Configs, Image};
use crate::config::{Layers, SHARED};
use crate::record::{LEVEL_OF_SAFETY_RULES, NodeFile};

impl Image {
    /// The values that take the place of every node's file. None until all members have reported theirs: each node goes
    /// by its own file until then.
    pub fn cluster_settings(&self) -> Option<&Configs> {
        self.cluster_settings.as_ref()
    }

    /// By node.
    pub(crate) fn files(&self) -> impl Iterator<Item = &NodeFile> {
        self.files.values()
    }

    pub(crate) fn file(&self, node: NodeId) -> Option<&NodeFile> {
        self.files.get(&node)
    }

    /// False between a start with an edited file and the record of that edit, which may lift a limit.
    pub fn knows_own_file(&self) -> bool {
        let known = self.file(self.local.node());
        let is_same = known.is_some_and(|file| file.values == self.local.shared());
        is_same || self.level() < LEVEL_OF_SAFETY_RULES
    }

    /// Whether the settings of this image are the ones to delete by. Until the cluster has recorded its own, that needs
    /// all reported files to be the same.
    pub fn has_settings_to_delete_by(&self) -> bool {
        self.knows_own_file() && !self.waits_for_files()
    }

    fn waits_for_files(&self) -> bool {
        let differs = |file: &NodeFile| file.values != self.local.shared();
        self.cluster_settings.is_none() && self.files().any(differs)
    }

    /// Where this node's file, or a value for this broker alone, says something else than what holds: a sentence each.
    pub fn overruled(&self) -> Vec<String> {
        let Some(recorded) = self.cluster_settings() else {
            return Vec::from_iter(self.waits_for_files().then(|| self.name_awaited()));
        };
        let node = self.local.node();
        let values = self.local.shared();
        let mut all = Vec::new();
        for shared in SHARED {
            let name = shared.name;
            let [own, held] = [&values, recorded].map(|file| shared.value(&self.file_layers(file)));
            let is_proposed = self
                .file(node)
                .is_some_and(|file| file.proposes.contains(name));
            let advice = if is_proposed {
                "the edit holds once no member's file names another value"
            } else {
                "correct the file, or edit the files of all members"
            };
            if own != held {
                all.push(format!(
                    "its configuration gives {name}={own}, but the cluster has recorded {held}: {advice}"
                ));
            }
            let own = self.broker_configs(node).and_then(|set| shared.named(set));
            let held = shared.value(&self.layers());
            if let Some(own) = own.filter(|own| *own != held) {
                all.push(format!(
                    "{name}={own} is set for this broker alone, but the cluster goes by {held}: set it for all \
                     brokers, or delete it"
                ));
            }
        }
        all
    }

    fn name_awaited(&self) -> String {
        let awaited = self.nodes().filter(|node| self.file(node.id).is_none());
        let awaited: Vec<String> = awaited.map(|node| node.id.to_string()).collect();
        format!(
            "the nodes' configurations differ, so it deletes nothing until these nodes have started or are \
             removed: {}",
            awaited.join(", ")
        )
    }

    /// Only these values of a file, and the defaults.
    pub(crate) fn file_layers<'a>(&self, file: &'a Configs) -> Layers<'a> {
        Layers {
            cluster: Some(file),
            members_most: self.members_most,
            ..Layers::default()
        }
    }

    /// The cluster has never had another member, so a value for its one broker is one for all.
    pub(crate) fn is_single(&self) -> bool {
        self.members_most <= 1
    }

    pub(super) fn note_file(&mut self, file: &NodeFile) -> Change {
        self.files.insert(file.node, file.clone());
        Change::Nothing
    }

    pub(super) fn record_settings(&mut self, values: &Configs) -> Change {
        self.cluster_settings = Some(values.clone());
        self.resolve_all();
        Change::BrokersConfigured
    }
}
