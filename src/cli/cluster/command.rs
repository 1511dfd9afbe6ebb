//! `corelog cluster`: dispatches its subcommands, and implements `cluster info`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::AclOperation::{Alter, AlterConfigs, Describe};
use corelog_client::{Client, ClusterHealth, ClusterInfo, ClusterNode, NodeHealth};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::config::ClusterConfigArgs;
use super::confirm::ConfirmArgs;
use super::cordon::{CordonArgs, fetch_cordons};
use super::drain::{DrainArgs, RemoveNodeArgs, UndrainArgs};
use super::elect::ElectArgs;
use super::health::HealthArgs;
use super::log_level::LogLevelArgs;
use super::maintenance::MaintenanceCommand;
use super::may_stop::MayStopArgs;
use super::moves::{CancelMovesArgs, MovesArgs};
use super::node_flags::NodeFlags;
use super::reassign::MovePartitionsArgs;
use super::recover::RecoverArgs;
use super::throttle::{ThrottleArgs, fetch_throttled_nodes};
use super::upgrade::UpgradeArgs;
use crate::connection::flags::CommonArgs;
use crate::connection::metadata::LEADERS_WAIT;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::CommandError;
use crate::output::print::{print, print_json, print_stderr};
use crate::output::terminal::format_table;
use crate::values::nodes::format_node_ids;

/// Inspect a cluster, change its members and settings, and move partitions.
#[derive(Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

/// The subcommands of `corelog cluster`.
#[derive(Subcommand)]
enum ClusterCommand {
    /// Show the cluster's id and its brokers; a star marks the active controller. A broker is
    /// alive, draining, drained, fenced, or lost if it can't be reached.
    #[command(visible_alias = "status", alias = "describe")]
    Info(ClusterInfoArgs),
    Health(HealthArgs),
    MayStop(MayStopArgs),
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
    #[command(visible_alias = "reassignments")]
    Moves(MovesArgs),
    /// Move partitions, throttle and cancel moves, and elect leaders.
    #[command(subcommand, alias = "partition")]
    Partitions(PartitionsCommand),
    Config(ClusterConfigArgs),
    /// Give a node no new replicas. It keeps those that it has, and still leads partitions.
    ///
    /// This sets the node's cordoned.log.dirs, which 'corelog cluster config list' shows.
    Cordon(CordonArgs),
    /// Let a cordoned node get new replicas again.
    Uncordon(CordonArgs),
    Drain(DrainArgs),
    #[command(visible_alias = "recommission")]
    Undrain(UndrainArgs),
    #[command(visible_alias = "decommission")]
    Remove(RemoveNodeArgs),
    Recover(RecoverArgs),
    Confirm(ConfirmArgs),
    Upgrade(UpgradeArgs),
    LogLevel(LogLevelArgs),
}

/// The subcommands of `corelog cluster partitions`.
#[derive(Subcommand)]
enum PartitionsCommand {
    Move(MovePartitionsArgs),
    /// Show the partitions that are being reassigned, as 'corelog cluster moves' does.
    MoveStatus(MovesArgs),
    #[command(aliases = ["alter-cancel", "movement-cancel"])]
    MoveCancel(CancelMovesArgs),
    Throttle(ThrottleArgs),
    Elect(ElectArgs),
}

/// The arguments of `corelog cluster info`.
#[derive(Args)]
struct ClusterInfoArgs {
    #[command(flatten)]
    common: CommonArgs,
}

impl ClusterArgs {
    /// Runs the selected `cluster` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        let required = self.command.required_acls();
        match self.command {
            ClusterCommand::Info(info) => required.run(info.run()),
            ClusterCommand::Health(health) => required.run(health.run()),
            ClusterCommand::MayStop(may_stop) => required.run(may_stop.run()),
            ClusterCommand::Maintenance(maintenance) => required.run(maintenance.run()),
            ClusterCommand::Moves(moves) => required.run(moves.run()),
            ClusterCommand::Partitions(partitions) => required.run(partitions.run()),
            ClusterCommand::Config(config) => required.run(config.run()),
            ClusterCommand::Cordon(node) => required.run(node.cordon()),
            ClusterCommand::Uncordon(node) => required.run(node.uncordon()),
            ClusterCommand::Drain(drain) => required.run(drain.run()),
            ClusterCommand::Undrain(undrain) => required.run(undrain.run()),
            ClusterCommand::Remove(remove) => required.run(remove.run()),
            ClusterCommand::Recover(recover) => required.run(recover.run()),
            ClusterCommand::Confirm(confirm) => required.run(confirm.run()),
            ClusterCommand::Upgrade(upgrade) => required.run(upgrade.run()),
            ClusterCommand::LogLevel(level) => required.run(level.run()),
        }
    }
}

impl ClusterCommand {
    fn required_acls(&self) -> RequiredAcls {
        match self {
            Self::Info(_) | Self::Health(_) | Self::MayStop(_) => {
                RequiredAcls::on_cluster(&[Describe])
            }
            Self::Cordon(_) | Self::Uncordon(_) => {
                RequiredAcls::on_cluster(&[Describe, AlterConfigs])
            }
            Self::Drain(_)
            | Self::Undrain(_)
            | Self::Remove(_)
            | Self::Recover(_)
            | Self::Confirm(_) => RequiredAcls::on_cluster(&[Alter]),
            Self::Maintenance(command) => command.required_acls(),
            Self::Moves(args) => args.required_acls(),
            Self::Partitions(command) => command.required_acls(),
            Self::Config(args) => args.required_acls(),
            Self::Upgrade(args) => args.required_acls(),
            Self::LogLevel(args) => args.required_acls(),
        }
    }
}

