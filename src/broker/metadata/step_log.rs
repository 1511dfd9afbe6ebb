//! What the log says of changes that the controller makes by itself.

use corelog_cluster::Record;

/// Members of the cluster change seldom, and people want to know when.
pub(super) fn log_step(record: &Record) {
    match record {
        Record::Voters(voters) => {
            let nodes: Vec<i32> = voters.iter().map(|voter| voter.node.0).collect();
            tracing::info!("the controller quorum changes to nodes {nodes:?}");
        }
        Record::NodeRemoved(node) => tracing::info!("node {node} leaves the cluster"),
        Record::Feature { name, level } => tracing::info!("{name} rises to feature level {level}"),
        _ => {}
    }
}
