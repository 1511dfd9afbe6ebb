//! Row 1 with several nodes: SIGKILL of some of them at a random time under load, also while one
//! starts.
//!
//! Fault model: processes end between any two instructions; the kernel and the disks do not. Mostly
//! a majority is left, which goes on; every fourth time it is not.

use std::time::Duration;

use super::nodes::{Work, recovered, rounds};
use crate::cluster::TestCluster;
use crate::{CheckedTopic, ScenarioRun, pause};

const MAJORITY_PER_MILLE: u64 = 250;
/// A third of the kills is followed by one while the node starts.
const AGAIN_PER_MILLE: u64 = 333;
const AWAY_MAX: Duration = Duration::from_secs(1);
const START_MAX: Duration = Duration::from_millis(400);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_kill(run: &mut ScenarioRun) -> Result<(), String> {
    let mut kills = 0;
    let mut starting = 0;
    rounds(run, Work::Records, async |run, cluster, bench| {
        kills += kill_some(run, cluster, bench).await?;

        while run.random.chance(AGAIN_PER_MILLE) {
            let node = run.random_index(cluster.nodes.len());
            cluster.nodes[node].start()?;
            pause(run.random_duration(Duration::ZERO, START_MAX)).await;
            cluster.nodes[node].kill(bench);
            starting += 1;
        }

        cluster.start_all()
    })
    .await?;

    run.note("kills", kills + starting);
    run.note("in-recovery", starting);
    Ok(())
}

/// Gives how many.
pub(super) async fn kill_some(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    bench: &CheckedTopic,
) -> Result<usize, String> {
    let is_majority = run.random.chance(MAJORITY_PER_MILLE);
    let count = if is_majority {
        cluster.tolerated_failures() + 1 + run.random_index(cluster.tolerated_failures() + 1)
    } else {
        1 + run.random_index(cluster.tolerated_failures())
    };

    let first = run.random_index(cluster.nodes.len());
    for n in 0..count {
        let node = (first + n) % cluster.nodes.len();
        cluster.nodes[node].kill(bench);
    }

    if !is_majority {
        recovered(run, bench).await?;
    }
    pause(run.random_duration(Duration::ZERO, AWAY_MAX)).await;
    Ok(count)
}
