//! Who this node is, and that nobody else uses its data.
//!
//! `node.json` in the data directory: `{"version":2,"node_id":N,"cluster_id":"<22 characters>"}`,
//! written once, durable, and kept, but for [`crate::recover()`]. Version 1 has the same fields; its directories have no
//! `member.json`, and get both files at their next start. `LOCK` is held by `flock` for as long as the
//! process lives.

use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use corelog_base::NodeId;
use corelog_cluster::ClusterId;
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::data_dir::member::{self, Member};
use crate::data_dir::placement;
use crate::data_dir::sealed::{FileError, unseal_at, write};
use crate::error::{Context, Error};

const NAME: &str = "node.json";
const VERSION: u32 = 2;
/// The id of a node that is told none.
const NODE_ID_DEFAULT: NodeId = NodeId(1);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    version: u32,
    node_id: i32,
    cluster_id: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
}

/// What a start finds in the data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum DirState {
    /// No cluster has this node yet. It may have agreed to form one.
    Blank(Member),
    Member(Identity, Member),
}

/// Held while the process lives.
#[derive(Debug)]
pub(crate) struct Lock(#[expect(dead_code, reason = "closing the file gives the lock back")] File);

/// Takes the data directory for this process.
///
/// # Errors
/// Another process has it, or the file cannot be made.
pub(crate) fn lock(dir: &Path) -> Result<Lock, Error> {
    let path = dir.join("LOCK");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = file.with_context(|| format!("open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(Error::new(format!(
            "{} is in use by another process: stop that one, or name another --data DIR",
            dir.display()
        ))),
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("lock {}", path.display()))
        }
    }
}

/// Reads who this node is. A directory without a node gets its incarnation.
///
/// # Errors
/// A file that is not what this writes; a `wanted` id that differs from the one that is kept.
pub(crate) async fn read_state(
    rt: &Runtime,
    dir: &Path,
    wanted: Option<NodeId>,
) -> Result<DirState, Error> {
    let shown = dir.join(NAME);
    let shown = shown.display();
    let about = dir.join(member::NAME);
    let about = about.display();
    let member = Member::load(rt, dir)
        .await
        .map_err(|error| load_error(&about, error))?;
    if member
        .as_ref()
        .is_some_and(|member| member.recovers.is_some())
    {
        return Err(Error::in_file(about, UNDER_WAY));
    }
    let (version, identity) = match load(rt, dir)
        .await
        .map_err(|error| load_error(&shown, error))?
    {
        Some(found) => found,
        None if is_placed(rt, dir).await => {
            return Err(advise_restore(Error::in_file(
                shown,
                "is gone, and the directory is not empty",
            )));
        }
        None => {
            let member = match member {
                Some(member) => member.or_blank(),
                None => {
                    let made = Member::blank(rt.random());
                    made.save(rt, dir).await?;
                    made
                }
            };
            return Ok(DirState::Blank(member));
        }
    };
    check_id(rt, dir, wanted).await?;
    let member = match member {
        Some(member) if version == VERSION => member,
        None if version == VERSION => return Err(advise_restore(Error::in_file(about, "is gone"))),
        // The first release made this directory, and was the only one that has used it.
        before => {
            let member = before
                .unwrap_or_else(|| Member::blank(rt.random()))
                .alone(identity.node);
            store(rt, dir, identity, &member).await?;
            member
        }
    };
    Ok(DirState::Member(identity, member))
}

/// Changes nothing in the directory.
///
/// # Errors
/// It belongs to another node than the `wanted` one.
pub(crate) async fn check_id(
    rt: &Runtime,
    dir: &Path,
    wanted: Option<NodeId>,
) -> Result<(), Error> {
    match (load(rt, dir).await, wanted) {
        (Ok(Some((_, identity))), Some(wanted)) if wanted != identity.node => {
            Err(Error::new(format!(
                "{} says that this is node {}, not {wanted}: a node keeps its id; start a new node \
                 in a new --data DIR",
                dir.join(NAME).display(),
                identity.node
            )))
        }
        _ => Ok(()),
    }
}

