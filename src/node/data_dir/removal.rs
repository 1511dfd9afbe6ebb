//! That a node was removed from its cluster.
//!
//! `removed` in the data directory, sealed like `node.json`: `{"version":1,"node_id":N,"cluster_id":"<22 characters>"}`.
//! With it, a later start ends at once, also if no member answers. The file only saves asking: a start that can't
//! read it, or whose program doesn't know it, hears the same from the members.

use std::path::Path;
use std::time::Duration;

use corelog_rt::{Runtime, timeout};
use serde::{Deserialize, Serialize};

use crate::data_dir::identity::{DirState, Identity, read_state};
use crate::data_dir::sealed::{unseal_at, write};

const NAME: &str = "removed";
const VERSION: u32 = 1;
/// A node may have been removed because its disk hangs. It ends all the same.
const WRITE_MAX: Duration = Duration::from_secs(5);
const READ_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, PartialEq)]
struct Stored {
    version: u32,
    node_id: i32,
    cluster_id: String,
}

impl Stored {
    fn of(identity: Identity) -> Self {
        Self {
            version: VERSION,
            node_id: identity.node.0,
            cluster_id: identity.cluster.to_string(),
        }
    }
}

/// Writes it down, if the disk allows that.
pub(crate) async fn note(rt: &Runtime, dir: &Path, identity: Identity) {
    let path = dir.join(NAME);
    let stored = Stored::of(identity);
    let why = match timeout(rt, WRITE_MAX, write(rt, dir, NAME, &stored)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the disk hangs".to_owned(),
    };
    let path = path.display();
    tracing::warn!(
        "the next start has to ask other nodes whether it is a member: write {path}: {why}"
    );
}

/// False for a node that was recovered since, because that one has another cluster.
pub(crate) async fn is_noted(rt: &Runtime, dir: &Path, identity: Identity) -> bool {
    let bytes = rt.read_small(&dir.join(NAME)).await.unwrap_or_default();
    unseal_at::<Stored>(&bytes, VERSION).is_ok_and(|stored| stored == Stored::of(identity))
}

/// What to add to [`words`] if the directory may have the only copy of some records.
pub(crate) async fn warning(rt: &Runtime, dir: &Path) -> Option<String> {
    let may_have = async {
        // Only a restored copy is removed while it is its own quorum, and it may have served until then.
        let is_own_quorum = match read_state(rt, dir, None).await {
            Ok(DirState::Member(identity, member)) => member
                .voters
                .iter()
                .all(|voter| voter.replica.node == identity.node),
            _ => false,
        };
        is_own_quorum || !matches!(corelog_log::has_unconfirmed_logs(rt, dir).await, Ok(false))
    };
    let dir = dir.display();
    timeout(rt, READ_MAX, may_have).await.unwrap_or(true).then(|| {
        format!(". Keep {dir}: it may hold records that the cluster lacks. `corelog log salvage` takes them out")
    })
}

/// As people are told.
pub(crate) fn words(identity: Identity) -> String {
    format!(
        "node {} was removed from cluster {}, and stays stopped: disable its service. To let it join again as a \
         new node, start it with an empty --data DIR and --join",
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
        let of = |cluster| Identity {
            node: NodeId(2),
            cluster: ClusterId([cluster; 16]),
        };
        assert!(!is_noted(rt, dir, of(7)).await);
        note(rt, dir, of(7)).await;
        assert!(is_noted(rt, dir, of(7)).await);
        assert!(!is_noted(rt, dir, of(8)).await, "it was recovered since");
        std::fs::write(dir.join(NAME), "{").unwrap();
        assert!(!is_noted(rt, dir, of(7)).await, "the members say it again");
    }
}
