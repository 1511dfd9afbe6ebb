//! What the operator may do next, and the steps that destroy nothing.

use std::time::{Duration, Instant};

use super::healing::{Commands, heal, until_ready};
use super::losses;
use super::site::{File, LOOK_EVERY, NODES_MAX, Site, UNCHECKED};
use crate::{Run, Style, pause};

const MEANWHILE_MAX: Duration = Duration::from_millis(1500);
/// Long enough for a segment to close, and for retention to look at it.
const RETENTION_ACTS_WITHIN: Duration = Duration::from_secs(5);
const LEAVES_WITHIN: Duration = Duration::from_secs(180);
const TOPICS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Step {
    Grow,
    Shrink,
    AlterReplicas,
    Drain,
    Restart,
    RestartAll,
    EditFile,
    AlterRetention,
    LiftRetention,
    BackUp,
    Restore,
    LoseFile,
    LoseDisk,
    ReplaceDisks,
    LoseTwoDisks,
    LoseMajority,
}

impl Step {
    /// One of the steps that this cluster permits.
    pub(crate) fn choose(run: &mut Run, site: &Site) -> Self {
        let nodes = site.nodes();
        let nodes_max = usize::from(NODES_MAX);
        let has_backup = site.members.iter().any(|member| member.backup().exists());
        // How often each is chosen, and whether it is possible.
        let weights = [
            (
                Self::Grow,
                if nodes < 3 { 12 } else { 4 },
                nodes < nodes_max,
            ),
            (Self::Shrink, 3, nodes > 1),
            (Self::AlterReplicas, 3, nodes > 1),
            (Self::Drain, 1, nodes > 1),
            (Self::Restart, 1, true),
            (Self::RestartAll, 1, true),
            (Self::EditFile, 2, true),
            (Self::AlterRetention, 1, true),
            (Self::LiftRetention, 1, site.topics.len() < TOPICS_MAX),
            (Self::BackUp, if has_backup { 1 } else { 4 }, true),
            (Self::Restore, 4, nodes > 2 && has_backup),
            (Self::LoseFile, 3, nodes > 2),
            (Self::LoseDisk, 4, nodes > 2),
            (Self::ReplaceDisks, 2, nodes > 2),
            (Self::LoseTwoDisks, 5, nodes == nodes_max),
            (Self::LoseMajority, 1, nodes > 1),
        ];
        let possible = weights.into_iter().filter(|(.., is_possible)| *is_possible);
        let lots = possible.flat_map(|(step, weight, _)| std::iter::repeat_n(step, weight));
        let lots: Vec<Self> = lots.collect();
        lots[run.index(lots.len())]
    }

    /// Steps that destroy a quorum have no load: its last records could be on the lost disks alone.
    pub(crate) fn has_load(self) -> bool {
        !matches!(self, Self::LoseTwoDisks | Self::LoseMajority)
    }

    /// Gets a whole cluster. When it returns, every member has been started.
    ///
    /// # Errors
    /// What the cluster has refused, or failed to do.
    pub(crate) async fn take(self, run: &mut Run, site: &mut Site) -> Result<Commands, String> {
        match self {
            Self::Grow => grow(run, site).await?,
            Self::Shrink => shrink(run, site).await?,
            Self::AlterReplicas => {
                let replicas = 1 + run.index(site.nodes());
                alter_replicas(site, replicas).await?;
                disturb(run, site).await?;
            }
            Self::Drain => drain(run, site).await?,
            Self::Restart => interrupt(run, site).await?,
            Self::RestartAll => restart_all(run, site).await?,
            Self::EditFile => edit_file(run, site).await?,
            Self::AlterRetention => alter_retention(run, site).await?,
            Self::LiftRetention => lift_retention(run, site).await?,
            Self::BackUp => losses::back_up(run, site).await?,
            Self::Restore => return losses::restore(run, site).await,
            Self::LoseFile => return losses::lose_file(run, site).await,
            Self::LoseDisk => return losses::lose_disk(run, site).await,
            Self::ReplaceDisks => return losses::replace_disks(run, site).await,
            Self::LoseTwoDisks => return losses::lose_two_disks(run, site).await,
            Self::LoseMajority => losses::lose_majority(run, site).await?,
        }
        Ok(Commands::ForUnchecked)
    }
}

/// Interrupts up to three nodes, one after the other, while the cluster works on the step before.
pub(super) async fn disturb(run: &mut Run, site: &mut Site) -> Result<(), String> {
    for _ in 0..run.index(6).saturating_sub(2) {
        pause(run.between(Duration::ZERO, MEANWHILE_MAX)).await;
        interrupt(run, site).await?;
    }
    Ok(())
}

/// One node is killed, stopped or frozen for a moment.
async fn interrupt(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let notes = site.notes();
    let away = run.between(Duration::ZERO, MEANWHILE_MAX);
    let at = run.index(site.nodes());
    let member = &mut site.members[at];
    // The wait that follows judges a node that has ended by itself.
    if !member.node.is_running() {
        return Ok(());
    }
    match run.index(4) {
        0 => {
            member.node.signal("STOP", &notes);
            pause(2 * away).await;
            member.node.signal("CONT", &notes);
            return Ok(());
        }
        1 => member.stop(&notes).await?,
        _ => member.node.kill(&notes),
    }
    pause(away).await;
    member.node.start()
}

/// The file of a new machine: whoever sets it up may not know what the others have.
pub(super) fn any_file(run: &mut Run) -> File {
    let files = [
        File::KeepsForever,
        File::KeepsForever,
        File::Empty,
        File::KeepsForASecond,
        File::Compacts,
    ];
    files[run.index(files.len())]
}

