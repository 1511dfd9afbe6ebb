//! The node's identity (`node.json`) and the lock on its data directory.
//!
//! `node.json` is `{"version":2,"node_id":N,"cluster_id":"<22
//! characters>"}`. It is written once and durably, and only a recovery changes it.
//! Version 1 has the same fields, but its directories have no `member.json`. Their next start
//! writes both files.
//!
//! The process holds an `flock` on the file `LOCK` for as long as it runs.

use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use corelog_base::NodeId;
use corelog_cluster::ClusterId;
use corelog_node_error::{Context, Error};
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::checksummed_json::{FileError, decode_versioned, write_checksummed};
use crate::member::{self, LocalMember};
use crate::placement;

/// The file in the data directory that stores the node id and the cluster id.
const FILE_NAME: &str = "node.json";
/// The version of `node.json` that this release writes.
const FORMAT_VERSION: u32 = 2;
/// The id of a single node that starts without `--node-id`.
const NODE_ID_DEFAULT: NodeId = NodeId(1);

/// The JSON form of `node.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredIdentity {
    version: u32,
    node_id: i32,
    cluster_id: String,
}

/// The id of this node and the id of its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    pub node: NodeId,
    pub cluster: ClusterId,
}

/// Whether the data directory belongs to a cluster at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DataDirState {
    /// The node belongs to no cluster yet, although it may have agreed to form one.
    Blank(LocalMember),
    /// The node belongs to a cluster. Holds the contents of `node.json` and `member.json`.
    Member(NodeIdentity, LocalMember),
}

/// An exclusive lock on the data directory, which is released on drop.
#[derive(Debug)]
pub struct DataDirLock(#[expect(dead_code, reason = "closing the file releases the lock")] File);

/// Locks the data directory against other processes.
///
/// # Errors
/// If another process holds the lock, or the lock file can't be created.
pub fn lock_data_dir(dir: &Path) -> Result<DataDirLock, Error> {
    let path = dir.join("LOCK");
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.with_context(|| format!("open {}", path.display()))?;

    match file.try_lock() {
        Ok(()) => Ok(DataDirLock(file)),
        Err(TryLockError::WouldBlock) => Err(Error::new(format!(
            "{} is in use by another process: stop that one, or name another --data DIR",
            dir.display()
        ))),
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("lock {}", path.display()))
        }
    }
}

/// Loads `node.json` and `member.json` at startup.
///
/// A new directory gets a `member.json` with a random incarnation. A directory of the first release
/// is upgraded to the current format.
///
/// # Errors
/// If a file is corrupt, missing or too new, if a recovery was interrupted, or if `configured_id`
/// differs from the stored node id.
pub async fn load_data_dir_state(
    rt: &Runtime,
    dir: &Path,
    configured_id: Option<NodeId>,
) -> Result<DataDirState, Error> {
    let StoredState { identity, member } = read_stored_state(rt, dir, configured_id).await?;
    let Some((version, identity)) = identity else {
        let member = match member {
            Some(member) => member.without_unfinished_join(),
            None => {
                let blank = LocalMember::blank(rt.random());
                blank.save(rt, dir).await?;
                blank
            }
        };
        return Ok(DataDirState::Blank(member));
    };

    let member = match member {
        Some(member) if version == FORMAT_VERSION => member,
        // Only the first release has used this directory: upgrade its files.
        existing => {
            let member = existing
                .unwrap_or_else(|| LocalMember::blank(rt.random()))
                .with_sole_voter(identity.node);
            save_membership(rt, dir, identity, &member).await?;
            member
        }
    };

    Ok(DataDirState::Member(identity, member))
}

/// The contents of `node.json` and `member.json`. Each is `None` if its file is missing.
pub struct StoredState {
    /// The file's format version, and the node's identity.
    pub identity: Option<(u32, NodeIdentity)>,
    pub member: Option<LocalMember>,
}

