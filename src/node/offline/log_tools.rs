//! What can be done with the data directory of a stopped node, on a core of its own.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc;

use corelog_base::{CoreId, NodeId};
use corelog_cluster::ClusterId;
use corelog_log::{Finding, Salvaged};
use corelog_peers::{Credentials, Secret};
use corelog_rt::{CorePlan, Options, Runtime, choose_runtime};

use crate::data_dir::identity::{known, lock};
use crate::data_dir::member;
use crate::error::{Context, Error};
use crate::membership::reclamation;
use crate::offline::inspection::inspect;
use crate::offline::recovery::{self, Remains};
use crate::security::tls_of_a_tool;

/// Checks the node's own files, every journal, map and segment, and names each flaw. Changes
/// nothing.
///
/// # Errors
/// What could not be read, in words.
pub fn verify(dir: &Path) -> Result<Vec<Finding>, Error> {
    on_core(dir, async |rt, dir| {
        let found = corelog_log::verify_with(rt, dir, &corelog_broker::aside_files).await;
        let flaws = inspect(rt, dir)
            .await
            .with_context(|| format!("list {}", dir.display()))?;
        let own = flaws.into_iter().map(|flaw| Finding {
            path: flaw.path,
            bytes: 0..0,
            group: None,
            offsets: None,
            what: flaw.what,
        });
        Ok(own.chain(found.map_err(Error::new)?).collect())
    })
}

/// One line a journal frame and a segment.
///
/// # Errors
/// What could not be read, in words.
pub fn dump(dir: &Path) -> Result<Vec<String>, Error> {
    on_core(dir, async |rt, dir| {
        let mut lines = Vec::new();
        let dumped = corelog_log::dump(rt, dir, &mut |line| lines.push(line)).await;
        dumped.map(|()| lines).map_err(Error::new)
    })
}

/// Copies every intact batch to plain Kafka segments in `out`, and tells what is lost. Of `dir` it
/// only reads.
///
/// # Errors
/// What could not be read or written, in words.
pub fn salvage(dir: &Path, out: &Path) -> Result<Vec<Salvaged>, Error> {
    let out = out.to_owned();
    on_core(dir, async move |rt, dir| {
        let saved = corelog_log::salvage(rt, dir, &out).await;
        saved.map_err(Error::new)
    })
}

/// Runs [`recovery::recover`] with the node's own credentials.
///
/// # Errors
/// Also if the directory is in use, or is another user's.
pub fn recover(dir: &Path, lost: Option<Vec<i32>>) -> Result<Remains, Error> {
    let _lock = lost
        .is_some()
        .then(|| is_own(dir).and_then(|()| lock(dir)))
        .transpose()?;
    on_core(dir, async move |rt, dir| {
        let (_, member) = known(rt, dir).await?;
        let said = std::env::var("CORELOG_CLUSTER__SECRET");
        let credentials = Credentials {
            secret: said.map_or_else(|_| Secret::default(), |said| Secret::new(&said)),
            tls: tls_of_a_tool(dir, member.tls)?,
        };
        recovery::recover(rt, dir, lost.as_deref(), &credentials).await
    })
}

/// Runs [`reclamation::reclaim`].
///
/// # Errors
/// Also if the directory is in use.
pub fn reclaim(dir: &Path) -> Result<(NodeId, ClusterId), Error> {
    let _lock = lock(dir)?;
    on_core(dir, reclamation::reclaim)
}

/// Runs [`crate::dismiss`].
///
/// # Errors
/// As that function.
pub fn dismiss(dir: &Path, cluster: String) -> Result<(), Error> {
    on_core(dir, async move |rt, dir| {
        crate::dismiss(rt, dir, &cluster).await
    })
}

/// The node could not read files that another user has made.
fn is_own(dir: &Path) -> Result<(), Error> {
    let owner = |path: &Path| fs::metadata(path).map(|found| found.uid());
    let (Ok(theirs), Ok(mine)) = (
        owner(&dir.join(member::NAME)),
        owner(Path::new("/proc/self")),
    ) else {
        return Ok(());
    };
    if theirs == mine {
        return Ok(());
    }
    Err(Error::new(format!(
        "{} belongs to the user with the id {theirs}: run this command as that user, such as with `sudo -u '#{theirs}'`",
        dir.display()
    )))
}

fn on_core<T: Send + 'static>(
    dir: &Path,
    work: impl AsyncFnOnce(&Runtime, &Path) -> Result<T, Error> + Clone + Send + Sync + 'static,
) -> Result<T, Error> {
    let dir = dir.to_owned();
    let (sender, receiver) = mpsc::channel();
    let plan = CorePlan {
        core: CoreId(0),
        cpu: None,
    };
    let runtime = choose_runtime(None).map_err(Error::new)?;
    let cores = corelog_rt::start(runtime.kind(), vec![plan], Options::default(), move |rt| {
        let work = work.clone();
        let dir = dir.clone();
        let sender = sender.clone();
        async move {
            // The receiver waits for it.
            let _ = sender.send(work(&rt, &dir).await);
        }
    });
    cores.context("start a core")?.join();
    let done = receiver.recv();
    done.map_err(|_| "the work ended early")?
}
