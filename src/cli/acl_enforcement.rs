//! `corelog acl enforcement`.

use clap::{Args, ValueEnum};
use serde_json::json;

use super::common::{Common, Failure, print, print_json};

#[derive(Args)]
pub(super) struct Enforcement {
    /// Who decides whether a node enforces ACLs.
    #[arg(value_enum)]
    scope: Scope,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scope {
    /// ACLs hold on all nodes. A cluster gets there by itself once all its nodes enforce them.
    Cluster,
    /// Each node goes by its settings. One node without ACLs then opens the whole cluster.
    PerNode,
}

impl Enforcement {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (level, name, told) = match self.scope {
            Scope::Cluster => (
                1,
                "cluster",
                "ACLs hold on all nodes, whatever their settings say\n",
            ),
            Scope::PerNode => (
                0,
                "per-node",
                "Each node enforces ACLs only if its own settings say so\n",
            ),
        };
        let client = self.common.client().await?;
        client.set_acl_enforcement(level).await?;
        if self.common.is_json() {
            print_json(&json!({ "enforcement": name }))
        } else {
            print(told)
        }
    }
}
