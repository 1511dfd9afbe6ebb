//! Nodes get another version of corelog, one after the other, and go back to the one before.
//!
//! Fault model: a node is stopped or killed, and goes on from its data with the other binary. Any mix of the two
//! versions serves meanwhile, and every second time another node is killed in it. At last all nodes have the newer
//! version, and somebody finalizes its level.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::nodes::{Work, is_last, recovered, rounds};
use crate::cluster::Cluster;
use crate::host::succeed;
use crate::{Bench, Run, pause};

const STOP_PER_MILLE: u64 = 667;
const KILL_PER_MILLE: u64 = 500;
const MIXED_MAX: Duration = Duration::from_secs(1);
const HEARD_WITHIN: Duration = Duration::from_secs(30);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_versions(run: &mut Run) -> Result<(), String> {
    // Clusters are founded with the older one: a new cluster has the highest level of its founders.
    let newer = std::mem::replace(&mut run.plan.binary, run.plan.older.clone());
    let mut changes = 0;
    let mut back = 0;
    let mut kills = 0;
    rounds(run, Work::Transactions, async |run, cluster, bench| {
        let first = run.index(cluster.nodes.len());
        for n in 0..1 + run.index(cluster.nodes.len()) {
            let node = (first + n) % cluster.nodes.len();
            change_version(run, cluster, node, &newer, bench).await?;
            changes += 1;
            back += u32::from(cluster.nodes[node].setup.binary != newer);
            pause(run.between(Duration::ZERO, MIXED_MAX)).await;
        }
        if is_last(run) {
            finalize(run, cluster, &newer, bench).await?;
        }
        if run.random.chance(KILL_PER_MILLE) {
            let node = run.index(cluster.nodes.len());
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
    run: &mut Run,
    cluster: &mut Cluster,
    node: usize,
    newer: &Path,
    bench: &Bench,
) -> Result<(), String> {
    cluster.healthy().await?;
    let is_stopped = run.random.chance(STOP_PER_MILLE);
    let node = &mut cluster.nodes[node];
    if is_stopped {
        node.drain(bench).await?
    } else {
        node.kill(bench)
    }
    let next = if node.setup.binary == newer {
        &run.plan.older
    } else {
        newer
    };
    bench.fault(format!("{} runs {}", node.setup.host, next.display()));
    node.setup.binary = next.to_owned();
    cluster.start_all()?;
    cluster.ready().await
}

/// From here on, no node goes back.
async fn finalize(
    run: &mut Run,
    cluster: &mut Cluster,
    newer: &Path,
    bench: &Bench,
) -> Result<(), String> {
    for node in 0..cluster.nodes.len() {
        if cluster.nodes[node].setup.binary != newer {
            change_version(run, cluster, node, newer, bench).await?;
        }
    }
    let (before, next) = levels(newer, bench)?;
    bench.fault("finalize");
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
fn levels(newer: &Path, bench: &Bench) -> Result<(Value, Value), String> {
    let mut upgrade = Command::new(newer);
    upgrade.args(["cluster", "upgrade", "--format", "json", "-b"]);
    let said = succeed(upgrade.arg(bench.addresses.join(",")))?.stdout;
    let told: Value = serde_json::from_slice(&said).map_err(|e| format!("cluster upgrade: {e}"))?;
    Ok((told["level"].clone(), told["next"].clone()))
}
