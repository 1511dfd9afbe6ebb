//! Chooses the operator's next step, and implements the steps that destroy no data.

use std::time::{Duration, Instant};

use super::healing::{Commands, heal, until_ready};
use super::losses;
use super::site::{File, LOOK_EVERY, NODES_MAX, Site, UNCHECKED};
use crate::{Run, Style, pause};

/// The bound for random pauses within a step. Some pauses are twice as long.
const MEANWHILE_MAX/*>PAUSE_MAX*/: Duration = Duration::from_millis(1500);
/// A wait that is long enough for a segment to roll, and for retention to check it.
const RETENTION_ACTS_WITHIN/*>RETENTION_WAIT*/: Duration = Duration::from_secs(5);
/// How long a removed node may take to exit.
const LEAVES_WITHIN/*>LEAVE_TIMEOUT*/: Duration = Duration::from_secs(180);
const TOPICS_MAX/*>CHECKED_TOPICS_MAX*/: usize = 3;

/// The action of the random operator in one round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Step/*>OperatorStep*/ {
    /// Adds a node.
    Grow,
    /// Drains and removes a node.
    Shrink,
    /// Changes the replication factor of the checked topics.
    AlterReplicas,
    /// Drains a node, and undrains it.
    Drain,
    /// Kills, stops or freezes one node for a moment.
    Restart,
    /// Stops all nodes, and starts them one by one.
    RestartAll,
    /// Restarts a node with another retention in its configuration file.
    EditFile,
    /// Changes the retention of the unchecked topic and of a checked one.
    AlterRetention,
    /// Creates a topic with a short retention, lifts that, and restarts all nodes.
    LiftRetention,
    /// Copies the data directory of a node.
    BackUp,
    /// Restarts a node from its backup.
    Restore,
    /// Deletes a file or the directory of a replica.
    LoseFile,
    /// Restarts a node with an empty data directory.
    LoseDisk,
    /// Empties the data directories of all nodes, one after the other.
    ReplaceDisks,
    /// Empties two of five data directories at once.
    LoseTwoDisks,
    /// Removes all nodes but one, which continues after `log recover`.
    LoseMajority,
}

impl Step {
    /// Chooses a weighted random step among those that the cluster's state permits.
    pub(crate) fn choose(run: &mut Run, cluster: &Site) -> Self {
        let nodes = cluster.nodes();
        let nodes_max = usize::from(NODES_MAX);
        let has_backup = cluster.members.iter().any(|member| member.backup().exists());
        // Each step with its weight, and whether it is possible now.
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
            (Self::LiftRetention, 1, cluster.topics.len() < TOPICS_MAX),
            (Self::BackUp, if has_backup { 1 } else { 4 }, true),
            (Self::Restore, 4, nodes > 2 && has_backup),
            (Self::LoseFile, 3, nodes > 2),
            (Self::LoseDisk, 4, nodes > 2),
            (Self::ReplaceDisks, 2, nodes > 2),
            (Self::LoseTwoDisks, 5, nodes == nodes_max),
            (Self::LoseMajority, 1, nodes > 1),
        ];
        let possible = weights.into_iter().filter(|(.., is_possible)| *is_possible);
        let candidates = possible.flat_map(|(step, weight, _)| std::iter::repeat_n(step, weight));
        let candidates: Vec<Self> = candidates.collect();
        candidates[run.index(candidates.len())]
    }

    /// Returns whether clients run during the step. They do not if it destroys a quorum, because
    /// their last records could be on the lost disks alone.
    pub(crate) fn has_load(self) -> bool {
        !matches!(self, Self::LoseTwoDisks | Self::LoseMajority)
    }

    /// Performs the step on a healthy cluster, and returns which manual recovery may follow. Every
    /// member has been started when it returns.
    ///
    /// # Errors
    /// If the cluster refuses a command, or fails to carry it out.
    pub(crate) async fn take/*>perform*/(self, run: &mut Run, cluster: &mut Site) -> Result<Commands, String> {
        match self {
            Self::Grow => grow(run, cluster).await?,
            Self::Shrink => shrink(run, cluster).await?,
            Self::AlterReplicas => {
                let replicas = 1 + run.index(cluster.nodes());
                alter_replicas(cluster, replicas).await?;
                disturb(run, cluster).await?;
            }
            Self::Drain => drain(run, cluster).await?,
            Self::Restart => interrupt(run, cluster).await?,
            Self::RestartAll => restart_all(run, cluster).await?,
            Self::EditFile => edit_file(run, cluster).await?,
            Self::AlterRetention => alter_retention(run, cluster).await?,
            Self::LiftRetention => lift_retention(run, cluster).await?,
            Self::BackUp => losses::back_up(run, cluster).await?,
            Self::Restore => return losses::restore(run, cluster).await,
            Self::LoseFile => return losses::lose_file(run, cluster).await,
            Self::LoseDisk => return losses::lose_disk(run, cluster).await,
            Self::ReplaceDisks => return losses::replace_disks(run, cluster).await,
            Self::LoseTwoDisks => return losses::lose_two_disks(run, cluster).await,
            Self::LoseMajority => losses::lose_majority(run, cluster).await?,
        }
        Ok(Commands::ForUnchecked)
    }
}

