//! `corelog cluster maintenance`: takes the leaderships off nodes, and gives them back.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use corelog_base::NodeId;
use corelog_client::AclOperation::{AlterConfigs, Describe, DescribeConfigs};
use corelog_client::{Client, ConfigChange, ConfigResource, TopicFilter};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::flags::CommonArgs;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::CommandError;
use crate::output::print::{print, print_json};
use crate::output::terminal::{abbreviate_list, format_table};
use crate::settings::scope::{SettingsOwner, SettingsScope};
use crate::values::quantity::parse_duration;

/// The setting of a node in maintenance.
const MAINTENANCE_ENABLE: &str = "corelog.maintenance.enable";
/// The pause between two looks at the leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The name of the controller quorum among the leaderships.
const QUORUM_NAME: &str = "the controller quorum";
/// How long one look waits for the controller quorum, which doesn't answer during an election.
const QUORUM_WAIT: Duration = Duration::from_secs(2);

/// Take the leaderships and coordinators off nodes, and give them back. No data moves.
///
/// A node in maintenance keeps its replicas and its votes, also across restarts. It campaigns
/// last, and hands a leadership over once another replica is in sync. Whether it may stop is a
/// question of its own: see 'corelog cluster may-stop'.
#[derive(Subcommand)]
pub(super) enum MaintenanceCommand {
    /// Put nodes into maintenance, and wait until the others lead. Exits with 1 if that takes too
    /// long; the maintenance then stays on.
    #[command(visible_alias = "on")]
    Enable(EnableArgs),
    /// End the maintenance of nodes. Their leaderships return within seconds.
    #[command(visible_alias = "off")]
    Disable(NodesArgs),
    /// Show which nodes are in maintenance, and how many partitions each node leads.
    Status(CommonArgs),
}

/// The nodes whose maintenance changes.
#[derive(Args)]
pub(super) struct NodesArgs {
    /// The nodes' ids: 'corelog cluster info' shows them.
    #[arg(value_name = "NODE", required = true, value_delimiter = ',')]
    ids: Vec<i32>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The arguments of `corelog cluster maintenance enable`.
#[derive(Args)]
pub(super) struct EnableArgs {
    /// How long to wait until the other nodes lead.
    #[arg(long, value_name = "TIME", default_value = "2min", value_parser = parse_duration)]
    wait: Duration,
    #[command(flatten)]
    nodes: NodesArgs,
}

/// What nodes in maintenance still lead, each by its name.
#[derive(Default)]
struct RemainingLeaderships {
    /// The partitions, or the controller quorum, that another node can take over.
    movable: Vec<String>,
    /// Those whose replicas are all on nodes in maintenance.
    staying: Vec<String>,
}

impl MaintenanceCommand {
    pub(super) fn required_acls(&self) -> RequiredAcls {
        match self {
            Self::Enable(_) | Self::Disable(_) => {
                RequiredAcls::on_cluster(&[Describe, AlterConfigs])
            }
            Self::Status(_) => RequiredAcls::on_cluster(&[Describe, DescribeConfigs]),
        }
    }

    pub(super) async fn run(self) -> Result<(), CommandError> {
        match self {
            Self::Enable(args) => args.run().await,
            Self::Disable(nodes) => nodes.disable().await,
            Self::Status(common) => print_status(&common).await,
        }
    }
}

impl NodesArgs {
    async fn disable(self) -> Result<(), CommandError> {
        let client = self.common.connect().await?;
        self.change(&client, ConfigChange::Delete(MAINTENANCE_ENABLE.into())).await?;

        if self.common.is_json() {
            return print_json(&json!({ "nodes": self.ids, "maintenance": false }));
        }
        print(&self.line_per_node("is not in maintenance"))
    }

    /// Changes the setting of each node, once the change is valid for all.
    async fn change(&self, client: &Client, change: ConfigChange) -> Result<(), CommandError> {
        let changes = [change];
        let mut scopes = Vec::new();
        for id in &self.ids {
            let scope = SettingsScope::resolve(client, &SettingsOwner::Node(NodeId(*id))).await?;
            scope.validate(&changes).await?;
            scopes.push(scope);
        }

        for scope in scopes {
            scope.apply(&changes).await?;
        }
        Ok(())
    }

