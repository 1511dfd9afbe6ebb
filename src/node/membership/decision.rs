//! What a node does next that looks for its cluster.

use corelog_peers::ClusterView;

#[must_use]
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// Ask again. The words say what is missing.
    Wait(String),
    /// Write down that this is the cluster to form, then call [`crate::membership::formation::Formation::agree`].
    Agree(ClusterView),
    /// This node is a member of this cluster from now on.
    Enter(ClusterView),
    /// This node was a member, and has lost the data directory `lost`. Draw an incarnation that succeeds
    /// that one, then call [`crate::membership::formation::Formation::rejoin`].
    Rejoin { cluster: [u8; 16], lost: u64 },
    /// Call this member of a cluster until it lets this node in. The words say what is missing.
    Call { member: String, why: String },
    /// Another start with the same settings and data would end here too.
    Refuse(String),
}

/// Which nodes a start waits for, each with the reason; none if there are none.
pub(crate) fn waits_for<'a>(silent: impl Iterator<Item = (&'a String, &'a str)>) -> Option<String> {
    let silent: Vec<String> = silent
        .map(|(name, why)| format!("{name} ({why})"))
        .collect();
    (!silent.is_empty()).then(|| format!("waits for {}", silent.join(" and ")))
}