/// Interrupts up to three nodes, one after the other, while the cluster works on the last change.
pub(super) async fn disturb/*>interrupt_nodes*/(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    // Half of the draws interrupt no node.
    for _ in 0..run.index(6).saturating_sub(2) {
        pause(run.between(Duration::ZERO, MEANWHILE_MAX)).await;
        interrupt(run, cluster).await?;
    }
    Ok(())
}

/// Kills, stops or freezes a random node, and brings it back after a moment.
async fn interrupt/*>interrupt_node*/(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let history = cluster.notes();
    let downtime = run.between(Duration::ZERO, MEANWHILE_MAX);
    let index = run.index(cluster.nodes());
    let member = &mut cluster.members[index];
    // Leave a node that has exited by itself to `heal`, which decides whether that is an error.
    if !member.node.is_running() {
        return Ok(());
    }
    match run.index(4) {
        0 => {
            member.node.signal("STOP", &history);
            pause(2 * downtime).await;
            member.node.signal("CONT", &history);
            return Ok(());
        }
        1 => member.stop(&history).await?,
        _ => member.node.kill(&history),
    }
    pause(downtime).await;
    member.node.start()
}

/// Chooses the configuration file of a new machine. It may contradict those of the other nodes.
pub(super) fn any_file/*>random_config*/(run: &mut Run) -> File {
    let files = [
        File::KeepsForever,
        File::KeepsForever,
        File::Empty,
        File::KeepsForASecond,
        File::Compacts,
    ];
    files[run.index(files.len())]
}

/// Sets the replication factor of all checked topics, without waiting for the reassignments.
pub(super) async fn alter_replicas(cluster: &mut Site, replicas: usize) -> Result<(), String> {
    let names: Vec<&str> = cluster.topics.iter().map(|t| t.topic.as_str()).collect();
    let alter = format!("topic alter {} --replicas {replicas}", names.join(" "));
    cluster.command(&alter).await?;
    cluster.replicas = replicas;
    Ok(())
}

/// Adds a node, and interrupts nodes while it joins.
async fn grow(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    add_node(run, cluster)?;
    disturb(run, cluster).await
}

/// Starts a new node with a random configuration file, which joins through a random member.
pub(super) fn add_node(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let index = cluster.nodes();
    let seed_node = cluster.members[run.index(index)].setup().name();
    let file = any_file(run);
    cluster.add_machine(run, file)?;
    let host = cluster.members[index].setup().host.clone();
    cluster.notes()
        .fault(format!("{host} joins {seed_node}, {file:?}"));
    // All addresses are local. A node that did not list itself would take the seed's name for its
    // own.
    let setup = &mut cluster.members[index].node.setup;
    setup.join = Some(format!("{seed_node},{}", setup.name()));
    cluster.start_all()
}

/// Drains and removes a random node, and waits until its process exits.
async fn shrink(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let index = run.index(cluster.nodes());
    let id = cluster.members[index].id()?;
    cluster.command(&format!("cluster drain {id}")).await?;
    if cluster.replicas == cluster.nodes() {
        alter_replicas(cluster, cluster.nodes() - 1).await?;
    }
    disturb(run, cluster).await?;
    cluster.command(&format!("cluster remove {id}")).await?;
    // The removed node will exit by itself, so take it out of the reach of other steps.
    let mut leaving = cluster.members.remove(index);
    disturb(run, cluster).await?;
    let started = Instant::now();
    while leaving.node.is_running() {
        if started.elapsed() > LEAVES_WITHIN {
            let moves = cluster.try_command("cluster moves");
            return Err(format!("node {id} did not leave in time: {moves:?}"));
        }
        pause(LOOK_EVERY).await;
    }
    Ok(())
}