    fn line_per_node(&self, predicate: &str) -> String {
        self.ids.iter().map(|id| format!("node {id} {predicate}\n")).collect()
    }
}

impl EnableArgs {
    async fn run(self) -> Result<(), CommandError> {
        let Self { wait, nodes } = self;
        let client = nodes.common.connect().await?;
        nodes.change(&client, ConfigChange::Set(MAINTENANCE_ENABLE.into(), "true".into())).await?;

        let named = BTreeSet::from_iter(nodes.ids.iter().copied().map(NodeId));
        // A user who may not read settings still learns about the named nodes.
        let all = &fetch_nodes_in_maintenance(&client).await.unwrap_or_default() | &named;
        let deadline = Instant::now() + wait;
        let remaining = loop {
            let remaining = RemainingLeaderships::fetch(&client, &named, &all).await?;
            if remaining.movable.is_empty() || Instant::now() >= deadline {
                break remaining;
            }
            sleep(POLL_INTERVAL).await;
        };

        if nodes.common.is_json() {
            let RemainingLeaderships { movable, staying } = &remaining;
            print_json(
                &json!({ "nodes": nodes.ids, "maintenance": true, "waiting": movable, "staying": staying }),
            )?;
        } else {
            let mut text = nodes.line_per_node("is in maintenance");
            if !remaining.staying.is_empty() {
                let names = abbreviate_list(&remaining.staying, 0);
                text += &format!("No other node can lead {names}\n");
            }
            print(&text)?;
        }

        if remaining.movable.is_empty() {
            return Ok(());
        }
        Err(CommandError {
            hint: Some(
                "Each moves once another replica is in sync: see 'corelog cluster health'.".into(),
            ),
            ..CommandError::refused(format!(
                "not handed over yet: {}",
                abbreviate_list(&remaining.movable, 0)
            ))
        })
    }
}

impl RemainingLeaderships {
    /// Fetches what the `named` nodes lead. `in_maintenance` has them, and all other such nodes.
    async fn fetch(
        client: &Client,
        named: &BTreeSet<NodeId>,
        in_maintenance: &BTreeSet<NodeId>,
    ) -> Result<Self, CommandError> {
        let mut remaining = Self::default();
        let mut add = |name: String, leader: Option<NodeId>, replicas: &[NodeId]| {
            // A named node may still win an election that is under way.
            let candidates = if leader.is_some() { leader.as_slice() } else { replicas };
            if !candidates.iter().any(|node| named.contains(node)) {
                return;
            }
            let stays = replicas.iter().all(|node| in_maintenance.contains(node));
            if stays { &mut remaining.staying } else { &mut remaining.movable }.push(name);
        };

        let quorum = timeout(QUORUM_WAIT, client.controller_quorum()).await;
        let quorum = quorum.ok().and_then(Result::ok).flatten();
        if let Some(quorum) = &quorum {
            add(QUORUM_NAME.to_owned(), quorum.leader, &quorum.voters);
        }

        for (name, topic) in &client.metadata(TopicFilter::All).await?.topics {
            for (index, partition) in &topic.partitions {
                add(format!("{name}:{index}"), partition.leader, &partition.replicas);
            }
        }

        if quorum.is_none() {
            remaining.movable.push(QUORUM_NAME.to_owned());
        }
        Ok(remaining)
    }
}

async fn fetch_nodes_in_maintenance(client: &Client) -> Result<BTreeSet<NodeId>, CommandError> {
    let mut nodes = BTreeSet::new();
    for node in client.health().await?.nodes.iter().map(|health| health.node) {
        let settings = client.describe_configs(&ConfigResource::OfflineBroker(node)).await?;
        let setting = settings.into_iter().find(|entry| entry.name == MAINTENANCE_ENABLE);
        if setting.and_then(|entry| entry.value).is_some_and(|value| value == "true") {
            nodes.insert(node);
        }
    }
    Ok(nodes)
}

async fn print_status(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let in_maintenance = fetch_nodes_in_maintenance(&client).await?;
    let nodes = client.health().await?.nodes;

    if common.is_json() {
        let nodes = nodes.iter().map(|health| {
            let is_on = in_maintenance.contains(&health.node);
            json!({ "node": health.node.0, "maintenance": is_on, "leads": health.leader_count })
        });
        return print_json(&nodes.collect());
    }

    let rows = nodes.iter().map(|health| {
        let state = if in_maintenance.contains(&health.node) { "on" } else { "off" };
        vec![health.node.to_string(), state.to_owned(), health.leader_count.to_string()]
    });
    print(&format_table(&["NODE", "MAINTENANCE", "LEADS"], &Vec::from_iter(rows)))
}
