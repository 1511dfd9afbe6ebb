//! Row 15: nodes lose their data directories and come back, join, and leave, while nodes are
//! killed.
//!
//! Fault model: a node's directory is removed, and it starts with the names of the members; or a
//! node joins with an empty directory, and another one is removed from the cluster. One node at a
//! time, and only while all copies are whole. Meanwhile any node is killed, and started again.

use std::time::{Duration, Instant};

use corelog_base::NodeId;
use corelog_client::DesiredNodeState;

use super::nodes::{Work, rounds};
use crate::cluster::{ClusterNode, TestCluster};
use crate::{CheckedTopic, ScenarioRun, pause, remove_dir_if_exists};

const WIPE_PER_MILLE: u64 = 600;
const KILL_PER_MILLE: u64 = 600;
const MEANWHILE_MAX: Duration = Duration::from_millis(1500);
/// How long a node may take to leave once the others are there.
const LEAVES_WITHIN: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_members(run: &mut ScenarioRun) -> Result<(), String> {
    let mut wiped = 0;
    let mut changed = 0;
    let mut kills = 0;

    rounds(run, Work::Records, async |run, cluster, bench| {
        if run.random.chance(WIPE_PER_MILLE) {
            let node = run.random_index(cluster.nodes.len());
            let members = cluster.join_list();
            let node = &mut cluster.nodes[node];
            node.kill(bench);

            // Those that it was started with may have left since.
            node.setup.join = Some(members);
            bench.record_fault(format!("wipe {}", node.setup.host));
            remove_dir_if_exists(&node.setup.data_dir)?;
            node.start()?;

            kills += kill_meanwhile(run, cluster, bench).await?;
            wiped += 1;
            return Ok(());
        }

        join(run, cluster, bench)?;
        kills += kill_meanwhile(run, cluster, bench).await?;
        cluster.wait_ready().await?;
        cluster.wait_healthy().await?;

        let leaving = run.random_index(cluster.nodes.len() - 1);
        let id = ask_to_leave(&cluster.nodes[leaving], bench).await?;
        kills += kill_meanwhile(run, cluster, bench).await?;
        has_left(id, bench).await?;

        let mut node = cluster.nodes.remove(leaving);
        node.kill(bench);
        changed += 1;
        Ok(())
    })
    .await?;

    run.note("wiped", wiped);
    run.note("joined-and-left", changed);
    run.note("kills", kills);
    Ok(())
}

/// Kills nodes, and starts them again. Gives how many.
async fn kill_meanwhile(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    bench: &CheckedTopic,
) -> Result<u64, String> {
    let mut kills = 0;
    pause(run.random_duration(Duration::ZERO, MEANWHILE_MAX)).await;
    while run.random.chance(KILL_PER_MILLE) {
        let node = run.random_index(cluster.nodes.len());
        cluster.nodes[node].kill(bench);
        pause(run.random_duration(Duration::ZERO, MEANWHILE_MAX / 3)).await;
        cluster.nodes[node].start()?;
        pause(run.random_duration(Duration::ZERO, MEANWHILE_MAX)).await;
        kills += 1;
    }
    Ok(kills)
}

/// Starts one more node with an empty directory, which knows one of the others.
fn join(
    run: &mut ScenarioRun,
    cluster: &mut TestCluster,
    bench: &CheckedTopic,
) -> Result<(), String> {
    let known = run.random_index(cluster.nodes.len());
    let known = cluster.nodes[known].setup.peer_address();

    let is_free = |number: &u8| {
        let host = TestCluster::host(run, *number);
        cluster.nodes.iter().all(|node| node.setup.host != host)
    };
    let number = (1..=u8::MAX).find(is_free).unwrap_or(u8::MAX);

    let mut setup = cluster.nodes[0].setup.clone();
    setup.host = TestCluster::host(run, number);
    setup.data_dir = setup.data_dir.with_file_name(number.to_string());
    setup.log_path = run.plan.dir.join(format!("broker-{number}.log"));
    setup.join = Some(format!("{known},{}", setup.peer_address()));
    remove_dir_if_exists(&setup.data_dir)?;

    bench.record_fault(format!("{} joins {known}", setup.host));
    cluster.nodes.push(ClusterNode::new(setup));
    cluster.start_all()
}

/// Gives the node's id.
async fn ask_to_leave(node: &ClusterNode, bench: &CheckedTopic) -> Result<NodeId, String> {
    let failed = |e| format!("remove {}: {e}", node.setup.host);
    let client = bench.connect(Duration::from_secs(30)).await;
    let client = client.map_err(failed)?;

    let address = node.setup.kafka_address();
    let info = client.describe_cluster().await.map_err(failed)?;
    let mut brokers = info.nodes.iter().map(|node| &node.broker);
    let found = brokers.find(|broker| broker.address() == address);
    let id = found.ok_or("the cluster does not know a member")?.node;

    let asked = client.set_node_state(id, DesiredNodeState::Removed).await;
    asked.map_err(failed)?;
    bench.record_fault(format!("remove {}, node {id}", node.setup.host));
    Ok(id)
}

async fn has_left(id: NodeId, bench: &CheckedTopic) -> Result<(), String> {
    let since = Instant::now();
    loop {
        let client = bench.connect(Duration::from_secs(10)).await;
        let client = client.map_err(|e| format!("connect: {e}"))?;
        let info = client.describe_cluster().await;

        let is_there = |info: &corelog_client::ClusterInfo| {
            info.nodes.iter().any(|node| node.broker.node == id)
        };
        if info.as_ref().is_ok_and(|info| !is_there(info)) {
            return Ok(());
        }

        if since.elapsed() > LEAVES_WITHIN {
            let moves = client.list_moves().await;
            return Err(format!("node {id} does not leave: {info:?}, {moves:?}"));
        }
        pause(LOOK_EVERY).await;
    }
}
