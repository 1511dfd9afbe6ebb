//! `corelog cluster`: dispatches its subcommands, and implements `cluster info`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::{Client, ClusterHealth, ClusterInfo, ClusterNode, NodeHealth};
use serde_json::json;
use tokio::time::timeout;

use super::common::{Common, Failure, LEADERS_WAIT, print, print_json, run, say, table};
use super::drain::{Drain, Remove, Undrain};
use super::health::Health;
use super::log_level::LogLevel;
use super::may_stop::MayStop;
use super::moves::Moves;
use super::recover::Recover;
use super::upgrade::Upgrade;

/// Inspect a cluster, and change its members.
#[derive(Args)]
pub(crate) struct Cluster/*>ClusterArgs*/ {
    #[command(subcommand)]
    command: Command,
}

/// The subcommands of `corelog cluster`.
#[derive(Subcommand)]
enum Command/*>ClusterCommand*/ {
    /// Show the cluster's id and its brokers; a star marks the active controller. A broker is alive, draining,
    /// drained, fenced, or lost if it can't be reached.
    #[command(visible_alias = "status", alias = "describe")]
    Info(Info),
    Health(Health),
    MayStop(MayStop),
    #[command(visible_alias = "reassignments")]
    Moves(Moves),
    Drain(Drain),
    #[command(visible_alias = "recommission")]
    Undrain(Undrain),
    #[command(visible_alias = "decommission")]
    Remove(Remove),
    Recover(Recover),
    Upgrade(Upgrade),
    LogLevel(LogLevel),
}

/// The arguments of `corelog cluster info`.
#[derive(Args)]
struct Info/*>ClusterInfoArgs*/ {
    #[command(flatten)]
    common: Common,
}

impl Cluster {
    /// Runs the selected `cluster` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::Info(info) => run(info.run()),
            Command::Health(health) => health.run(),
            Command::MayStop(may_stop) => run(may_stop.run()),
            Command::Moves(moves) => run(moves.run()),
            Command::Drain(drain) => run(drain.run()),
            Command::Undrain(undrain) => run(undrain.run()),
            Command::Remove(remove) => run(remove.run()),
            Command::Recover(recover) => run(recover.run()),
            Command::Upgrade(upgrade) => run(upgrade.run()),
            Command::LogLevel(level) => run(level.run()),
        }
    }
}

impl Info {
    /// Prints the cluster's id and its brokers.
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let (info, health) = client.describe_health().await?;
        let controller = controller(&client, &info).await;
        let health_of = |id| health_of(&health, id);
        let id = info.cluster_id.clone().unwrap_or_default();
        if self.common.is_json() {
            let brokers: Vec<_> = info
                .nodes
                .iter()
                .map(|node| {
                    let broker = &node.broker;
                    json!({
                        "id": broker.node.0,
                        "host": broker.host,
                        "port": broker.port,
                        "rack": broker.rack,
                        "fenced": node.fenced,
                        "reachable": health_of(broker.node).map(|node| node.is_reachable),
                        "cores": health_of(broker.node).and_then(|node| node.cores),
                        "leads": health_of(broker.node).map(|node| node.leads),
                        "copies": health_of(broker.node).map(|node| node.holds),
                        "state": state(node, &health),
                    })
                })
                .collect();
            return print_json(&json!({
                "cluster_id": id,
                "controller": controller.map(|node| node.0),
                "brokers": brokers,
            }));
        }
        let rows = info.nodes.iter().map(|node| row(node, controller, &health));
        let rows: Vec<Vec<String>> = rows.collect();
        let brokers = table(
            &[
                "ID", "HOST", "PORT", "RACK", "STATE", "CORES", "LEADS", "COPIES",
            ],
            &rows,
        );
        print(&format!("CLUSTER\n{id}\n\nBROKERS\n{brokers}"))
    }
}

/// Returns the leader of the controller quorum. Prints a warning if the request for it fails.
///
/// The controller in `info` is only a fallback: each broker names itself there, because it forwards
/// changes to the leader.
async fn controller/*>find_active_controller*/(client: &Client, info: &ClusterInfo) -> Option<NodeId> {
    match timeout(LEADERS_WAIT, client.controller_quorum()).await {
        Ok(Ok(Some(quorum))) => quorum.leader,
        // With ZooKeeper there is no quorum, and brokers name the real controller.
        Ok(Ok(None)) => info.controller,
        Ok(Err(_)) | Err(_) => {
            say("corelog: warning: no active controller is known: see 'corelog cluster health'");
            None
        }
    }
}

fn health_of/*>find_node_health*/(health: &ClusterHealth, id: NodeId) -> Option<&NodeHealth> {
    health.nodes.iter().find(|node| node.node == id)
}

/// Returns a broker's state: `alive`, `draining`, `drained`, `fenced` or `lost`.
fn state/*>node_state*/(node: &ClusterNode, health: &ClusterHealth) -> &'static str {
    let id = node.broker.node;
    // An empty list means that the brokers don't report which nodes are active.
    let is_drained = !health.active.is_empty() && !health.active.contains(&id);
    match health_of(health, id) {
        Some(status) if !status.is_reachable => "lost",
        _ if node.fenced => "fenced",
        Some(status) if is_drained && status.holds == 0 => "drained",
        Some(_) if is_drained => "draining",
        _ => "alive",
    }
}

/// Returns the cells of one broker in the table of `cluster info`.
fn row/*>broker_row*/(node: &ClusterNode, controller: Option<NodeId>, health: &ClusterHealth) -> Vec<String> {
    let broker = &node.broker;
    let star = if controller == Some(broker.node) {
        "*"
    } else {
        ""
    };
    let state = state(node, health);
    let health = health_of(health, broker.node);
    let count = |count: Option<u32>| count.map_or_else(String::new, |count| count.to_string());
    vec![
        format!("{}{star}", broker.node.0),
        broker.host.clone(),
        broker.port.to_string(),
        broker.rack.clone().unwrap_or_default(),
        state.to_owned(),
        count(health.and_then(|health| health.cores)),
        count(health.map(|health| health.leads)),
        count(health.map(|health| health.holds)),
    ]
}
