//! What level 5 added to the records on disk: the cluster's settings, and pinned topics. Frozen: a change is a new version beside it.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{CollectTree, NodeId, TopicId};

use crate::Error;
use crate::config::Configs;
use crate::record::{NodeFile, Record, Snapshot};
use crate::v3::SnapshotV3;

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SettingsV1 {
    /// Names and values.
    values: Vec<(String, String)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct NodeFileV1 {
    node: i32,
    incarnation: u64,
    values: SettingsV1,
    proposes: Vec<String>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV4 {
    before: SnapshotV3,
    files: Vec<NodeFileV1>,
    settings: Option<SettingsV1>,
    /// The ids of topics.
    pinned: Vec<[u8; 16]>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TopicPinnedV1 {
    pub(crate) topic: [u8; 16],
    pub(crate) is_pinned: bool,
}

impl SettingsV1 {
    pub(crate) fn new(values: &Configs) -> Self {
        Self {
            values: values.clone().into_iter().collect(),
        }
    }

    pub(crate) fn into_configs(self) -> Configs {
        self.values.into_iter().collect_tree()
    }
}

impl From<TopicPinnedV1> for Record {
    fn from(pinned: TopicPinnedV1) -> Self {
        Self::TopicPinned {
            topic: TopicId(pinned.topic),
            is_pinned: pinned.is_pinned,
        }
    }
}

impl From<&NodeFile> for NodeFileV1 {
    fn from(file: &NodeFile) -> Self {
        Self {
            node: file.node.0,
            incarnation: file.incarnation,
            values: SettingsV1::new(&file.values),
            proposes: file.proposes.iter().cloned().collect(),
        }
    }
}

impl From<NodeFileV1> for NodeFile {
    fn from(file: NodeFileV1) -> Self {
        Self {
            node: NodeId(file.node),
            incarnation: file.incarnation,
            values: file.values.into_configs(),
            proposes: file.proposes.into_iter().collect_tree(),
        }
    }
}

impl From<&Snapshot> for SnapshotV4 {
    fn from(image: &Snapshot) -> Self {
        Self {
            before: SnapshotV3::from(image),
            files: image.files.iter().map(NodeFileV1::from).collect(),
            settings: image.cluster_settings.as_ref().map(SettingsV1::new),
            pinned: image.pinned.iter().map(|topic| topic.0).collect(),
        }
    }
}

impl TryFrom<SnapshotV4> for Snapshot {
    type Error = Error;

    fn try_from(image: SnapshotV4) -> Result<Self, Error> {
        Ok(Self {
            files: image.files.into_iter().map(NodeFile::from).collect(),
            cluster_settings: image.settings.map(SettingsV1::into_configs),
            pinned: image.pinned.into_iter().map(TopicId).collect(),
            ..Self::try_from(image.before)?
        })
    }
}
