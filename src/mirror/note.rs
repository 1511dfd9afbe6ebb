//! What the commands remember of a topic. It is JSON in the topic's record, so keys may be added.

use bytes::Bytes;
use corelog_base::MirrorTarget;
use serde::{Deserialize, Serialize};

use crate::{Error, Kind};

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// The id of the other cluster.
    pub source_cluster: String,
    pub step: Step,
    /// The principals that the fence denies Write on this topic at the source: a literal name, from any host.
    pub fence: Vec<String>,
    /// The source's topic may have a fence, by ACLs or by its role. This is recorded before the fence is set.
    pub has_fence: bool,
    /// The id of the cluster whose promotion has fenced this topic, or has made it a mirror.
    pub fenced_by: Option<String>,
    /// The operator has ended the way back, so the source has records beyond the promotion offset.
    pub has_ended_reverse: bool,
}

/// A command that has started and not ended.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    #[default]
    None,
    Promoting,
    FailingBack,
    /// The source's fence is being removed, so no promotion may count on it.
    Lifting,
}

impl Note {
    /// # Errors
    /// `Refused` if this version cannot read it.
    pub fn of(target: &MirrorTarget) -> Result<Self, Error> {
        serde_json::from_slice(&target.note).map_err(|error| {
            let why = format!("read the topic's mirror record: {error}. Use the corelog that wrote it, or a later one");
            Error::new(Kind::Refused, why)
        })
    }

    pub fn encode(&self) -> Bytes {
        let text = serde_json::to_vec(self);
        text.expect("a note has only strings as keys").into()
    }
}