/// What to do about a file that a start cannot do without. The copy of a member has forgotten votes.
pub(crate) const RESTORE: &str = "restore it from a copy of the data directory; or, if the cluster has more nodes, \
    start with an empty directory";

/// Of `member.json`.
const UNDER_WAY: &str =
    "says that `corelog log recover` was cut short: run it again, with the same --lost";

/// Returns the error that ends a start because `file` can't be loaded, with the remedy.
fn load_error(file: impl Display, source: FileError) -> Error {
    if source.needs_newer_release() {
        Error::in_file(file, source)
    } else {
        advise_restore(Error::in_file(file, source))
    }
}

/// Appends the advice to restore the file that `error` names.
fn advise_restore(error: Error) -> Error {
    error.hint(format!(": {RESTORE}"))
}

/// This node belongs to a cluster from now on. Killed in between, it is as if nothing had been written,
/// but for what it has agreed to.
///
/// # Errors
/// What could not be written.
pub(crate) async fn store(
    rt: &Runtime,
    dir: &Path,
    identity: Identity,
    member: &Member,
) -> Result<(), Error> {
    member.save(rt, dir).await?;
    name(rt, dir, identity).await
}

async fn name(rt: &Runtime, dir: &Path, identity: Identity) -> Result<(), Error> {
    let stored = Stored {
        version: VERSION,
        node_id: identity.node.0,
        cluster_id: identity.cluster.to_string(),
    };
    write(rt, dir, NAME, &stored)
        .await
        .with_context(|| format!("write {}", dir.join(NAME).display()))
}

/// This member belongs to another cluster from now on, once its `member.json` says that it is about to. That file is
/// written last.
///
/// # Errors
/// What could not be written.
pub(crate) async fn store_recovered(
    rt: &Runtime,
    dir: &Path,
    identity: Identity,
    member: &Member,
) -> Result<(), Error> {
    name(rt, dir, identity).await?;
    member.save(rt, dir).await
}

/// Who this node is, for a tool: nothing is written.
///
/// # Errors
/// It is no member of a cluster that could have others, or a file is corrupt.
pub(crate) async fn known(rt: &Runtime, dir: &Path) -> Result<(Identity, Member), Error> {
    let in_file = |name: &str, error| Error::in_file(dir.join(name).display(), error);
    let identity = load(rt, dir).await.map_err(|error| in_file(NAME, error))?;
    let member = Member::load(rt, dir)
        .await
        .map_err(|error| in_file(member::NAME, error))?;
    match (identity, member) {
        (Some((VERSION, identity)), Some(member)) => Ok((identity, member)),
        _ => Err(Error::new(format!(
            "{} belongs to no cluster of several nodes",
            dir.display()
        ))),
    }
}

/// A cluster of one.
///
/// # Errors
/// What could not be written.
pub(crate) async fn form_alone(
    rt: &Runtime,
    dir: &Path,
    member: Member,
    wanted: Option<NodeId>,
) -> Result<(Identity, Member), Error> {
    let identity = Identity {
        node: wanted.unwrap_or(NODE_ID_DEFAULT),
        cluster: new_cluster(rt),
    };
    let member = member.alone(identity.node);
    store(rt, dir, identity, &member).await?;
    Ok((identity, member))
}

/// What is wrong with the files of a node that has served, each with its name.
pub(crate) async fn flaws(rt: &Runtime, dir: &Path) -> Vec<(&'static str, String)> {
    let known = load(rt, dir).await;
    let mut flaws = Vec::new();
    match &known {
        Ok(None) if is_placed(rt, dir).await => flaws.push((NAME, "is gone".to_owned())),
        Ok(_) => {}
        Err(error) => flaws.push((NAME, error.to_string())),
    }
    match Member::load(rt, dir).await {
        // The first release had none.
        Ok(None) if matches!(known, Ok(Some((VERSION, _)))) => {
            flaws.push((member::NAME, "is gone".to_owned()));
        }
        Ok(Some(member)) if member.recovers.is_some() => {
            flaws.push((member::NAME, UNDER_WAY.to_owned()));
        }
        Ok(_) => {}
        Err(error) => flaws.push((member::NAME, error.to_string())),
    }
    flaws
}