impl PartitionsCommand {
    fn required_acls(&self) -> RequiredAcls {
        match self {
            Self::Move(args) => args.required_acls(),
            Self::MoveStatus(args) => args.required_acls(),
            Self::MoveCancel(args) => args.required_acls(),
            Self::Throttle(args) => args.required_acls(),
            Self::Elect(args) => args.required_acls(),
        }
    }

    async fn run(self) -> Result<(), CommandError> {
        match self {
            Self::Move(args) => args.run().await,
            Self::MoveStatus(args) => args.run().await,
            Self::MoveCancel(args) => args.run().await,
            Self::Throttle(args) => args.run().await,
            Self::Elect(args) => args.run().await,
        }
    }
}

impl ClusterInfoArgs {
    /// Prints the cluster's id and its brokers.
    async fn run(self) -> Result<(), CommandError> {
        let client = self.common.connect().await?;
        let (info, health) = client.describe_health().await?;
        let controller = find_active_controller(&client, &info).await;
        let cordons = fetch_cordons(&client, &health).await;
        let throttles = fetch_throttled_nodes(&client, &health).await;
        let id = info.cluster_id.clone().unwrap_or_default();

        if self.common.is_json() {
            return print_json(&info_to_json(&info, controller, &health, &cordons, &throttles));
        }

        let rows: Vec<Vec<String>> =
            info.nodes.iter().map(|node| broker_row(node, controller, &health)).collect();
        let brokers = format_table(
            &["ID", "HOST", "PORT", "RACK", "STATE", "CORES", "LEADS", "COPIES"],
            &rows,
        );
        let mut text = format!("CLUSTER\n{id}\n\nBROKERS\n{brokers}");

        for (heading, flags) in [("CORDONED", cordons), ("THROTTLED", throttles)] {
            let flagged = flags.into_iter().filter(|(_, is_set)| *is_set);
            let nodes = Vec::from_iter(flagged.map(|(node, _)| node));
            if !nodes.is_empty() {
                text += &format!("\n{heading}\n{}\n", format_node_ids(&nodes));
            }
        }
        print(&text)
    }
}

/// Fetches the cluster's id and its brokers, as `cluster info --format json` prints them.
pub(crate) async fn fetch_info_json(client: &Client) -> Result<Value, CommandError> {
    let (info, health) = client.describe_health().await?;
    let controller = find_active_controller(client, &info).await;
    let cordons = fetch_cordons(client, &health).await;
    let throttles = fetch_throttled_nodes(client, &health).await;
    Ok(info_to_json(&info, controller, &health, &cordons, &throttles))
}

fn info_to_json(
    info: &ClusterInfo,
    controller: Option<NodeId>,
    health: &ClusterHealth,
    cordons: &NodeFlags,
    throttles: &NodeFlags,
) -> Value {
    let health_of = |id| find_node_health(health, id);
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
                "leads": health_of(broker.node).map(|node| node.leader_count),
                "copies": health_of(broker.node).map(|node| node.replica_count),
                "state": node_state(node, health),
                "cordoned": cordons.get(&broker.node),
                "throttled": throttles.get(&broker.node),
            })
        })
        .collect();

    json!({
        "cluster_id": info.cluster_id.as_deref().unwrap_or_default(),
        "controller": controller.map(|node| node.0),
        "brokers": brokers,
    })
}

/// Returns the leader of the controller quorum. Prints a warning if the request for it fails.
///
/// The controller in `info` is only a fallback: each broker names itself there, because it forwards
/// changes to the leader.
async fn find_active_controller(client: &Client, info: &ClusterInfo) -> Option<NodeId> {
    match timeout(LEADERS_WAIT, client.controller_quorum()).await {
        Ok(Ok(Some(quorum))) => quorum.leader,
        // With ZooKeeper there is no quorum, and brokers name the real controller.
        Ok(Ok(None)) => info.controller,
        Ok(Err(_)) | Err(_) => {
            print_stderr(
                "corelog: warning: no active controller is known: see 'corelog cluster health'",
            );
            None
        }
    }
}

fn find_node_health(health: &ClusterHealth, id: NodeId) -> Option<&NodeHealth> {
    health.nodes.iter().find(|node| node.node == id)
}

/// Returns a broker's state: `alive`, `draining`, `drained`, `fenced` or `lost`.
fn node_state(node: &ClusterNode, health: &ClusterHealth) -> &'static str {
    let id = node.broker.node;
    // An empty list means that the brokers don't report which nodes are active.
    let is_drained = !health.active_nodes.is_empty() && !health.active_nodes.contains(&id);
    match find_node_health(health, id) {
        // Only corelog reports cores, and tells a lost node from a fenced one.
        Some(status) if !status.is_reachable && status.cores.is_some() => "lost",
        _ if node.fenced => "fenced",
        Some(status) if is_drained && status.replica_count == 0 => "drained",
        Some(_) if is_drained => "draining",
        _ => "alive",
    }
}

/// Returns the cells of one broker in the table of `cluster info`.
fn broker_row(
    node: &ClusterNode,
    controller: Option<NodeId>,
    health: &ClusterHealth,
) -> Vec<String> {
    let broker = &node.broker;
    let star = if controller == Some(broker.node) { "*" } else { "" };
    let state = node_state(node, health);
    let node_health = find_node_health(health, broker.node);
    let format_count =
        |count: Option<u32>| count.map_or_else(String::new, |count| count.to_string());

    vec![
        format!("{}{star}", broker.node.0),
        broker.host.clone(),
        broker.port.to_string(),
        broker.rack.clone().unwrap_or_default(),
        state.to_owned(),
        format_count(node_health.and_then(|node_health| node_health.cores)),
        format_count(node_health.map(|node_health| node_health.leader_count)),
        format_count(node_health.map(|node_health| node_health.replica_count)),
    ]
}