/// Reads `node.json` and `member.json`, and checks that a node can start from them. Writes nothing.
///
/// # Errors
/// As for [`load_data_dir_state`].
pub async fn read_stored_state(
    rt: &Runtime,
    dir: &Path,
    configured_id: Option<NodeId>,
) -> Result<StoredState, Error> {
    let identity_path = dir.join(FILE_NAME);
    let identity_path = identity_path.display();
    let member_path = dir.join(member::FILE_NAME);
    let member_path = member_path.display();

    let member = read_member(rt, dir).await?;
    if member.as_ref().is_some_and(|member| member.recovery_target.is_some()) {
        return Err(Error::in_file(member_path, RECOVERY_INTERRUPTED));
    }

    let identity = read_identity(rt, dir, configured_id).await?;
    match identity {
        None if has_placement_file(rt, dir).await => Err(advise_restore(Error::in_file(
            identity_path,
            "is gone, and the directory is not empty",
        ))),
        Some((FORMAT_VERSION, _)) if member.is_none() => {
            Err(advise_restore(Error::in_file(member_path, "is gone")))
        }
        _ => Ok(StoredState { identity, member }),
    }
}

/// Returns the format version and the identity in `node.json`, or `None` if that file is missing.
///
/// # Errors
/// If the file can't be loaded, or belongs to a node with another id than the configured one.
pub async fn read_identity(
    rt: &Runtime,
    dir: &Path,
    configured_id: Option<NodeId>,
) -> Result<Option<(u32, NodeIdentity)>, Error> {
    let path = dir.join(FILE_NAME);
    let path = path.display();
    let stored = load_identity(rt, dir).await.map_err(|error| load_error(&path, error))?;

    if let (Some((_, identity)), Some(configured_id)) = (stored, configured_id)
        && configured_id != identity.node
    {
        return Err(Error::new(format!(
            "{path} belongs to node {}, not {configured_id}: a node keeps its id; start a new node \
             in a new --data DIR",
            identity.node
        )));
    }
    Ok(stored)
}

/// Returns the contents of `member.json`, or `None` if that file is missing.
///
/// # Errors
/// If the file can't be loaded.
pub async fn read_member(rt: &Runtime, dir: &Path) -> Result<Option<LocalMember>, Error> {
    LocalMember::load(rt, dir)
        .await
        .map_err(|error| load_error(dir.join(member::FILE_NAME).display(), error))
}

/// The advice for a missing or corrupt file that the node needs in order to start.
///
/// It offers an empty directory as well, because the backup of a member lacks its later votes.
pub const RESTORE_HINT: &str = "restore it from a copy of the data directory; or, if the cluster has more nodes, \
    start with an empty directory";

/// The error text for an unfinished recovery. It follows the path of `member.json`.
const RECOVERY_INTERRUPTED: &str =
    "shows that `corelog log recover` was cut short: run it again, with the same --lost";

/// Returns the error that ends a start because `file` can't be loaded, with the remedy.
pub(crate) fn load_error(file: impl Display, source: FileError) -> Error {
    if source.needs_newer_release() {
        Error::in_file(file, source)
    } else {
        advise_restore(Error::in_file(file, source))
    }
}

/// Appends the advice to restore the file that `error` names.
fn advise_restore(error: Error) -> Error {
    error.hint(format!(": {RESTORE_HINT}"))
}

/// Durably records that this node belongs to a cluster: writes `member.json`, then `node.json`.
///
/// After a crash between the two writes the node is still blank, but stays bound to the cluster
/// that it has agreed to form.
///
/// # Errors
/// If a write fails.
pub async fn save_membership(
    rt: &Runtime,
    dir: &Path,
    identity: NodeIdentity,
    member: &LocalMember,
) -> Result<(), Error> {
    member.save(rt, dir).await?;
    save_identity(rt, dir, identity).await
}

