//! Log lines for the changes that the controller makes automatically.

use corelog_cluster::MetadataRecord;

/// Writes a log line if a record changes the controller quorum, the nodes or the feature level.
/// These changes are rare, and operators want to know when they happened.
pub(super) fn log_automatic_change(record: &MetadataRecord) {
    match record {
        MetadataRecord::Voters(voters) => {
            let nodes: Vec<i32> = voters.iter().map(|voter| voter.node.0).collect();
            tracing::info!("the controller quorum changes to nodes {nodes:?}");
        }
        MetadataRecord::NodeRemoved(node) => tracing::info!("node {node} leaves the cluster"),
        MetadataRecord::Feature { name, level } => {
            tracing::info!("{name} rises to feature level {level}")
        }
        _ => {}
    }
}