/// Whether a node has served from here, or was about to: the placement is written after `node.json`.
pub(crate) async fn is_placed(rt: &Runtime, dir: &Path) -> bool {
    let read = rt.read_small(&dir.join(placement::NAME)).await;
    !read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

pub(crate) fn new_cluster(rt: &Runtime) -> ClusterId {
    let mut bytes = [0u8; 16];
    rt.secret_random(&mut bytes);
    ClusterId::from_random(bytes)
}

/// The file's version, and what it says. None if there is no such file.
async fn load(rt: &Runtime, dir: &Path) -> Result<Option<(u32, Identity)>, FileError> {
    let bytes = match rt.read_small(&dir.join(NAME)).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(FileError::Unreadable(error)),
    };
    let stored: Stored = unseal_at(&bytes, VERSION)?;
    let cluster = stored.cluster_id.parse();
    let identity = Identity {
        node: NodeId(stored.node_id),
        cluster: cluster.map_err(|()| FileError::InvalidClusterId)?,
    };
    Ok(Some((stored.version, identity)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use corelog_cluster::LEVEL;

    use super::*;
    use crate::data_dir::sealed::seal;

    async fn alone(rt: &Runtime, dir: &Path, wanted: Option<NodeId>) -> DirState {
        let Ok(DirState::Blank(member)) = read_state(rt, dir, wanted).await else {
            panic!("a new directory is blank");
        };
        let (identity, member) = form_alone(rt, dir, member, wanted).await.unwrap();
        DirState::Member(identity, member)
    }

    /// Its logs may say two things until then.
    #[tokio::test(flavor = "local")]
    async fn a_node_does_not_start_before_it_is_recovered_to_the_end() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let DirState::Member(identity, member) = alone(rt, dir, None).await else {
            panic!("it is a member");
        };
        let cluster = new_cluster(rt);
        let under_way = Member {
            recovers: Some(cluster),
            ..member.clone()
        };
        under_way.save(rt, dir).await.unwrap();
        assert_eq!(known(rt, dir).await, Ok((identity, under_way.clone())));
        let is_refused = async || {
            read_state(rt, dir, None)
                .await
                .is_err_and(|error| error.to_string().contains("cut short"))
        };
        assert!(is_refused().await);
        let next = Identity {
            cluster,
            ..identity
        };
        name(rt, dir, next).await.unwrap();
        assert!(is_refused().await);
        store_recovered(rt, dir, next, &member).await.unwrap();
        assert_eq!(
            read_state(rt, dir, None).await,
            Ok(DirState::Member(next, member))
        );
    }

    #[tokio::test(flavor = "local")]
    async fn decided_once_and_kept() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let first = alone(rt, dir.path(), Some(NodeId(4))).await;
        let DirState::Member(identity, member) = &first else {
            panic!("{first:?}");
        };
        assert_eq!(identity.node, NodeId(4));
        assert_eq!(member.voters[0].incarnation, member.incarnation);
        assert_eq!(read_state(rt, dir.path(), None).await, Ok(first));
        let refused = read_state(rt, dir.path(), Some(NodeId(5)))
            .await
            .unwrap_err()
            .to_string();
        assert!(refused.contains("node 4, not 5"), "{refused}");
        for name in [NAME, member::NAME] {
            let text = fs::read(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name), "{").unwrap();
            let refused = read_state(rt, dir.path(), None)
                .await
                .unwrap_err()
                .to_string();
            assert!(
                refused.contains("corrupt") && refused.contains(name),
                "{refused}"
            );
            fs::remove_file(dir.path().join(name)).unwrap();
            if name == member::NAME {
                let refused = read_state(rt, dir.path(), None)
                    .await
                    .unwrap_err()
                    .to_string();
                assert!(refused.contains("member.json is gone"), "{refused}");
            }
            fs::write(dir.path().join(name), text).unwrap();
        }
    }

    #[tokio::test(flavor = "local")]
    async fn an_incarnation_is_kept_before_there_is_a_cluster() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let blank = read_state(rt, dir.path(), None).await.unwrap();
        assert_eq!(read_state(rt, dir.path(), None).await.unwrap(), blank);
        let other = tempfile::tempdir().unwrap();
        assert_ne!(read_state(rt, other.path(), None).await.unwrap(), blank);
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_that_was_killed_while_it_joined_is_blank_again() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let Ok(DirState::Blank(blank)) = read_state(rt, dir.path(), None).await else {
            panic!("a new directory is blank");
        };
        let other = Member::new().alone(NodeId(1));
        let mut joining = other.clone();
        joining.incarnation = blank.incarnation;
        joining.learners = blank.clone().alone(NodeId(2)).voters;
        joining.save(rt, dir.path()).await.unwrap();
        assert_eq!(
            read_state(rt, dir.path(), None).await,
            Ok(DirState::Blank(blank.clone()))
        );
        // An initial member has given its word.
        joining.voters.append(&mut joining.learners);
        joining.save(rt, dir.path()).await.unwrap();
        assert_eq!(
            read_state(rt, dir.path(), None).await,
            Ok(DirState::Blank(joining))
        );
    }

    #[tokio::test(flavor = "local")]
    async fn a_directory_of_the_first_release_gets_what_it_lacks() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId([7; 16]);
        let old = Stored {
            version: 1,
            node_id: 3,
            cluster_id: cluster.to_string(),
        };
        fs::write(dir.path().join(NAME), seal(&old).unwrap()).unwrap();
        assert_eq!(flaws(rt, dir.path()).await, []);
        let Ok(DirState::Member(identity, member)) = read_state(rt, dir.path(), None).await else {
            panic!("it has a node");
        };
        let node = NodeId(3);
        assert_eq!(identity, Identity { node, cluster });
        assert_eq!(member.voters.len(), 1);
        assert_eq!(
            (member.voters[0].replica.node, member.voters[0].replica.id),
            (node, 1)
        );
        assert_eq!(load(rt, dir.path()).await.unwrap(), Some((2, identity)));
        // Killed between the two files: the incarnation stays.
        fs::write(dir.path().join(NAME), seal(&old).unwrap()).unwrap();
        assert_eq!(
            read_state(rt, dir.path(), None).await,
            Ok(DirState::Member(identity, member))
        );
        assert_eq!(load(rt, dir.path()).await.unwrap(), Some((2, identity)));
    }

    #[tokio::test(flavor = "local")]
    async fn files_of_a_newer_version_are_no_damage() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let _ = alone(rt, dir.path(), None).await;
        let newer = br#"{"version":9,"surprise":true}"#;
        for name in [NAME, member::NAME] {
            let text = fs::read(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name), newer).unwrap();
            let refused = read_state(rt, dir.path(), None)
                .await
                .unwrap_err()
                .to_string();
            assert!(refused.contains("start the newer version"), "{refused}");
            assert!(!refused.contains("restore"), "{refused}");
            fs::write(dir.path().join(name), text).unwrap();
        }
        let Ok(DirState::Member(_, mut member)) = read_state(rt, dir.path(), None).await else {
            panic!("it has a node");
        };
        member.level = LEVEL + 1;
        member.save(rt, dir.path()).await.unwrap();
        let refused = read_state(rt, dir.path(), None)
            .await
            .unwrap_err()
            .to_string();
        let level = format!("level {}", LEVEL + 1);
        assert!(refused.contains(&level), "{refused}");
    }

    #[test]
    fn one_process_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path()).unwrap();
        let refused = lock(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("in use by another process"), "{refused}");
        drop(held);
        lock(dir.path()).unwrap();
    }
}
