//! `corelog cluster upgrade`: shows the nodes' versions, and finalizes the feature level.

use std::ops::RangeInclusive;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::AclOperation::{Alter, Describe};
use corelog_client::{BrokerFeature, Client};
use serde_json::json;

use crate::connection::flags::CommonArgs;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::CommandError;
use crate::output::print::{print, print_json};
use crate::output::terminal::format_table;

/// The feature whose level determines which records and messages the nodes of a cluster may use.
pub(crate) const VERSION_FEATURE: &str = "corelog.version";

/// Show which version of corelog each node runs, and whether the next feature level can be
/// finalized.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct UpgradeArgs {
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The subcommands of `corelog cluster upgrade`.
#[derive(Subcommand)]
enum UpgradeCommand {
    /// Finalize the highest feature level that all nodes support. From then on, no node can be
    /// downgraded.
    Finalize {
        #[command(flatten)]
        common: CommonArgs,
    },
}

/// The program version and the feature levels of one node.
struct NodeVersionInfo {
    node: NodeId,
    /// The version of corelog, or `None` if the node is unreachable.
    version: Option<String>,
    /// The supported and finalized feature levels. `None` if the node is unreachable, or is not
    /// corelog.
    feature: Option<BrokerFeature>,
}

/// The cluster's finalized feature level, and the level that an upgrade would reach.
struct UpgradeLevels {
    finalized: i16,
    /// The highest level that any node supports.
    target: i16,
    /// A node that supports the target level, and gets the request to finalize it.
    newest_node: NodeId,
}

impl UpgradeArgs {
    pub(super) fn required_acls(&self) -> RequiredAcls {
        match self.command {
            Some(UpgradeCommand::Finalize { .. }) => RequiredAcls::on_cluster(&[Alter]),
            None => RequiredAcls::on_cluster(&[Describe]),
        }
    }

    pub(super) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            Some(UpgradeCommand::Finalize { common }) => finalize(&common).await,
            None => show_upgrade(&self.common).await,
        }
    }
}

/// Fetches each node's version, and derives the cluster's feature levels. Fails if no node reports
/// a feature level.
async fn fetch_versions(
    client: &Client,
) -> Result<(Vec<NodeVersionInfo>, UpgradeLevels), CommandError> {
    let mut nodes = Vec::new();
    // The metadata leaves out the nodes that are down, and those are what an upgrade waits for.
    for status in client.health().await?.nodes {
        let node = status.node;
        if !status.is_reachable {
            nodes.push(NodeVersionInfo { node, version: None, feature: None });
            continue;
        }

        let program = client.corelog_version(node).await;
        let program = program.map(|version| version.unwrap_or_else(|| "older".to_owned()));
        nodes.push(NodeVersionInfo {
            node,
            version: program.ok(),
            feature: client.describe_feature(node, VERSION_FEATURE).await.ok().flatten(),
        });
    }

    let features = nodes.iter().filter_map(|node| Some((node.node, node.feature.as_ref()?)));
    let newest = features.max_by_key(|(_, level)| *level.supported.end());
    let Some((newest_node, level)) = newest else {
        return Err(CommandError::refused(
            "no broker of this cluster has a feature level that can be finalized",
        ));
    };

    let levels = UpgradeLevels {
        finalized: level.finalized.unwrap_or(0),
        target: *level.supported.end(),
        newest_node,
    };
    Ok((nodes, levels))
}

/// Prints the nodes' versions, and whether the next feature level can be finalized.
async fn show_upgrade(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let (nodes, levels) = fetch_versions(&client).await?;
    // This request only validates.
    let blocker =
        client.finalize_feature(levels.newest_node, VERSION_FEATURE, levels.target, true).await;
    let blocker = blocker.err().map(|error| error.to_string());

    if common.is_json() {
        let range = |supported: &RangeInclusive<i16>| json!([supported.start(), supported.end()]);
        let rows = nodes.iter().map(|node| {
            json!({
                "id": node.node.0,
                "version": node.version,
                "levels": node.feature.as_ref().map(|level| range(&level.supported)),
            })
        });
        return print_json(&json!({
            "level": levels.finalized,
            "next": levels.target,
            "forbids": blocker,
            "nodes": rows.collect::<Vec<_>>(),
        }));
    }

    let rows = nodes.iter().map(|node| {
        let supported = node.feature.as_ref().map(|level| &level.supported);
        vec![
            node.node.to_string(),
            node.version.clone().unwrap_or_else(|| "not reached".to_owned()),
            supported.map_or_else(String::new, |supported| {
                format!("{} to {}", supported.start(), supported.end())
            }),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let table = format_table(&["NODE", "VERSION", "LEVELS"], &rows);
    print(&format!("{table}\n{}\n", levels.describe(blocker.as_deref())))
}

/// Finalizes the highest feature level that a node supports, and prints it.
async fn finalize(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let (_, levels) = fetch_versions(&client).await?;
    client.finalize_feature(levels.newest_node, VERSION_FEATURE, levels.target, false).await?;

    if common.is_json() {
        return print_json(&json!({ "level": levels.target }));
    }
    print(&format!("the cluster has feature level {}\n", levels.target))
}

impl UpgradeLevels {
    /// Formats the state of the upgrade. `blocker` is the cluster's reason to refuse the target
    /// level.
    fn describe(&self, blocker: Option<&str>) -> String {
        let Self { finalized, target: next, .. } = self;
        match blocker {
            _ if finalized == next => {
                format!(
                    "the cluster has feature level {finalized}, the highest that its nodes support"
                )
            }
            Some(reason) => format!(
                "the cluster has feature level {finalized}, and can't have feature level {next} yet:\n  {reason}"
            ),
            None => format!(
                "the cluster has feature level {finalized}, and all nodes support feature level {next}. Each node can still go back to the \
                 previous version, until you run 'corelog cluster upgrade finalize'"
            ),
        }
    }
}
