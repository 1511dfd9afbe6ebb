//! The marker file of a node that was removed from its cluster.
//!
//! `removed` in the data directory has a checksum like `node.json`:
//! `{"version":1,"node_id":N,"cluster_id":"<22 characters>"}`. It makes a later start exit at once,
//! even if no member responds.
//!
//! The file is only a shortcut. If it is unreadable, or the release doesn't support it, the node
//! learns of its removal from the members.

use std::path::Path;
use std::time::Duration;

use corelog_rt::{Runtime, timeout};
use serde::{Deserialize, Serialize};

use crate::checksummed_json::{decode_versioned, write_checksummed};
use crate::identity::{DataDirState, NodeIdentity, load_data_dir_state};

/// The file in the data directory that marks the node as removed.
const FILE_NAME: &str = "removed";
/// The version of the `removed` file that this release writes.
const FORMAT_VERSION: u32 = 1;
/// The longest wait for the write of the marker. A node may have been removed because its disk
/// hangs, and must still exit.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for the check whether a removed node holds records that the cluster lacks.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The JSON form of the `removed` file.
#[derive(Serialize, Deserialize, PartialEq)]
struct StoredRemoval {
    version: u32,
    node_id: i32,
    cluster_id: String,
}

impl StoredRemoval {
    fn new(identity: NodeIdentity) -> Self {
        Self {
            version: FORMAT_VERSION,
            node_id: identity.node.0,
            cluster_id: identity.cluster.to_string(),
        }
    }
}

/// Writes the `removed` file. A failure or timeout is only logged.
pub async fn write_marker(rt: &Runtime, dir: &Path, identity: NodeIdentity) {
    let path = dir.join(FILE_NAME);
    let stored = StoredRemoval::new(identity);
    let reason =
        match timeout(rt, WRITE_TIMEOUT, write_checksummed(rt, dir, FILE_NAME, &stored)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the disk hangs".to_owned(),
        };

    let path = path.display();
    tracing::warn!(
        "the removal is not recorded, so the next start must query the other nodes: write {path}: {reason}"
    );
}

/// Returns whether the directory is marked as removed from the cluster of `identity`.
///
/// The marker doesn't apply to a node that was recovered since, because its cluster id has changed.
pub async fn has_marker(rt: &Runtime, dir: &Path, identity: NodeIdentity) -> bool {
    let bytes = rt.read_small(&dir.join(FILE_NAME)).await.unwrap_or_default();
    decode_versioned::<StoredRemoval>(&bytes, FORMAT_VERSION)
        .is_ok_and(|stored| stored == StoredRemoval::new(identity))
}

/// Returns advice to append to [`exit_message`] if the directory may hold the only copy of some
/// records.
pub async fn salvage_hint(rt: &Runtime, dir: &Path) -> Option<String> {
    let may_hold_only_copy = async {
        // Only a restored backup can be removed while it is the sole voter. It may have served
        // clients until then.
        let is_sole_voter = match load_data_dir_state(rt, dir, None).await {
            Ok(DataDirState::Member(identity, member)) => {
                member.voters.iter().all(|voter| voter.replica.node == identity.node)
            }
            _ => false,
        };
        is_sole_voter || !matches!(corelog_log::has_unconfirmed_logs(rt, dir).await, Ok(false))
    };

    let dir = dir.display();
    // If the disk doesn't respond, assume that the directory is worth keeping.
    timeout(rt, READ_TIMEOUT, may_hold_only_copy).await.unwrap_or(true).then(|| {
        format!(". Keep {dir}: it may hold records that the cluster lacks. `corelog log salvage` extracts them")
    })
}

/// Returns the message with which a removed node exits.
pub fn exit_message(identity: NodeIdentity) -> String {
    format!(
        "node {} was removed from cluster {}, and stays stopped: disable its service. To let it join again as a \
         new node, start it with an empty --data DIR and --join. In a container, delete its volume or claim",
        identity.node, identity.cluster
    )
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::ClusterId;

    use super::*;

    #[tokio::test(flavor = "local")]
    async fn a_removal_counts_for_its_own_cluster_only() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let identity =
            |cluster| NodeIdentity { node: NodeId(2), cluster: ClusterId([cluster; 16]) };
        assert!(!has_marker(rt, dir, identity(7)).await);

        write_marker(rt, dir, identity(7)).await;
        assert!(has_marker(rt, dir, identity(7)).await);
        assert!(!has_marker(rt, dir, identity(8)).await, "it was recovered since");

        std::fs::write(dir.join(FILE_NAME), "{").unwrap();
        assert!(!has_marker(rt, dir, identity(7)).await, "a corrupt marker is ignored");
    }
}
