//! The steps that destroy a node's data. Each first ensures that other nodes have the checked
//! records too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::healing::{ManualRecovery, heal, until_ready};
use super::operated_cluster::OperatedCluster;
use super::replicas::read_each_replica;
use super::steps::{alter_replicas, interrupt_nodes, random_config};
use crate::host::run_checked;
use crate::{ScenarioRun, remove_dir_if_exists};

/// Stops or kills a random node, copies its data directory, and starts it again.
pub(super) async fn back_up(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<(), String> {
    let history = cluster.operator_history();
    let index = run.random_index(cluster.node_count());
    let member = &mut cluster.members[index];

    // A snapshot of a running machine looks like the directory of a killed process.
    if run.random.chance(500) {
        member.node.kill(&history)
    } else {
        member.stop(&history).await?
    }

    history.record_fault(format!("back up {}", member.setup().host));
    copy_dir(&member.setup().data_dir, &member.backup_dir())?;
    member.node.start()
}

/// Restarts a member from an older backup of its data directory, which the manual forbids.
pub(super) async fn restore(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<ManualRecovery, String> {
    let recovery = ensure_replicas(run, cluster, 2).await?;

    let backed_up =
        (0..cluster.node_count()).filter(|index| cluster.members[*index].backup_dir().exists());
    let backed_up: Vec<usize> = backed_up.collect();
    let history = cluster.operator_history();
    let index = backed_up[run.random_index(backed_up.len())];
    let member = &mut cluster.members[index];

    member.node.kill(&history);
    history.record_fault(format!("restore the backup of {}", member.setup().host));
    copy_dir(&member.backup_dir(), &member.setup().data_dir)?;
    remove_dir_if_exists(&member.backup_dir())?;

    member.may_refuse_start = true;
    member.node.start()?;
    interrupt_nodes(run, cluster).await?;
    Ok(recovery)
}

/// Stops a node, deletes one file of a partition or of the metadata, and starts the node again. One
/// time in five, it deletes the file's whole directory.
pub(super) async fn lose_file(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<ManualRecovery, String> {
    let recovery = ensure_replicas(run, cluster, 2).await?;

    let history = cluster.operator_history();
    let index = run.random_index(cluster.node_count());
    let unchecked = cluster.unchecked_topic_id()?;
    let member = &mut cluster.members[index];
    member.stop(&history).await?;

    let topics = sorted_entries(&member.setup().data_dir.join("topics"));
    // Spare the unchecked topic: nothing could repair its only replica.
    let topics = topics.iter().filter(|topic| !topic.ends_with(&unchecked));
    let partitions = topics.flat_map(|topic| sorted_entries(topic));
    let files: Vec<PathBuf> = partitions.flat_map(|dir| sorted_entries(&dir)).collect();

    if !files.is_empty() {
        let file = &files[run.random_index(files.len())];
        let lost = match file.parent().filter(|_| run.random.chance(200)) {
            Some(dir) => remove_dir_if_exists(dir).map(|()| dir),
            None => match fs::remove_file(file) {
                Ok(()) => Ok(file.as_path()),
                Err(e) => Err(format!("remove {}: {e}", file.display())),
            },
        };
        history.record_fault(format!("lose {}", lost?.display()));
        member.may_refuse_start = true;
    }

    member.node.start()?;
    interrupt_nodes(run, cluster).await?;
    Ok(recovery)
}

/// Restarts one node with an empty data directory, sometimes while the replication factor changes.
pub(super) async fn lose_disk(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<ManualRecovery, String> {
    let mut recovery = ensure_replicas(run, cluster, 2).await?;
    if run.random.chance(300) {
        let replicas = 2 + run.random_index(cluster.node_count() - 1);
        alter_replicas(cluster, replicas).await?;
        if replicas == 2 {
            recovery = ManualRecovery::ForAll;
        }
    }

    let index = run.random_index(cluster.node_count());
    let setup = cluster.members[index].setup().clone();
    replace_disk(run, cluster, index)?;

    // The first node of a cluster that has grown may still name only itself in `--join`.
    if setup.join == Some(setup.peer_address()) {
        cluster.members[index].node.setup.join = setup.join;
        cluster.start_all()?;
        until_ready(cluster, index).await?;
    }

    cluster.start_all()?;
    interrupt_nodes(run, cluster).await?;
    Ok(recovery)
}

/// Replaces the disk of every node, each as soon as the previous node is `/ready`.
pub(super) async fn replace_disks(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<ManualRecovery, String> {
    let recovery = ensure_replicas(run, cluster, 3).await?;

    let first = run.random_index(cluster.node_count());
    for n in 0..cluster.node_count() {
        let index = (first + n) % cluster.node_count();
        replace_disk(run, cluster, index)?;
        cluster.start_all()?;
        until_ready(cluster, index).await?;
    }
    Ok(recovery)
}

/// Replaces two of five disks at once. The metadata keeps its quorum, but a partition with three
/// replicas may lose it.
pub(super) async fn lose_two_disks(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<ManualRecovery, String> {
    ensure_replicas(run, cluster, 3).await?;
    read_each_replica(run, cluster).await?;

    let first = run.random_index(cluster.node_count());
    let second = (first + 1 + run.random_index(cluster.node_count() - 1)) % cluster.node_count();
    replace_disk(run, cluster, first)?;
    replace_disk(run, cluster, second)?;

    cluster.start_all()?;
    Ok(match cluster.replication_factor {
        5 => ManualRecovery::ForUnchecked,
        _ => ManualRecovery::ForAll,
    })
}

/// Removes all machines but one for good, and makes the survivor continue alone with `log recover`.
pub(super) async fn lose_majority(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
) -> Result<(), String> {
    ensure_replicas(run, cluster, cluster.node_count()).await?;
    read_each_replica(run, cluster).await?;

    let history = cluster.operator_history();
    let survivor = run.random_index(cluster.node_count());
    cluster.members.iter_mut().for_each(|m| m.node.kill(&history));
    cluster.members.swap(0, survivor);

    let lost = cluster.members.split_off(1);
    let lost: Result<Vec<String>, String> =
        lost.iter().map(|member| member.read_node_id()).collect();
    let lost = lost?.join(",");

    let data = cluster.members[0].setup().data_dir.clone();
    let data = data.to_string_lossy();
    // All nodes run on this machine, and the directories of the others count as lost.
    let command = ["log", "recover", &data, "--lost", &lost, "--only-this-directory"];
    history.record_fault(format!("corelog {}", command.join(" ")));
    let output = cluster.run_corelog(command)?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("log recover: {error}"));
    }

    cluster.replication_factor = 1;
    // The backup belongs to the cluster that was given up.
    remove_dir_if_exists(&cluster.members[0].backup_dir())?;
    cluster.start_all()
}

/// Raises the checked topics to at least `replicas_min` replicas. Returns which recovery one lost
/// disk would permit: it destroys the quorum of two replicas, but not of more.
async fn ensure_replicas(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
    replicas_min: usize,
) -> Result<ManualRecovery, String> {
    if cluster.replication_factor < replicas_min {
        let replicas = replicas_min + run.random_index(cluster.node_count() - replicas_min + 1);
        alter_replicas(cluster, replicas).await?;
        heal(run, cluster, ManualRecovery::ForUnchecked).await?;
    }

    Ok(match cluster.replication_factor {
        2 => ManualRecovery::ForAll,
        _ => ManualRecovery::ForUnchecked,
    })
}

/// Kills a node, and empties its data directory. The node also gets a random configuration file,
/// because the old one was on the same disk.
fn replace_disk(
    run: &mut ScenarioRun,
    cluster: &mut OperatedCluster,
    index: usize,
) -> Result<(), String> {
    cluster.wipe_node(index)?;
    let file = random_config(run);
    cluster.operator_history().record_fault(format!("its file says {file:?}"));
    cluster.members[index].write_config(file)
}

/// Replaces the directory `to` with a copy of `from`.
fn copy_dir(from: &Path, to: &Path) -> Result<(), String> {
    remove_dir_if_exists(to)?;
    let mut cp = Command::new("cp");
    run_checked(cp.args(["-a", "--reflink=never"]).arg(from).arg(to)).map(drop)
}

/// Lists a directory in name order, so that a seed always chooses the same entry.
fn sorted_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
