//! What the process leaves for `status` with the leader of a topic's partition 0. It is JSON, so keys may be added.

use std::cmp::Reverse;

use bytes::Bytes;
use corelog_base::MirrorStanding;
use serde::{Deserialize, Serialize};

use crate::Difference;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Detail {
    /// Of the topic's role. Verdicts hold for one direction only.
    pub generation: u32,
    /// The age of the verdicts when they were sent.
    pub age_ms: u64,
    pub groups: Vec<Verdict>,
    /// Groups may be missing.
    pub is_partial: bool,
    pub missing_users: Vec<String>,
    pub missing_acls: Vec<String>,
    pub extra_acls: Vec<String>,
    pub warnings: Vec<String>,
    /// False from a process of 0.3.0, which compares only the offsets of groups.
    pub is_compared: bool,
    pub differences: Vec<AgedDifference>,
}

/// A difference, with its age when it was sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AgedDifference {
    pub difference: Difference,
    pub age_ms: u64,
}

/// It holds for all topics that one process mirrors in one direction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub group: String,
    /// None if the group is safe to move.
    pub obstacle: Option<String>,
    /// The number of topics that the group has offsets for, mirrored or not.
    pub topics: usize,
}

impl Detail {
    /// Shortens the lists until a leader takes them, the groups last.
    pub(crate) fn encode(mut self) -> Bytes {
        const CUT: &str = "some lists are too long to be shown in full";
        self.differences
            .sort_by_key(|aged| Reverse(aged.difference.severity));
        loop {
            let text = serde_json::to_vec(&self).expect("a detail has only strings as keys");
            if text.len() <= MirrorStanding::DETAIL_BYTES_MAX {
                return text.into();
            }
            self.warnings.retain(|warning| warning != CUT);
            let lists = [
                &mut self.extra_acls,
                &mut self.missing_users,
                &mut self.missing_acls,
            ];
            if let Some(list) = lists.into_iter().find(|list| !list.is_empty()) {
                list.truncate(list.len() / 2);
            } else if !self.differences.is_empty() {
                self.differences.truncate(self.differences.len() * 3 / 4);
            } else if self.groups.is_empty() {
                self.warnings.clear();
            } else {
                self.groups.truncate(self.groups.len() * 9 / 10);
                self.is_partial = true;
            }
            self.warnings.push(CUT.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_detail_is_cut_and_says_so() {
        let verdict = Verdict {
            group: "g".repeat(1000),
            obstacle: None,
            topics: 1,
        };
        let detail = Detail {
            groups: vec![verdict; 100],
            ..Default::default()
        };
        let bytes = detail.encode();
        assert!(bytes.len() <= MirrorStanding::DETAIL_BYTES_MAX);
        let read: Detail = serde_json::from_slice(&bytes).unwrap();
        assert!(read.is_partial && read.groups.len() > 50);
        assert_eq!(read.warnings.len(), 1);
    }
}
