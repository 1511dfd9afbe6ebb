//! That a node was removed from its cluster.
//!
//! `removed` in the data directory, sealed like `node.json`: `{"version":1,"node_id":N,"cluster_id":"<22 characters>"}`.
//! With it, a later start ends at once, also if no member answers. The file only saves asking: a start that can't
//! read it, or whose program doesn't know it, hears the same from the members.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data_dir::blocking::on_disk;
use crate::data_dir::identity::Identity;
use crate::data_dir::sealed::{unseal_at, write};

const NAME: &str = "removed";
const VERSION: u32 = 1;
/// A node may have been removed because its disk hangs. It ends all the same.
const WRITE_MAX: Duration = Duration::from_secs(5);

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
pub(crate) async fn note(dir: &Path, identity: Identity) {
    let (path, dir) = (dir.join(NAME), dir.to_owned());
    let written = on_disk(move || write(&dir, NAME, &Stored::of(identity)));
    let why = match tokio::time::timeout(WRITE_MAX, written).await {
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
pub(crate) fn is_noted(dir: &Path, identity: Identity) -> bool {
    let bytes = fs::read(dir.join(NAME)).unwrap_or_default();
    unseal_at::<Stored>(&bytes, VERSION).is_ok_and(|stored| stored == Stored::of(identity))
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

    #[tokio::test]
    async fn a_removal_counts_for_its_own_cluster_only() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let of = |cluster| Identity {
            node: NodeId(2),
            cluster: ClusterId([cluster; 16]),
        };
        assert!(!is_noted(dir, of(7)));
        note(dir, of(7)).await;
        assert!(is_noted(dir, of(7)));
        assert!(!is_noted(dir, of(8)), "it was recovered since");
        fs::write(dir.join(NAME), "{").unwrap();
        assert!(!is_noted(dir, of(7)), "the members say it again");
    }
}