pub(super) async fn alter_replicas(site: &mut Site, replicas: usize) -> Result<(), String> {
    let names: Vec<&str> = site.topics.iter().map(|t| t.topic.as_str()).collect();
    let alter = format!("topic alter {} --replicas {replicas}", names.join(" "));
    site.command(&alter).await?;
    site.replicas = replicas;
    Ok(())
}

async fn grow(run: &mut Run, site: &mut Site) -> Result<(), String> {
    add_node(run, site)?;
    disturb(run, site).await
}

pub(super) fn add_node(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let at = site.nodes();
    let known = site.members[run.index(at)].setup().name();
    let file = any_file(run);
    site.add_machine(run, file)?;
    let host = site.members[at].setup().host.clone();
    site.notes()
        .fault(format!("{host} joins {known}, {file:?}"));
    // All addresses are of this machine, so a node that didn't name itself would take the other name for its own.
    let setup = &mut site.members[at].node.setup;
    setup.join = Some(format!("{known},{}", setup.name()));
    site.start_all()
}

async fn shrink(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let at = run.index(site.nodes());
    let id = site.members[at].id()?;
    site.command(&format!("cluster drain {id}")).await?;
    if site.replicas == site.nodes() {
        alter_replicas(site, site.nodes() - 1).await?;
    }
    disturb(run, site).await?;
    site.command(&format!("cluster remove {id}")).await?;
    // Its process ends by itself from now on, so nothing else touches it.
    let mut leaving = site.members.remove(at);
    disturb(run, site).await?;
    let since = Instant::now();
    while leaving.node.is_running() {
        if since.elapsed() > LEAVES_WITHIN {
            let moves = site.try_command("cluster moves");
            return Err(format!("node {id} does not leave: {moves:?}"));
        }
        pause(LOOK_EVERY).await;
    }
    Ok(())
}

async fn drain(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let id = site.members[run.index(site.nodes())].id()?;
    site.command(&format!("cluster drain {id}")).await?;
    disturb(run, site).await?;
    pause(run.between(Duration::ZERO, 2 * MEANWHILE_MAX)).await;
    let undrain = format!("cluster undrain {id}");
    site.command(&undrain).await.map(drop)
}

/// All nodes end, and come back one by one. The first ones are without a quorum of the metadata for a while.
async fn restart_all(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let notes = site.notes();
    let nodes = site.nodes();
    let is_killed = run.random.chance(500);
    for member in &mut site.members {
        if is_killed {
            member.node.kill(&notes)
        } else {
            member.stop(&notes).await?
        }
    }
    let first = run.index(nodes);
    for n in 0..nodes {
        site.members[(first + n) % nodes].node.start()?;
        pause(run.between(Duration::ZERO, 2 * MEANWHILE_MAX)).await;
    }
    Ok(())
}

/// A node restarts with another file. If another member's file names a long retention, the first try is a mistake.
async fn edit_file(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let at = run.index(site.nodes());
    let keeps = |file| matches!(file, File::KeepsForever | File::KeepsForAMonth);
    let mut others = site.members.iter().enumerate().filter(|(n, _)| *n != at);
    if others.any(|(_, other)| keeps(other.file)) {
        restart_with(site, at, File::KeepsForASecond).await?;
        pause(RETENTION_ACTS_WITHIN).await;
    }
    let files = [File::KeepsForever, File::KeepsForAMonth, File::Empty];
    restart_with(site, at, files[run.index(files.len())]).await
}

async fn restart_with(site: &mut Site, at: usize, file: File) -> Result<(), String> {
    let notes = site.notes();
    let member = &mut site.members[at];
    member.stop(&notes).await?;
    notes.fault(format!("the file of {} says {file:?}", member.setup().host));
    member.write_file(file)?;
    member.node.start()?;
    until_ready(site, at).await
}

/// Retention really deletes in the unchecked topic. A checked one changes between values that keep everything.
async fn alter_retention(run: &mut Run, site: &mut Site) -> Result<(), String> {
    let short = ["1000", "-1"][run.index(2)];
    let alter = format!("topic alter {UNCHECKED} -s segment.ms=1000 -s retention.ms={short}");
    site.command(&alter).await?;
    let long = [
        "-s retention.ms=-1",
        "-s retention.ms=86400000",
        "-d retention.ms",
    ];
    let topic = &site.topics[run.index(site.topics.len())].topic;
    let alter = format!("topic alter {topic} {}", long[run.index(long.len())]);
    site.command(&alter).await?;
    disturb(run, site).await
}

/// A new topic keeps records for a second. That is lifted before the first record, perhaps while one node is frozen.
/// Then all nodes restart, and so read the old value again.
async fn lift_retention(run: &mut Run, site: &mut Site) -> Result<(), String> {
    site.create_checked(run, "-c retention.ms=1000").await?;
    heal(run, site, Commands::ForUnchecked).await?;
    let notes = site.notes();
    let topic = site.topics[site.topics.len() - 1].clone();
    let frozen = (site.nodes() > 2).then(|| run.index(site.nodes()));
    // Commands don't go to it meanwhile.
    let frozen = frozen.map(|at| site.members.remove(at));
    frozen.iter().for_each(|m| m.node.signal("STOP", &notes));
    let lift = format!("topic alter {} -s retention.ms=-1", topic.topic);
    let lifted = site.command(&lift).await;
    frozen.iter().for_each(|m| m.node.signal("CONT", &notes));
    site.members.extend(frozen);
    lifted?;
    let written = topic.write(Style::Idempotent, 60, run.random.next_u64());
    written.await.map_err(|e| format!("write: {e}"))?;
    restart_all(run, site).await?;
    pause(RETENTION_ACTS_WITHIN).await;
    Ok(())
}
