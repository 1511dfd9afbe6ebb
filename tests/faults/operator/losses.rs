//! The steps that destroy a node's data. Each first ensures that other nodes have the checked
//! records too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::healing::{Commands, heal, until_ready};
use super::replicas::read_each_replica;
use super::site::Site;
use super::steps::{alter_replicas, any_file, disturb};
use crate::host::succeed;
use crate::{Run, remove};

/// Stops or kills a random node, copies its data directory, and starts it again.
pub(super) async fn back_up(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let history = cluster.notes();
    let index = run.index(cluster.nodes());
    let member = &mut cluster.members[index];
    // A snapshot of a running machine looks like the directory of a killed process.
    if run.random.chance(500) {
        member.node.kill(&history)
    } else {
        member.stop(&history).await?
    }
    history.fault(format!("back up {}", member.setup().host));
    copy(&member.setup().data, &member.backup())?;
    member.node.start()
}

/// Restarts a member from an older backup of its data directory, which the manual forbids.
pub(super) async fn restore(run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
    let recovery = replicate(run, cluster, 2).await?;
    let backed_up = (0..cluster.nodes()).filter(|index| cluster.members[*index].backup().exists());
    let backed_up: Vec<usize> = backed_up.collect();
    let history = cluster.notes();
    let index = backed_up[run.index(backed_up.len())];
    let member = &mut cluster.members[index];
    member.node.kill(&history);
    history.fault(format!("restore the backup of {}", member.setup().host));
    copy(&member.backup(), &member.setup().data)?;
    remove(&member.backup())?;
    member.may_refuse = true;
    member.node.start()?;
    disturb(run, cluster).await?;
    Ok(recovery)
}

/// Stops a node, deletes one file of a partition or of the metadata, and starts the node again. One
/// time in five, it deletes the file's whole directory.
pub(super) async fn lose_file(run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
    let recovery = replicate(run, cluster, 2).await?;
    let history = cluster.notes();
    let index = run.index(cluster.nodes());
    let unchecked = cluster.unchecked_id()?;
    let member = &mut cluster.members[index];
    member.stop(&history).await?;
    let topics = entries(&member.setup().data.join("topics"));
    // Spare the unchecked topic: nothing could repair its only replica.
    let topics = topics.iter().filter(|topic| !topic.ends_with(&unchecked));
    let partitions = topics.flat_map(|topic| entries(topic));
    let files: Vec<PathBuf> = partitions.flat_map(|dir| entries(&dir)).collect();
    if !files.is_empty() {
        let file = &files[run.index(files.len())];
        let lost = match file.parent().filter(|_| run.random.chance(200)) {
            Some(dir) => remove(dir).map(|()| dir),
            None => match fs::remove_file(file) {
                Ok(()) => Ok(file.as_path()),
                Err(e) => Err(format!("remove {}: {e}", file.display())),
            },
        };
        history.fault(format!("lose {}", lost?.display()));
        member.may_refuse = true;
    }
    member.node.start()?;
    disturb(run, cluster).await?;
    Ok(recovery)
}

/// Restarts one node with an empty data directory, sometimes while the replication factor changes.
pub(super) async fn lose_disk(run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
    let mut recovery = replicate(run, cluster, 2).await?;
    if run.random.chance(300) {
        let replicas = 2 + run.index(cluster.nodes() - 1);
        alter_replicas(cluster, replicas).await?;
        if replicas == 2 {
            recovery = Commands::ForAll;
        }
    }
    let index = run.index(cluster.nodes());
    let setup = cluster.members[index].setup().clone();
    replace_disk(run, cluster, index)?;
    // The first node of a cluster that has grown may still name only itself in `--join`.
    if setup.join == Some(setup.name()) {
        cluster.members[index].node.setup.join = setup.join;
        cluster.start_all()?;
        until_ready(cluster, index).await?;
    }
    cluster.start_all()?;
    disturb(run, cluster).await?;
    Ok(recovery)
}

/// Replaces the disk of every node, each as soon as the previous node is `/ready`.
pub(super) async fn replace_disks(run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
    let recovery = replicate(run, cluster, 3).await?;
    let first = run.index(cluster.nodes());
    for n in 0..cluster.nodes() {
        let index = (first + n) % cluster.nodes();
        replace_disk(run, cluster, index)?;
        cluster.start_all()?;
        until_ready(cluster, index).await?;
    }
    Ok(recovery)
}

/// Replaces two of five disks at once. The metadata keeps its quorum, but a partition with three
/// replicas may lose it.
pub(super) async fn lose_two_disks(run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
    replicate(run, cluster, 3).await?;
    read_each_replica(run, cluster).await?;
    let first = run.index(cluster.nodes());
    let second = (first + 1 + run.index(cluster.nodes() - 1)) % cluster.nodes();
    replace_disk(run, cluster, first)?;
    replace_disk(run, cluster, second)?;
    cluster.start_all()?;
    Ok(match cluster.replicas {
        5 => Commands::ForUnchecked,
        _ => Commands::ForAll,
    })
}

/// Removes all machines but one for good, and makes the survivor continue alone with `log recover`.
pub(super) async fn lose_majority(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    replicate(run, cluster, cluster.nodes()).await?;
    read_each_replica(run, cluster).await?;
    let history = cluster.notes();
    let survivor = run.index(cluster.nodes());
    cluster.members.iter_mut().for_each(|m| m.node.kill(&history));
    cluster.members.swap(0, survivor);
    let lost = cluster.members.split_off(1);
    let lost: Result<Vec<String>, String> = lost.iter().map(|member| member.id()).collect();
    let lost = lost?.join(",");
    let data = cluster.members[0].setup().data.clone();
    history.fault(format!("corelog log recover {data:?} --lost {lost}"));
    let output = cluster.corelog(["log", "recover", &data.to_string_lossy(), "--lost", &lost])?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("log recover: {error}"));
    }
    cluster.replicas = 1;
    // The backup belongs to the cluster that was given up.
    remove(&cluster.members[0].backup())?;
    cluster.start_all()
}

/// Raises the checked topics to at least `replicas_min` replicas. Returns which recovery one lost
/// disk would permit: it destroys the quorum of two replicas, but not of more.
async fn replicate/*>ensure_replicas*/(run: &mut Run, cluster: &mut Site, replicas_min: usize) -> Result<Commands, String> {
    if cluster.replicas < replicas_min {
        let replicas = replicas_min + run.index(cluster.nodes() - replicas_min + 1);
        alter_replicas(cluster, replicas).await?;
        heal(run, cluster, Commands::ForUnchecked).await?;
    }
    Ok(match cluster.replicas {
        2 => Commands::ForAll,
        _ => Commands::ForUnchecked,
    })
}

/// Kills a node, and empties its data directory. The node also gets a random configuration file,
/// because the old one was on the same disk.
fn replace_disk(run: &mut Run, cluster: &mut Site, index: usize) -> Result<(), String> {
    cluster.empty_directory(index)?;
    let file = any_file(run);
    cluster.notes().fault(format!("its file says {file:?}"));
    cluster.members[index].write_file(file)
}

/// Replaces the directory `to` with a copy of `from`.
fn copy/*>copy_dir*/(from: &Path, to: &Path) -> Result<(), String> {
    remove(to)?;
    let mut cp = Command::new("cp");
    succeed(cp.args(["-a", "--reflink=never"]).arg(from).arg(to)).map(drop)
}

/// Lists a directory in name order, so that a seed always chooses the same entry.
fn entries/*>sorted_entries*/(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
