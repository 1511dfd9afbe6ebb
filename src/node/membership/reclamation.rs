//! A data directory whose place another one has taken gets that place back, on an operator's word.
//!
//! That happens when a node has started while its disk wasn't mounted. The real directory may have the only replica
//! of some partitions. It comes back by the steps of an empty one (see [`crate::membership::replacement`]), under a new incarnation. Its
//! replicas keep their logs, and start as ones that have lost their state.
//!
//! `reclaim` in the data directory, sealed like `node.json`: `{"version":1,"cluster_id":"<22 characters>",
//! "incarnation":"<16 hex digits>"}`. While `member.json` has this incarnation, a start asks for the place. The file goes
//! once the logs say that their replicas have lost their state.

use std::io;
use std::path::Path;

use corelog_base::NodeId;
use corelog_cluster::ClusterId;
use corelog_peers::ClusterView;
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::data_dir::identity::{Identity, known};
use crate::data_dir::member::Member;
use crate::data_dir::sealed::{FileError, unseal_at, write};
use crate::error::{Context, Error};
use crate::membership::replacement::named;

const NAME: &str = "reclaim";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    cluster_id: String,
    incarnation: String,
}

/// How far a directory has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reclaim {
    NotAsked,
    Asked,
    /// It has its place, and its logs may not say yet that they have lost their state.
    Granted,
}

/// The place that a directory had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FormerPlace {
    pub(crate) identity: Identity,
    /// Its id in the metadata's group. A node that has joined anew has another one.
    pub(crate) replica: u64,
}

/// Lets the next start of this directory take its place again. Gives the node and its cluster. No node may run on it.
///
/// # Errors
/// The directory has no other members; or what could not be written.
pub async fn reclaim(rt: &Runtime, dir: &Path) -> Result<(NodeId, ClusterId), Error> {
    let (identity, member) = known(rt, dir).await?;
    if member.all().count() < 2 {
        return Err(Error::new(format!(
            "{} is a cluster of one: start it as it is",
            dir.display()
        )));
    }
    let stored = Stored {
        version: VERSION,
        cluster_id: identity.cluster.to_string(),
        incarnation: format!("{:016x}", member.incarnation),
    };
    write(rt, dir, NAME, &stored)
        .await
        .with_context(|| format!("write {}", dir.join(NAME).display()))?;
    Ok((identity.node, identity.cluster))
}

impl Reclaim {
    /// # Errors
    /// The file is there and can't be read. Going on might count the votes of a directory that has lost them.
    pub(crate) async fn of(
        rt: &Runtime,
        dir: &Path,
        identity: Identity,
        member: &Member,
    ) -> Result<Self, Error> {
        let path = dir.join(NAME);
        let again = |error| {
            let hint = format!(": run `corelog log reclaim {}` again", dir.display());
            Error::in_file(path.display(), error).hint(hint)
        };
        let bytes = match rt.read_small(&path).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::NotAsked),
            Err(error) => return Err(again(FileError::Unreadable(error))),
        };
        let stored: Stored = unseal_at(&bytes, VERSION).map_err(again)?;
        Ok(if stored.cluster_id != identity.cluster.to_string() {
            // It was recovered since.
            Self::NotAsked
        } else if stored.incarnation == format!("{:016x}", member.incarnation) {
            Self::Asked
        } else {
            Self::Granted
        })
    }
}

/// The logs remember the loss from now on.
///
/// # Errors
/// What could not be removed. Each later start would lose its state again.
pub(crate) async fn finish(rt: &Runtime, dir: &Path) -> Result<(), Error> {
    let path = dir.join(NAME);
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

impl FormerPlace {
    /// Why the node called `name` can't have this place in the cluster that others tell of.
    pub(crate) fn gone(self, name: &str, founded: &ClusterView) -> Option<String> {
        let Identity { node, cluster } = self.identity;
        let is_it = named(founded, name)
            .is_some_and(|mine| (mine.node, mine.replica) == (node.0, self.replica));
        (founded.cluster != cluster.0 || !is_it).then(|| {
            format!(
                "node {node} of cluster {cluster} has no place among the nodes that run: it was removed, or they are \
                 another cluster. To read its records, let it go on alone with `corelog log recover`, and start it \
                 on other ports"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::identity::store;

    const IDENTITY: Identity = Identity {
        node: NodeId(1),
        cluster: ClusterId([7; 16]),
    };

    fn member() -> Member {
        let mut member = Member::new().alone(NodeId(1));
        member.voters[0].name = "a:1".into();
        member.learners = Member::new().alone(NodeId(2)).voters;
        member
    }

    #[tokio::test(flavor = "local")]
    async fn a_start_goes_on_where_the_last_one_was_killed() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let mut member = member();
        store(rt, dir, IDENTITY, &member).await.unwrap();
        assert_eq!(
            Reclaim::of(rt, dir, IDENTITY, &member).await,
            Ok(Reclaim::NotAsked)
        );
        reclaim(rt, dir).await.unwrap();
        assert_eq!(
            Reclaim::of(rt, dir, IDENTITY, &member).await,
            Ok(Reclaim::Asked)
        );
        member.incarnation ^= 2;
        assert_eq!(
            Reclaim::of(rt, dir, IDENTITY, &member).await,
            Ok(Reclaim::Granted)
        );
        std::fs::write(dir.join(NAME), "{").unwrap();
        assert!(Reclaim::of(rt, dir, IDENTITY, &member).await.is_err());
        finish(rt, dir).await.unwrap();
        assert_eq!(
            Reclaim::of(rt, dir, IDENTITY, &member).await,
            Ok(Reclaim::NotAsked)
        );
    }

    #[test]
    fn only_the_same_place_in_the_same_cluster_is_taken() {
        let is_gone = |replica, name, cluster| {
            let identity = IDENTITY;
            let former = FormerPlace { identity, replica };
            former
                .gone(name, &member().founded([cluster; 16]))
                .is_some()
        };
        assert!(!is_gone(1, "a:1", 7));
        assert!(is_gone(2, "a:1", 7) && is_gone(1, "b:1", 7) && is_gone(1, "a:1", 8));
    }
}
