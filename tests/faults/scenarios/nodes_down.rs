//! Row 12: all nodes are killed together, or one is killed while its number of cores changes.
//!
//! Fault model: as at `nodes-kill`. The signals for all nodes come from one call, so that no node
//! has time to hear of another's death. A node that gets another number of cores moves its
//! partitions to them when it starts, and is killed before, during and after that.

use std::time::Duration;

use super::nodes::{Work, recovered, rounds};
use crate::cluster::TestCluster;
use crate::{CheckedTopic, ScenarioRun, pause};

const ALL_PER_MILLE: u64 = 500;
const AGAIN_PER_MILLE: u64 = 333;
const START_MAX: Duration = Duration::from_millis(600);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_down(run: &mut ScenarioRun) -> Result<(), String> {
    let mut together = 0;
    let mut moving = 0;
    rounds(run, Work::Records, async |run, cluster, bench| {
        if run.random.chance(ALL_PER_MILLE) {
            together += kill_all(run, cluster, bench).await?;
        } else {
            moving += change_cores(run, cluster, bench).await?;
        }

        cluster.start_all()?;
        cluster.wait_ready().await?;
        recovered(run, bench).await
    })
    .await?;

    run.note("all-killed", together);
    run.note("killed-between-cores", moving);
    Ok(())
}

/// Gives how many times.
async fn kill_all(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    bench: &CheckedTopic,
) -> Result<u64, String> {
    cluster.kill_all(bench);
    let mut times = 1;
    while run.random.chance(AGAIN_PER_MILLE) {
        cluster.start_all()?;
        pause(run.random_duration(Duration::ZERO, START_MAX)).await;
        cluster.kill_all(bench);
        times += 1;
    }
    Ok(times)
}

/// Gives how many times it was killed.
async fn change_cores(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    bench: &CheckedTopic,
) -> Result<u64, String> {
    let node = run.random_index(cluster.nodes.len());
    let node = &mut cluster.nodes[node];

    for cores in [2, 1] {
        node.kill(bench);
        node.setup.cores = cores;
        node.start()?;
        pause(run.random_duration(Duration::ZERO, START_MAX)).await;
    }
    node.kill(bench);
    Ok(3)
}
