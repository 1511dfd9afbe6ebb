//! The blocking entry points of the `corelog log` subcommands. Each starts one core for its work on
//! the data directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc;

use corelog_base::{CoreId, NodeId, RecoveryConsent};
use corelog_cluster::ClusterId;
use corelog_data_dir::identity::{load_membership, lock_data_dir};
use corelog_data_dir::member;
use corelog_enrolment::operator_tls;
use corelog_log::{SalvagedLog, VerifyFinding};
use corelog_membership::reclamation;
use corelog_node_error::{Context, Error};
use corelog_peers::{ClusterSecret, PeerCredentials};
use corelog_rt::{CorePlan, Runtime, RuntimeOptions, choose_runtime};

use crate::offline::inspection::inspect_node_files;
use crate::offline::recovery::{self, RecoveryReport};

/// Checks the node's own files and every journal, map and segment, and returns the problems.
/// Changes nothing.
///
/// # Errors
/// If the directory can't be read.
pub fn verify(dir: &Path) -> Result<Vec<VerifyFinding>, Error> {
    block_on_core(dir, async |rt, dir| {
        let log_findings =
            corelog_log::verify_with_spill_files(rt, dir, &corelog_broker::spill_files).await;
        let problems =
            inspect_node_files(rt, dir).await.with_context(|| format!("list {}", dir.display()))?;

        let node_findings = problems.into_iter().map(|problem| VerifyFinding {
            path: problem.path,
            bytes: 0..0,
            group: None,
            offsets: None,
            message: problem.description,
        });
        Ok(node_findings.chain(log_findings.map_err(Error::new)?).collect())
    })
}

/// Describes the logs in `dir`, with one line per journal frame and per segment.
///
/// # Errors
/// If the directory can't be read.
pub fn dump(dir: &Path) -> Result<Vec<String>, Error> {
    block_on_core(dir, async |rt, dir| {
        let mut lines = Vec::new();
        let dumped = corelog_log::dump(rt, dir, &mut |line| lines.push(line)).await;
        dumped.map(|()| lines).map_err(Error::new)
    })
}

/// Copies every intact batch to plain Kafka segments in `out`, and reports what is lost. Only reads
/// `dir`.
///
/// # Errors
/// If `dir` can't be read, or `out` can't be written.
pub fn salvage(dir: &Path, out: &Path) -> Result<Vec<SalvagedLog>, Error> {
    let out = out.to_owned();
    block_on_core(dir, async move |rt, dir| {
        let saved = corelog_log::salvage(rt, dir, &out).await;
        saved.map_err(Error::new)
    })
}

/// Lists a stopped node's partitions. With the ids of the `lost` nodes, also turns it into a
/// single-node cluster.
///
/// Runs [`recovery::recover`] with the node's own credentials.
///
/// # Errors
/// If the recovery fails, or the directory is in use or belongs to another user.
pub fn recover(dir: &Path, consent: RecoveryConsent) -> Result<RecoveryReport, Error> {
    // Without lost nodes nothing is written, so no lock is needed.
    let _lock = consent
        .lost_nodes
        .is_some()
        .then(|| check_same_user(dir).and_then(|()| lock_data_dir(dir)))
        .transpose()?;

    block_on_core(dir, async move |rt, dir| {
        let (_, member) = load_membership(rt, dir).await?;
        let secret = std::env::var("CORELOG_CLUSTER__SECRET");
        let credentials = PeerCredentials {
            secret: secret
                .map_or_else(|_| ClusterSecret::default(), |secret| ClusterSecret::new(&secret)),
            tls: operator_tls(dir, member.tls_stage)?,
        };
        recovery::recover(rt, dir, &consent, &credentials).await
    })
}

/// Locks a replaced directory, and marks it to take its membership back at the next start.
///
/// # Errors
/// If the directory is in use, or [`reclamation::reclaim`] fails.
pub fn reclaim(dir: &Path) -> Result<(NodeId, ClusterId), Error> {
    let _lock = lock_data_dir(dir)?;
    block_on_core(dir, reclamation::reclaim)
}

/// Marks a rival cluster as given up, so that it no longer makes the node refuse writes.
///
/// # Errors
/// If [`corelog_membership::split_brain::dismiss`] fails.
pub fn dismiss(dir: &Path, cluster: String) -> Result<(), Error> {
    block_on_core(dir, async move |rt, dir| {
        corelog_membership::split_brain::dismiss(rt, dir, &cluster).await
    })
}

/// Checks that this process runs as the owner of `member.json`. The node could not read files that
/// another user has created.
fn check_same_user(dir: &Path) -> Result<(), Error> {
    let owner = |path: &Path| fs::metadata(path).map(|metadata| metadata.uid());
    let (Ok(owner_uid), Ok(process_uid)) =
        (owner(&dir.join(member::FILE_NAME)), owner(Path::new("/proc/self")))
    else {
        return Ok(());
    };
    if owner_uid == process_uid {
        return Ok(());
    }

    Err(Error::new(format!(
        "{} belongs to the user with the id {owner_uid}: run this command as that user, such as with `sudo -u '#{owner_uid}'`",
        dir.display()
    )))
}

/// Starts a runtime with one core, runs `work` on it, and blocks until it has finished.
fn block_on_core<T: Send + 'static>(
    dir: &Path,
    work: impl AsyncFnOnce(&Runtime, &Path) -> Result<T, Error> + Clone + Send + Sync + 'static,
) -> Result<T, Error> {
    let dir = dir.to_owned();
    let (sender, receiver) = mpsc::channel();
    let plan = CorePlan { core: CoreId(0), cpu: None };
    let runtime = choose_runtime(None, 1).map_err(Error::new)?;

    let cores =
        corelog_rt::start(runtime.kind(), vec![plan], RuntimeOptions::default(), move |rt| {
            let work = work.clone();
            let dir = dir.clone();
            let sender = sender.clone();
            async move {
                // The send can't fail, because the receiver outlives the core.
                let _ = sender.send(work(&rt, &dir).await);
            }
        });

    cores.context("start a core")?.join();
    let result = receiver.recv();
    result.map_err(|_| "the core stopped before the command had finished")?
}
