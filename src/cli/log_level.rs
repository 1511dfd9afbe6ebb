//! `corelog cluster log-level`.

use clap::Args;
use corelog_base::NodeId;
use corelog_client::{Client, ConfigChange, ConfigResource, Error};
use corelog_logging::Level;
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, table};

const ROOT: &str = "root";

/// Show or change what the running nodes log. A change lasts until the node restarts.
#[derive(Args)]
pub(super) struct LogLevel {
    /// error, warn, info, debug or trace.
    #[arg(value_parser = level)]
    level: Option<Level>,
    /// Go back to each node's setting log.level.
    #[arg(long, conflicts_with = "level")]
    reset: bool,
    /// Only this node; all that are reached by default.
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    #[command(flatten)]
    common: Common,
}

fn level(text: &str) -> Result<Level, String> {
    text.parse().map_err(|why| format!("the log level {why}"))
}

impl LogLevel {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let (info, _) = client.describe_health().await?;
        let mut nodes: Vec<NodeId> = info.nodes.iter().map(|node| node.broker.node).collect();
        if let Some(id) = self.node {
            nodes.retain(|node| node.0 == id);
            if nodes.is_empty() {
                let why = format!("there is no node {id}: corelog cluster info lists them");
                return Err(Failure::refused(why));
            }
        }
        let mut levels = Vec::new();
        let mut failed = Vec::new();
        for node in nodes {
            match self.ask(&client, node).await {
                Ok(level) => levels.push((node, level)),
                Err(error) => failed.push((node.to_string(), error)),
            }
        }
        if self.common.is_json() {
            let levels = levels.iter();
            let levels = levels.map(|(node, level)| json!({ "node": node.0, "level": level }));
            print_json(&levels.collect())?;
        } else {
            let rows = levels.iter();
            let rows = rows.map(|(node, level)| vec![node.to_string(), level.clone()]);
            print(&table(&["NODE", "LEVEL"], &rows.collect::<Vec<_>>()))?;
        }
        outcomes(levels.len(), &failed, "node")
    }

    /// The level that the node has afterwards.
    async fn ask(&self, client: &Client, node: NodeId) -> Result<String, Error> {
        let logger = ConfigResource::BrokerLogger(node);
        let change = match self.level {
            Some(level) => Some(ConfigChange::Set(ROOT.into(), level.to_string())),
            None => self.reset.then(|| ConfigChange::Delete(ROOT.into())),
        };
        if let Some(change) = change {
            client.alter_configs(&logger, &[change], false).await?;
        }
        let mut loggers = client.describe_configs(&logger).await?.into_iter();
        let root = loggers.find(|logger| logger.name == ROOT);
        Ok(root.and_then(|root| root.value).unwrap_or_default())
    }
}
