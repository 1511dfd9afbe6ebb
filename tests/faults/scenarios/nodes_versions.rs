//! Nodes of the previous release get this version, one after the other, and go back.
//!
//! Fault model: a node is stopped or killed, and goes on from its data with the other binary. Any
//! mix of the two versions serves meanwhile, and every second time another node is killed in it. At
//! last all nodes have the newer version, and somebody finalizes its level.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::nodes::{Work, is_last, recovered, rounds};
use crate::cluster::TestCluster;
use crate::host::run_checked;
use crate::{CheckedTopic, ScenarioRun, pause};

const STOP_PER_MILLE: u64 = 667;
const KILL_PER_MILLE: u64 = 500;
const MIXED_MAX: Duration = Duration::from_secs(1);
const HEARD_WITHIN: Duration = Duration::from_secs(30);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_versions(run: &mut ScenarioRun) -> Result<(), String> {
    // Clusters are founded with the older one: a new cluster has the highest level of its founders.
    let newer = std::mem::replace(&mut run.plan.binary, run.plan.older_binary.clone());
    let mut changes = 0;
    let mut back = 0;
    let mut kills = 0;

    rounds(run, Work::Transactions, async |run, cluster, bench| {
        let first = run.random_index(cluster.nodes.len());
        for n in 0..1 + run.random_index(cluster.nodes.len()) {
            let node = (first + n) % cluster.nodes.len();
            change_version(run, cluster, node, &newer, bench).await?;
            changes += 1;
            back += u32::from(cluster.nodes[node].setup.binary != newer);
            pause(run.random_duration(Duration::ZERO, MIXED_MAX)).await;
        }

        if is_last(run) {
            finalize(run, cluster, &newer, bench).await?;
        }

        if run.random.chance(KILL_PER_MILLE) {
            let node = run.random_index(cluster.nodes.len());
            cluster.nodes[node].kill(bench);
            recovered(run, bench).await?;
            kills += 1;
        }

        cluster.start_all()
    })
    .await?;

    run.note("changes of version", changes);
    run.note("of them back", back);
    run.note("kills", kills);
    Ok(())
}

/// Starts a node again with the binary that it doesn't run, once the others can do without it.
async fn change_version(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    node: usize,
    newer: &Path,
    bench: &CheckedTopic,
) -> Result<(), String> {
    cluster.wait_healthy().await?;

    let is_stopped = run.random.chance(STOP_PER_MILLE);
    let node = &mut cluster.nodes[node];
    if is_stopped {
        node.drain(bench).await?
    } else {
        node.kill(bench)
    }

    let next = if node.setup.binary == newer { &run.plan.older_binary } else { newer };
    bench.record_fault(format!("{} runs {}", node.setup.host, next.display()));
    node.setup.binary = next.to_owned();

    cluster.start_all()?;
    cluster.wait_ready().await
}

/// From here on, no node goes back.
async fn finalize(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    newer: &Path,
    bench: &CheckedTopic,
) -> Result<(), String> {
    for node in 0..cluster.nodes.len() {
        if cluster.nodes[node].setup.binary != newer {
            change_version(run, cluster, node, newer, bench).await?;
        }
    }

    let (before, next) = levels(newer, bench)?;
    bench.record_fault("finalize");

    let mut finalize = Command::new(newer);
    finalize.args(["cluster", "upgrade", "finalize", "-b"]);
    finalize.arg(bench.addresses.join(","));

    let until = Instant::now() + HEARD_WITHIN;
    loop {
        let ended = finalize.output().map_err(|e| format!("finalize: {e}"))?;
        if ended.status.success() && levels(newer, bench)?.0 == next {
            run.note("level", format!("{before} to {next}"));
            return Ok(());
        }

        // Whoever decides has to hear the nodes that have just started.
        if Instant::now() > until {
            let said = String::from_utf8_lossy(&ended.stderr);
            return Err(format!("finalize level {next}: {said}"));
        }
        pause(MIXED_MAX).await;
    }
}

/// The cluster's feature level, and the highest that the newer binary knows.
fn levels(newer: &Path, bench: &CheckedTopic) -> Result<(Value, Value), String> {
    let mut upgrade = Command::new(newer);
    upgrade.args(["cluster", "upgrade", "--format", "json", "-b"]);
    let said = run_checked(upgrade.arg(bench.addresses.join(",")))?.stdout;
    let told: Value = serde_json::from_slice(&said).map_err(|e| format!("cluster upgrade: {e}"))?;
    Ok((told["level"].clone(), told["next"].clone()))
}
