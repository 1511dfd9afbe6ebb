//! `corelog log reclaim`: lets a data directory that was replaced take its membership back.
//!
//! A directory gets replaced by accident when its node starts while the disk isn't mounted. The
//! real directory may have the only replica of some partitions. It rejoins like an empty one (see
//! `replacement.rs`), under a new incarnation. Its replicas keep their logs, but
//! start as replicas that have lost their state.
//!
//! `reclaim` in the data directory has a checksum like `node.json`: `{"version":1,"cluster_id":"<22
//! characters>","incarnation":"<16 hex digits>"}`. As long as `member.json` has this incarnation, a
//! start requests the membership. The file is removed once the logs have recorded the lost state.

use std::io;
use std::path::Path;

use corelog_base::NodeId;
use corelog_cluster::ClusterId;
use corelog_data_dir::checksummed_json::{FileError, decode_versioned, write_checksummed};
use corelog_data_dir::identity::{NodeIdentity, load_membership};
use corelog_data_dir::member::LocalMember;
use corelog_node_error::{Context, Error};
use corelog_peers::ClusterView;
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::replacement::find_member_by_name;

/// The file in the data directory that requests a reclaim.
const FILE_NAME: &str = "reclaim";
/// The version of the `reclaim` file that this release writes.
const FORMAT_VERSION: u32 = 1;

/// The JSON form of the `reclaim` file.
#[derive(Serialize, Deserialize)]
struct StoredReclaim {
    version: u32,
    cluster_id: String,
    /// The directory's incarnation when the reclaim was requested, as 16 hex digits.
    incarnation: String,
}

/// The progress of a replaced data directory in taking its membership back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReclaimState {
    /// No reclaim is in progress.
    NotRequested,
    /// `corelog log reclaim` was run, and the node has not rejoined yet.
    Requested,
    /// The node has rejoined, but its logs may not have recorded the lost state yet.
    Granted,
}

/// The membership that a data directory had before it was replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FormerMembership {
    pub(crate) identity: NodeIdentity,
    /// The id of the node's metadata replica. A node that has joined again as a new member has
    /// another one.
    pub(crate) replica: u64,
}

/// Marks a replaced directory so that its next start takes its membership back. Returns its node id
/// and cluster id. The node must be stopped.
///
/// # Errors
/// If the cluster has no other members, or the write fails.
pub async fn reclaim(rt: &Runtime, dir: &Path) -> Result<(NodeId, ClusterId), Error> {
    let (identity, member) = load_membership(rt, dir).await?;
    if member.members().count() < 2 {
        return Err(Error::new(format!(
            "{} is a cluster of one: start it as it is",
            dir.display()
        )));
    }

    let stored = StoredReclaim {
        version: FORMAT_VERSION,
        cluster_id: identity.cluster.to_string(),
        incarnation: format!("{:016x}", member.incarnation),
    };
    write_checksummed(rt, dir, FILE_NAME, &stored)
        .await
        .with_context(|| format!("write {}", dir.join(FILE_NAME).display()))?;
    Ok((identity.node, identity.cluster))
}

impl ReclaimState {
    /// Derives the state from the `reclaim` file and the current incarnation.
    ///
    /// # Errors
    /// If the file exists but can't be read. Continuing could let a directory vote that has lost
    /// its earlier votes.
    pub async fn load(
        rt: &Runtime,
        dir: &Path,
        identity: NodeIdentity,
        member: &LocalMember,
    ) -> Result<Self, Error> {
        let path = dir.join(FILE_NAME);
        let with_hint = |error| {
            let hint = format!(": run `corelog log reclaim {}` again", dir.display());
            Error::in_file(path.display(), error).hint(hint)
        };

        let bytes = match rt.read_small(&path).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::NotRequested),
            Err(error) => return Err(with_hint(FileError::Unreadable(error))),
        };
        let stored: StoredReclaim = decode_versioned(&bytes, FORMAT_VERSION).map_err(with_hint)?;

        Ok(if stored.cluster_id != identity.cluster.to_string() {
            // The node was recovered into another cluster after the request.
            Self::NotRequested
        } else if stored.incarnation == format!("{:016x}", member.incarnation) {
            Self::Requested
        } else {
            Self::Granted
        })
    }
}

/// Durably removes the `reclaim` file, if it exists. The logs must have recorded the lost state.
///
/// # Errors
/// If the removal fails. Each later start would then lose its state again.
pub async fn finish_reclaim(rt: &Runtime, dir: &Path) -> Result<(), Error> {
    let path = dir.join(FILE_NAME);
    let removing = async {
        rt.remove_file(&path).await?;
        rt.sync_dir(dir).await
    };

    match removing.await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

impl FormerMembership {
    /// Returns an error message if `view` no longer has this membership under `name`.
    pub(crate) fn refusal(self, name: &str, view: &ClusterView) -> Option<String> {
        let NodeIdentity { node, cluster } = self.identity;
        let is_listed = find_member_by_name(view, name)
            .is_some_and(|listed| (listed.node, listed.replica) == (node.0, self.replica));
        (view.cluster != cluster.0 || !is_listed).then(|| {
            format!(
                "node {node} of cluster {cluster} is not a member according to the running nodes: it was removed, or they are \
                 another cluster. To read its records, let it continue alone with `corelog log recover`, and start it \
                 on other ports"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use corelog_data_dir::identity::save_membership;

    use super::*;

    const IDENTITY: NodeIdentity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };

    fn member() -> LocalMember {
        let mut member = LocalMember::for_test().with_sole_voter(NodeId(1));
        member.voters[0].name = "a:1".into();
        member.learners = LocalMember::for_test().with_sole_voter(NodeId(2)).voters;
        member
    }

    #[tokio::test(flavor = "local")]
    async fn a_start_goes_on_where_the_last_one_was_killed() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let mut member = member();
        save_membership(rt, dir, IDENTITY, &member).await.unwrap();
        assert_eq!(
            ReclaimState::load(rt, dir, IDENTITY, &member).await,
            Ok(ReclaimState::NotRequested)
        );

        reclaim(rt, dir).await.unwrap();
        assert_eq!(
            ReclaimState::load(rt, dir, IDENTITY, &member).await,
            Ok(ReclaimState::Requested)
        );

        member.incarnation ^= 2;
        assert_eq!(ReclaimState::load(rt, dir, IDENTITY, &member).await, Ok(ReclaimState::Granted));

        std::fs::write(dir.join(FILE_NAME), "{").unwrap();
        assert!(ReclaimState::load(rt, dir, IDENTITY, &member).await.is_err());

        finish_reclaim(rt, dir).await.unwrap();
        assert_eq!(
            ReclaimState::load(rt, dir, IDENTITY, &member).await,
            Ok(ReclaimState::NotRequested)
        );
    }

    #[test]
    fn only_the_same_membership_in_the_same_cluster_is_reclaimed() {
        let is_gone = |replica, name, cluster| {
            let identity = IDENTITY;
            let former = FormerMembership { identity, replica };
            former.refusal(name, &member().to_cluster_view([cluster; 16])).is_some()
        };

        assert!(!is_gone(1, "a:1", 7));
        assert!(is_gone(2, "a:1", 7) && is_gone(1, "b:1", 7) && is_gone(1, "a:1", 8));
    }
}
