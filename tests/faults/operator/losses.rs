//! The steps that destroy what a node has stored. Each first makes sure that other nodes have the checked records too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::healing::{Commands, heal, until_ready};
use super::replicas::read_each_replica;
use super::site::Site;
use super::steps::{alter_replicas, any_file, disturb};
use crate::host::succeed;
use crate::{Run, remove};

pub(super) async fn back_up(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let notes = site.notes();
    let at = run.index(site.nodes());
    let member = &mut site.members[at];
    // A snapshot of a running machine looks like the directory of a killed process.
    if run.random.chance(500) {
        member.node.kill(&notes)
    } else {
        member.stop(&notes).await?
    }
    notes.fault(format!("back up {}", member.setup().host));
    copy(&member.setup().data, &member.backup())?;
    member.node.start()
}

/// A member starts from an older copy of its directory, which the manual forbids.
pub(super) async fn restore(run: &mut Run, site: &mut Site) -> Result<Commands, String> {
    let commands = replicate(run, site, 2).await?;
    let backed_up = (0..site.nodes()).filter(|at| site.members[*at].backup().exists());
    let backed_up: Vec<usize> = backed_up.collect();
    let notes = site.notes();
    let at = backed_up[run.index(backed_up.len())];
    let member = &mut site.members[at];
    member.node.kill(&notes);
    notes.fault(format!("restore the backup of {}", member.setup().host));
    copy(&member.backup(), &member.setup().data)?;
    remove(&member.backup())?;
    member.may_refuse = true;
    member.node.start()?;
    disturb(run, site).await?;
    Ok(commands)
}

/// A file of a partition, or of the metadata, is gone when its node starts again. Sometimes its whole folder is.
pub(super) async fn lose_file(run: &mut Run, site: &mut Site) -> Result<Commands, String> {
    let commands = replicate(run, site, 2).await?;
    let notes = site.notes();
    let at = run.index(site.nodes());
    let unchecked = site.unchecked_id()?;
    let member = &mut site.members[at];
    member.stop(&notes).await?;
    let topics = entries(&member.setup().data.join("topics"));
    // Nothing could repair an only replica.
    let topics = topics.iter().filter(|topic| !topic.ends_with(&unchecked));
    let partitions = topics.flat_map(|topic| entries(topic));
    let files: Vec<PathBuf> = partitions.flat_map(|folder| entries(&folder)).collect();
    if !files.is_empty() {
        let file = &files[run.index(files.len())];
        let lost = match file.parent().filter(|_| run.random.chance(200)) {
            Some(folder) => remove(folder).map(|()| folder),
            None => match fs::remove_file(file) {
                Ok(()) => Ok(file.as_path()),
                Err(e) => Err(format!("remove {}: {e}", file.display())),
            },
        };
        notes.fault(format!("lose {}", lost?.display()));
        member.may_refuse = true;
    }
    member.node.start()?;
    disturb(run, site).await?;
    Ok(commands)
}

/// One node comes back with an empty directory, perhaps while replicas are being added or taken away.
pub(super) async fn lose_disk(run: &mut Run, site: &mut Site) -> Result<Commands, String> {
    let mut commands = replicate(run, site, 2).await?;
    if run.random.chance(300) {
        let replicas = 2 + run.index(site.nodes() - 1);
        alter_replicas(site, replicas).await?;
        if replicas == 2 {
            commands = Commands::ForAll;
        }
    }
    let at = run.index(site.nodes());
    let setup = site.members[at].setup().clone();
    replace_disk(run, site, at)?;
    // The first node of a cluster that has grown may still have the command line of its first day.
    if setup.join == Some(setup.name()) {
        site.members[at].node.setup.join = setup.join;
        site.start_all()?;
        until_ready(site, at).await?;
    }
    site.start_all()?;
    disturb(run, site).await?;
    Ok(commands)
}

/// Every disk is replaced, each as soon as the node before says `/ready`.
pub(super) async fn replace_disks(run: &mut Run, site: &mut Site) -> Result<Commands, String> {
    let commands = replicate(run, site, 3).await?;
    let first = run.index(site.nodes());
    for n in 0..site.nodes() {
        let at = (first + n) % site.nodes();
        replace_disk(run, site, at)?;
        site.start_all()?;
        until_ready(site, at).await?;
    }
    Ok(commands)
}

/// Two of five disks are lost at once. The metadata keeps its quorum; a partition with three replicas may not.
pub(super) async fn lose_two_disks(run: &mut Run, site: &mut Site) -> Result<Commands, String> {
    replicate(run, site, 3).await?;
    read_each_replica(run, site).await?;
    let first = run.index(site.nodes());
    let second = (first + 1 + run.index(site.nodes() - 1)) % site.nodes();
    replace_disk(run, site, first)?;
    replace_disk(run, site, second)?;
    site.start_all()?;
    Ok(match site.replicas {
        5 => Commands::ForUnchecked,
        _ => Commands::ForAll,
    })
}

/// All machines but one are gone for good, and that one goes on alone by `log recover`.
pub(super) async fn lose_majority(run: &mut Run, site: &mut Site) -> Result<(), String> {
    replicate(run, site, site.nodes()).await?;
    read_each_replica(run, site).await?;
    let notes = site.notes();
    let left = run.index(site.nodes());
    site.members.iter_mut().for_each(|m| m.node.kill(&notes));
    site.members.swap(0, left);
    let lost = site.members.split_off(1);
    let lost: Result<Vec<String>, String> = lost.iter().map(|member| member.id()).collect();
    let lost = lost?.join(",");
    let data = site.members[0].setup().data.clone();
    notes.fault(format!("corelog log recover {data:?} --lost {lost}"));
    let ended = site.corelog(["log", "recover", &data.to_string_lossy(), "--lost", &lost])?;
    if !ended.status.success() {
        let error = String::from_utf8_lossy(&ended.stderr);
        return Err(format!("log recover: {error}"));
    }
    site.replicas = 1;
    // It is of the cluster that was given up.
    remove(&site.members[0].backup())?;
    site.start_all()
}

/// Gives the checked topics so many replicas at least. One lost disk takes the quorum of two replicas, but not of more.
async fn replicate(run: &mut Run, site: &mut Site, least: usize) -> Result<Commands, String> {
    if site.replicas < least {
        let replicas = least + run.index(site.nodes() - least + 1);
        alter_replicas(site, replicas).await?;
        heal(run, site, Commands::ForUnchecked).await?;
    }
    Ok(match site.replicas {
        2 => Commands::ForAll,
        _ => Commands::ForUnchecked,
    })
}

/// The configuration file was on the old disk too.
fn replace_disk(run: &mut Run, site: &mut Site, at: usize) -> Result<(), String> {
    site.empty_directory(at)?;
    let file = any_file(run);
    site.notes().fault(format!("its file says {file:?}"));
    site.members[at].write_file(file)
}

fn copy(from: &Path, to: &Path) -> Result<(), String> {
    remove(to)?;
    let mut cp = Command::new("cp");
    succeed(cp.args(["-a", "--reflink=never"]).arg(from).arg(to)).map(drop)
}

/// In the order of their names, so that a seed chooses the same one again.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
