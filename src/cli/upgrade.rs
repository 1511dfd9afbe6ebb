//! `corelog cluster upgrade`.

use std::ops::RangeInclusive;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::{Client, Feature};
use serde_json::json;

use super::common::{Common, Failure, print, print_json, table};

/// The feature whose level says what the nodes of a cluster may do together.
const LEVEL: &str = "corelog.version";

/// Show which version of corelog each node runs, and whether the next feature level can be finalized.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Upgrade {
    #[command(subcommand)]
    step: Option<Step>,
    #[command(flatten)]
    common: Common,
}

#[derive(Subcommand)]
enum Step {
    /// Finalize the highest feature level that all nodes know. From then on, no node can be downgraded.
    Finalize {
        #[command(flatten)]
        common: Common,
    },
}

/// What is known of a node.
struct Known {
    node: NodeId,
    /// None if it can't be reached.
    program: Option<String>,
    /// None if it can't be reached, or runs a version from before there were levels to finalize.
    level: Option<Feature>,
}

/// The cluster's level, and the one that its nodes can get to.
struct Levels {
    reached: i16,
    next: i16,
    /// A node that can be asked to get there.
    asks: NodeId,
}

impl Upgrade {
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self.step {
            Some(Step::Finalize { common }) => finalize(&common).await,
            None => show(&self.common).await,
        }
    }
}

async fn ask(client: &Client) -> Result<(Vec<Known>, Levels), Failure> {
    let mut nodes = Vec::new();
    // The metadata leaves out the nodes that are down, and those are what an upgrade waits for.
    for known in client.health().await?.nodes {
        let node = known.node;
        if !known.is_reachable {
            let program = None;
            let level = None;
            nodes.push(Known {
                node,
                program,
                level,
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
    let known = nodes
        .iter()
        .filter_map(|node| Some((node.node, node.level.as_ref()?)));
    let newest = known.max_by_key(|(_, level)| *level.known.end());
    let Some((asks, level)) = newest else {
        return Err(Failure::refused(
            "no broker of this cluster has a feature level that can be finalized",
        ));
    };
    let levels = Levels {
        reached: level.finalized.unwrap_or(0),
        next: *level.known.end(),
        asks,
    };
    Ok((nodes, levels))
}

async fn show(common: &Common) -> Result<(), Failure> {
    let client = common.client().await?;
    let (nodes, levels) = ask(&client).await?;
    let next_level = levels.next;
    let forbids = client.finalize_feature(levels.asks, LEVEL, next_level, true).await;
    let forbids = forbids.err().map(|error| error.to_string());
    if common.is_json() {
        let range = |known: &RangeInclusive<i16>| json!([known.start(), known.end()]);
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
            "forbids": forbids,
            "nodes": rows.collect::<Vec<_>>(),
        }));
    }
    let rows = nodes.iter().map(|node| {
        let known = node.level.as_ref().map(|level| &level.known);
        vec![
            node.node.to_string(),
            node.program
                .clone()
                .unwrap_or_else(|| "not reached".to_owned()),
            known.map_or_else(String::new, |known| {
                format!("{} to {}", known.start(), known.end())
            }),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let nodes = table(&["NODE", "VERSION", "LEVELS"], &rows);
    print(&format!("{nodes}\n{}\n", levels.tell(forbids.as_deref())))
}

async fn finalize(common: &Common) -> Result<(), Failure> {
    let client = common.client().await?;
    let (_, levels) = ask(&client).await?;
    let next_level = levels.next;
    client.finalize_feature(levels.asks, LEVEL, next_level, false).await?;
    if common.is_json() {
        return print_json(&json!({ "level": levels.next }));
    }
    print(&format!("the cluster has feature level {}\n", levels.next))
}

impl Levels {
    fn tell(&self, forbids: Option<&str>) -> String {
        let Self { reached, next, .. } = self;
        match forbids {
            _ if reached == next => {
                format!("the cluster has feature level {reached}, the highest that its nodes know")
            }
            Some(why) => format!(
                "the cluster has feature level {reached}, and can't have feature level {next} yet:\n  {why}"
            ),
            None => format!(
                "the cluster has feature level {reached}, and all nodes know feature level {next}. Each node can still go back to the \
                 version before, until you run 'corelog cluster upgrade finalize'"
            ),
        }
    }
}