/// Durably writes `node.json`.
async fn save_identity(rt: &Runtime, dir: &Path, identity: NodeIdentity) -> Result<(), Error> {
    let stored = StoredIdentity {
        version: FORMAT_VERSION,
        node_id: identity.node.0,
        cluster_id: identity.cluster.to_string(),
    };
    write_checksummed(rt, dir, FILE_NAME, &stored)
        .await
        .with_context(|| format!("write {}", dir.join(FILE_NAME).display()))
}

/// Completes a recovery: writes `node.json` and then `member.json` of the new cluster.
///
/// The old `member.json` must already record the recovery. That file is replaced last, so the node
/// can't start after a crash between the two writes.
///
/// # Errors
/// If a write fails.
pub async fn save_recovered_membership(
    rt: &Runtime,
    dir: &Path,
    identity: NodeIdentity,
    member: &LocalMember,
) -> Result<(), Error> {
    save_identity(rt, dir, identity).await?;
    member.save(rt, dir).await
}

/// Loads `node.json` and `member.json` for an offline tool. Writes nothing.
///
/// # Errors
/// If a file is corrupt, or the directory is blank or from the first release, which had only single
/// nodes.
pub async fn load_membership(
    rt: &Runtime,
    dir: &Path,
) -> Result<(NodeIdentity, LocalMember), Error> {
    let in_file = |name: &str, error| Error::in_file(dir.join(name).display(), error);
    let identity = load_identity(rt, dir).await.map_err(|error| in_file(FILE_NAME, error))?;
    let member =
        LocalMember::load(rt, dir).await.map_err(|error| in_file(member::FILE_NAME, error))?;

    match (identity, member) {
        (Some((FORMAT_VERSION, identity)), Some(member)) => Ok((identity, member)),
        _ => Err(Error::new(format!("{} belongs to no cluster of several nodes", dir.display()))),
    }
}

/// Forms a new cluster with this node as its only member, and saves the membership.
///
/// # Errors
/// If a write fails.
pub async fn form_single_node_cluster(
    rt: &Runtime,
    dir: &Path,
    member: LocalMember,
    configured_id: Option<NodeId>,
) -> Result<(NodeIdentity, LocalMember), Error> {
    let identity = NodeIdentity {
        node: configured_id.unwrap_or(NODE_ID_DEFAULT),
        cluster: random_cluster_id(rt),
    };
    let member = member.with_sole_voter(identity.node);
    save_membership(rt, dir, identity, &member).await?;
    Ok((identity, member))
}

/// Checks `node.json` and `member.json`, and returns the file name and description of each problem.
pub async fn find_file_problems(rt: &Runtime, dir: &Path) -> Vec<(&'static str, String)> {
    let identity = load_identity(rt, dir).await;
    let mut problems = Vec::new();
    match &identity {
        Ok(None) if has_placement_file(rt, dir).await => {
            problems.push((FILE_NAME, "is gone".to_owned()))
        }
        Ok(_) => {}
        Err(error) => problems.push((FILE_NAME, error.to_string())),
    }

    match LocalMember::load(rt, dir).await {
        // A missing file is normal for version 1: the first release had no `member.json`.
        Ok(None) if matches!(identity, Ok(Some((FORMAT_VERSION, _)))) => {
            problems.push((member::FILE_NAME, "is gone".to_owned()));
        }
        Ok(Some(member)) if member.recovery_target.is_some() => {
            problems.push((member::FILE_NAME, RECOVERY_INTERRUPTED.to_owned()));
        }
        Ok(_) => {}
        Err(error) => problems.push((member::FILE_NAME, error.to_string())),
    }

    problems
}