/// Drains a random node, interrupts nodes meanwhile, and undrains it.
async fn drain/*>drain_and_undrain*/(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let id = cluster.members[run.index(cluster.nodes())].id()?;
    cluster.command(&format!("cluster drain {id}")).await?;
    disturb(run, cluster).await?;
    pause(run.between(Duration::ZERO, 2 * MEANWHILE_MAX)).await;
    let undrain = format!("cluster undrain {id}");
    cluster.command(&undrain).await.map(drop)
}

/// Stops or kills all nodes, and starts them one by one. The first ones run without a controller
/// quorum for a while.
async fn restart_all(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let history = cluster.notes();
    let nodes = cluster.nodes();
    let is_killed = run.random.chance(500);
    for member in &mut cluster.members {
        if is_killed {
            member.node.kill(&history)
        } else {
            member.stop(&history).await?
        }
    }
    let first = run.index(nodes);
    for n in 0..nodes {
        cluster.members[(first + n) % nodes].node.start()?;
        pause(run.between(Duration::ZERO, 2 * MEANWHILE_MAX)).await;
    }
    Ok(())
}

/// Restarts a random node with another configuration file. If another member's file sets a long
/// retention, the node first runs with a mistaken retention of one second.
async fn edit_file/*>edit_config*/(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let index = run.index(cluster.nodes());
    let has_long_retention = |file| matches!(file, File::KeepsForever | File::KeepsForAMonth);
    let mut others = cluster.members.iter().enumerate().filter(|(n, _)| *n != index);
    if others.any(|(_, other)| has_long_retention(other.file)) {
        restart_with(cluster, index, File::KeepsForASecond).await?;
        pause(RETENTION_ACTS_WITHIN).await;
    }
    let files = [File::KeepsForever, File::KeepsForAMonth, File::Empty];
    restart_with(cluster, index, files[run.index(files.len())]).await
}

/// Restarts the member at `index` with this configuration file, and waits until it is ready.
async fn restart_with(cluster: &mut Site, index: usize, file: File) -> Result<(), String> {
    let history = cluster.notes();
    let member = &mut cluster.members[index];
    member.stop(&history).await?;
    history.fault(format!("the file of {} says {file:?}", member.setup().host));
    member.write_file(file)?;
    member.node.start()?;
    until_ready(cluster, index).await
}

/// Changes the retention of two topics. The unchecked topic may get a value that really deletes. A
/// checked topic only gets values that keep all its records.
async fn alter_retention(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    let short = ["1000", "-1"][run.index(2)];
    let alter = format!("topic alter {UNCHECKED} -s segment.ms=1000 -s retention.ms={short}");
    cluster.command(&alter).await?;
    let long = [
        "-s retention.ms=-1",
        "-s retention.ms=86400000",
        "-d retention.ms",
    ];
    let topic = &cluster.topics[run.index(cluster.topics.len())].topic;
    let alter = format!("topic alter {topic} {}", long[run.index(long.len())]);
    cluster.command(&alter).await?;
    disturb(run, cluster).await
}

/// Creates a topic with a retention of one second, and lifts that before the first record. With
/// more than two nodes, one is frozen meanwhile. Then all nodes restart, and so read the old value
/// again.
async fn lift_retention(run: &mut Run, cluster: &mut Site) -> Result<(), String> {
    cluster.create_checked(run, "-c retention.ms=1000").await?;
    heal(run, cluster, Commands::ForUnchecked).await?;
    let history = cluster.notes();
    let topic = cluster.topics[cluster.topics.len() - 1].clone();
    let frozen = (cluster.nodes() > 2).then(|| run.index(cluster.nodes()));
    // Take the frozen node out of the list, so that commands are not sent to it.
    let frozen = frozen.map(|index| cluster.members.remove(index));
    frozen.iter().for_each(|m| m.node.signal("STOP", &history));
    let lift = format!("topic alter {} -s retention.ms=-1", topic.topic);
    let lifted = cluster.command(&lift).await;
    frozen.iter().for_each(|m| m.node.signal("CONT", &history));
    cluster.members.extend(frozen);
    lifted?;
    let written = topic.write(Style::Idempotent, 60, run.random.next_u64());
    written.await.map_err(|e| format!("write: {e}"))?;
    restart_all(run, cluster).await?;
    pause(RETENTION_ACTS_WITHIN).await;
    Ok(())
}
