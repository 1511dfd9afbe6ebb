//! `corelog cluster upgrade`: shows the nodes' versions, and finalizes the feature level.

use std::ops::RangeInclusive;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::{Client, Feature};
use serde_json::json;

use super::common::{Common, Failure, print, print_json, table};

/// The feature whose level determines which records and messages the nodes of a cluster may use.
const LEVEL/*>VERSION_FEATURE*/: &str = "corelog.version";

/// Show which version of corelog each node runs, and whether the next feature level can be finalized.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Upgrade/*>UpgradeArgs*/ {
    #[command(subcommand)]
    step/*>command*/: Option<Step>,
    #[command(flatten)]
    common: Common,
}

/// The subcommands of `corelog cluster upgrade`.
#[derive(Subcommand)]
enum Step/*>UpgradeCommand*/ {
    /// Finalize the highest feature level that all nodes support. From then on, no node can be
    /// downgraded.
    Finalize {
        #[command(flatten)]
        common: Common,
    },
}

/// The program version and the feature levels of one node.
struct Known/*>NodeVersionInfo*/ {
    node: NodeId,
    /// The version of corelog, or `None` if the node is unreachable.
    program/*>version*/: Option<String>,
    /// The supported and finalized feature levels. `None` if the node is unreachable, or its
    /// version predates feature levels.
    level/*>feature*/: Option<Feature>,
}

/// The cluster's finalized feature level, and the level that an upgrade would reach.
struct Levels/*>UpgradeLevels*/ {
    reached/*>finalized*/: i16,
    /// The highest level that any node supports.
    next/*>target*/: i16,
    /// A node that supports the target level, and gets the request to finalize it.
    asks/*>newest_node*/: NodeId,
}

impl Upgrade {
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self.step {
            Some(Step::Finalize { common }) => finalize(&common).await,
            None => show(&self.common).await,
        }
    }
}

/// Fetches each node's version, and derives the cluster's feature levels. Fails if no node reports
/// a feature level.
async fn ask/*>fetch_versions*/(client: &Client) -> Result<(Vec<Known>, Levels), Failure> {
    let mut nodes = Vec::new();
    // The metadata leaves out the nodes that are down, and those are what an upgrade waits for.
    for status in client.health().await?.nodes {
        let node = status.node;
        if !status.is_reachable {
            nodes.push(Known {
                node,
                program: None,
                level: None,
            });
            continue;
        }
        let program = client.program_version(node).await;
        let program = program.map(|version| version.unwrap_or_else(|| "older".to_owned()));
        nodes.push(Known {
            node,
            program: program.ok(),
            level: client.feature(node, LEVEL).await.ok().flatten(),
        });
    }
    let features = nodes
        .iter()
        .filter_map(|node| Some((node.node, node.level.as_ref()?)));
    let newest = features.max_by_key(|(_, level)| *level.known.end());
    let Some((newest_node, level)) = newest else {
        return Err(Failure::refused(
            "no broker of this cluster has a feature level that can be finalized",
        ));
    };
    let levels = Levels {
        reached: level.finalized.unwrap_or(0),
        next: *level.known.end(),
        asks: newest_node,
    };
    Ok((nodes, levels))
}

/// Prints the nodes' versions, and whether the next feature level can be finalized.
async fn show/*>show_upgrade*/(common: &Common) -> Result<(), Failure> {
    let client = common.client().await?;
    let (nodes, levels) = ask(&client).await?;
    // This request only validates.
    let blocker = client.finalize_feature(levels.asks, LEVEL, levels.next, true).await;
    let blocker = blocker.err().map(|error| error.to_string());
    if common.is_json() {
        let range = |supported: &RangeInclusive<i16>| json!([supported.start(), supported.end()]);
        let rows = nodes.iter().map(|node| {
            json!({
                "id": node.node.0,
                "version": node.program,
                "levels": node.level.as_ref().map(|level| range(&level.known)),
            })
        });
        return print_json(&json!({
            "level": levels.reached,
            "next": levels.next,
            "forbids": blocker,
            "nodes": rows.collect::<Vec<_>>(),
        }));
    }
    let rows = nodes.iter().map(|node| {
        let supported = node.level.as_ref().map(|level| &level.known);
        vec![
            node.node.to_string(),
            node.program
                .clone()
                .unwrap_or_else(|| "not reached".to_owned()),
            supported.map_or_else(String::new, |supported| {
                format!("{} to {}", supported.start(), supported.end())
            }),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let nodes = table(&["NODE", "VERSION", "LEVELS"], &rows);
    print(&format!("{nodes}\n{}\n", levels.tell(blocker.as_deref())))
}

/// Finalizes the highest feature level that a node supports, and prints it.
async fn finalize(common: &Common) -> Result<(), Failure> {
    let client = common.client().await?;
    let (_, levels) = ask(&client).await?;
    client.finalize_feature(levels.asks, LEVEL, levels.next, false).await?;
    if common.is_json() {
        return print_json(&json!({ "level": levels.next }));
    }
    print(&format!("the cluster has feature level {}\n", levels.next))
}

impl Levels {
    /// Formats the state of the upgrade. `blocker` is the cluster's reason to refuse the target
    /// level.
    fn tell/*>describe*/(&self, blocker: Option<&str>) -> String {
        let Self { reached: finalized, next, .. } = self;
        match blocker {
            _ if finalized == next => {
                format!("the cluster has feature level {finalized}, the highest that its nodes support")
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