/// Returns whether the `placement` file exists, which means that a node has served from this
/// directory or was about to. That file is written after `node.json`.
pub async fn has_placement_file(rt: &Runtime, dir: &Path) -> bool {
    let read = rt.read_small(&dir.join(placement::FILE_NAME)).await;
    !read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

pub fn random_cluster_id(rt: &Runtime) -> ClusterId {
    let mut bytes = [0u8; 16];
    rt.secret_random(&mut bytes);
    ClusterId::from_random(bytes)
}

/// Returns the format version and the contents of `node.json`, or `None` if the file doesn't exist.
async fn load_identity(rt: &Runtime, dir: &Path) -> Result<Option<(u32, NodeIdentity)>, FileError> {
    let bytes = match rt.read_small(&dir.join(FILE_NAME)).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(FileError::Unreadable(error)),
    };

    let stored: StoredIdentity = decode_versioned(&bytes, FORMAT_VERSION)?;
    let cluster = stored.cluster_id.parse();
    let identity = NodeIdentity {
        node: NodeId(stored.node_id),
        cluster: cluster.map_err(|()| FileError::InvalidClusterId)?,
    };
    Ok(Some((stored.version, identity)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use corelog_cluster::FEATURE_LEVEL_MAX;

    use super::*;
    use crate::checksummed_json::encode_checksummed;

    async fn start_single_node(
        rt: &Runtime,
        dir: &Path,
        configured_id: Option<NodeId>,
    ) -> DataDirState {
        let Ok(DataDirState::Blank(member)) = load_data_dir_state(rt, dir, configured_id).await
        else {
            panic!("a new directory is blank");
        };
        let (identity, member) =
            form_single_node_cluster(rt, dir, member, configured_id).await.unwrap();
        DataDirState::Member(identity, member)
    }

    /// The node's logs may contradict each other until the recovery is complete.
    #[tokio::test(flavor = "local")]
    async fn a_node_does_not_start_before_it_is_recovered_to_the_end() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let DataDirState::Member(identity, member) = start_single_node(rt, dir, None).await else {
            panic!("it is a member");
        };

        let cluster = random_cluster_id(rt);
        let recovering = LocalMember { recovery_target: Some(cluster), ..member.clone() };
        recovering.save(rt, dir).await.unwrap();
        assert_eq!(load_membership(rt, dir).await, Ok((identity, recovering.clone())));

        let is_refused = async || {
            load_data_dir_state(rt, dir, None)
                .await
                .is_err_and(|error| error.to_string().contains("cut short"))
        };
        assert!(is_refused().await);

        let new_identity = NodeIdentity { cluster, ..identity };
        save_identity(rt, dir, new_identity).await.unwrap();
        assert!(is_refused().await);

        save_recovered_membership(rt, dir, new_identity, &member).await.unwrap();
        assert_eq!(
            load_data_dir_state(rt, dir, None).await,
            Ok(DataDirState::Member(new_identity, member))
        );
    }

    #[tokio::test(flavor = "local")]
    async fn the_identity_is_decided_once_and_kept() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let first = start_single_node(rt, dir.path(), Some(NodeId(4))).await;
        let DataDirState::Member(identity, member) = &first else {
            panic!("{first:?}");
        };

        assert_eq!(identity.node, NodeId(4));
        assert_eq!(member.voters[0].incarnation, member.incarnation);
        assert_eq!(load_data_dir_state(rt, dir.path(), None).await, Ok(first));

        let error =
            load_data_dir_state(rt, dir.path(), Some(NodeId(5))).await.unwrap_err().to_string();
        assert!(error.contains("node 4, not 5"), "{error}");

        for name in [FILE_NAME, member::FILE_NAME] {
            let text = fs::read(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name), "{").unwrap();
            let error = load_data_dir_state(rt, dir.path(), None).await.unwrap_err().to_string();
            assert!(error.contains("corrupt") && error.contains(name), "{error}");

            fs::remove_file(dir.path().join(name)).unwrap();
            if name == member::FILE_NAME {
                let error =
                    load_data_dir_state(rt, dir.path(), None).await.unwrap_err().to_string();
                assert!(error.contains("member.json is gone"), "{error}");
            }

            fs::write(dir.path().join(name), text).unwrap();
        }
    }

    #[tokio::test(flavor = "local")]
    async fn an_incarnation_is_kept_before_there_is_a_cluster() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let blank = load_data_dir_state(rt, dir.path(), None).await.unwrap();
        assert_eq!(load_data_dir_state(rt, dir.path(), None).await.unwrap(), blank);

        let other = tempfile::tempdir().unwrap();
        assert_ne!(load_data_dir_state(rt, other.path(), None).await.unwrap(), blank);
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_that_was_killed_while_it_joined_is_blank_again() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let Ok(DataDirState::Blank(blank)) = load_data_dir_state(rt, dir.path(), None).await else {
            panic!("a new directory is blank");
        };

        let other = LocalMember::for_test().with_sole_voter(NodeId(1));
        let mut joining = other.clone();
        joining.incarnation = blank.incarnation;
        joining.learners = blank.clone().with_sole_voter(NodeId(2)).voters;
        joining.save(rt, dir.path()).await.unwrap();
        assert_eq!(
            load_data_dir_state(rt, dir.path(), None).await,
            Ok(DataDirState::Blank(blank.clone()))
        );

        // An initial member stays bound by its agreement.
        joining.voters.append(&mut joining.learners);
        joining.save(rt, dir.path()).await.unwrap();
        assert_eq!(
            load_data_dir_state(rt, dir.path(), None).await,
            Ok(DataDirState::Blank(joining))
        );
    }

    #[tokio::test(flavor = "local")]
    async fn a_directory_of_the_first_release_gets_what_it_lacks() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId([7; 16]);
        let old = StoredIdentity { version: 1, node_id: 3, cluster_id: cluster.to_string() };
        fs::write(dir.path().join(FILE_NAME), encode_checksummed(&old).unwrap()).unwrap();
        assert_eq!(find_file_problems(rt, dir.path()).await, []);

        let Ok(DataDirState::Member(identity, member)) =
            load_data_dir_state(rt, dir.path(), None).await
        else {
            panic!("it has a node");
        };
        let node = NodeId(3);
        assert_eq!(identity, NodeIdentity { node, cluster });
        assert_eq!(member.voters.len(), 1);
        assert_eq!((member.voters[0].replica.node, member.voters[0].replica.id), (node, 1));

        assert_eq!(load_identity(rt, dir.path()).await.unwrap(), Some((2, identity)));

        // A crash between the two writes keeps the incarnation.
        fs::write(dir.path().join(FILE_NAME), encode_checksummed(&old).unwrap()).unwrap();
        assert_eq!(
            load_data_dir_state(rt, dir.path(), None).await,
            Ok(DataDirState::Member(identity, member))
        );
        assert_eq!(load_identity(rt, dir.path()).await.unwrap(), Some((2, identity)));
    }

    #[tokio::test(flavor = "local")]
    async fn files_of_a_newer_version_are_not_corrupt() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();

        let _ = start_single_node(rt, dir.path(), None).await;
        let newer = br#"{"version":9,"surprise":true}"#;
        for name in [FILE_NAME, member::FILE_NAME] {
            let text = fs::read(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name), newer).unwrap();
            let error = load_data_dir_state(rt, dir.path(), None).await.unwrap_err().to_string();
            assert!(error.contains("start the newer version"), "{error}");
            assert!(!error.contains("restore"), "{error}");
            fs::write(dir.path().join(name), text).unwrap();
        }

        let Ok(DataDirState::Member(_, mut member)) =
            load_data_dir_state(rt, dir.path(), None).await
        else {
            panic!("it has a node");
        };
        member.feature_level = FEATURE_LEVEL_MAX + 1;
        member.save(rt, dir.path()).await.unwrap();
        let error = load_data_dir_state(rt, dir.path(), None).await.unwrap_err().to_string();
        let level = format!("level {}", FEATURE_LEVEL_MAX + 1);
        assert!(error.contains(&level), "{error}");
    }

    #[test]
    fn only_one_process_can_lock_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let guard = lock_data_dir(dir.path()).unwrap();
        let error = lock_data_dir(dir.path()).unwrap_err().to_string();
        assert!(error.contains("in use by another process"), "{error}");
        drop(guard);
        lock_data_dir(dir.path()).unwrap();
    }
}
