//! The next step of a node that forms, joins or rejoins a cluster.

use corelog_peers::ClusterView;

/// The next step of a node that doesn't belong to a cluster yet.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FormationDecision {
    /// Keep querying the peers. The message describes what the node waits for.
    Wait(String),
    /// Durably record that this is the cluster to form, then call
    /// [`crate::formation::ClusterFormation::agree`].
    Agree(ClusterView),
    /// Save the membership: this node belongs to the cluster from now on.
    BecomeMember(ClusterView),
    /// Start to rejoin as a member that has lost its data directory. Draw a successor of the lost
    /// incarnation, then call [`crate::formation::ClusterFormation::rejoin`].
    Rejoin { cluster: [u8; 16], lost_incarnation: u64 },
    /// Keep announcing this node to `member` until it is admitted. `reason` describes what the node
    /// waits for.
    RequestAdmission { member: String, reason: String },
    /// Fail the start with this message. Another start with the same settings and data would fail
    /// too.
    Refuse(String),
}

/// Formats pairs of peer name and reason as "waits for A (reason) and B (reason)". Returns `None`
/// if there are none.
pub(crate) fn format_waits_for<'a>(
    missing: impl Iterator<Item = (&'a String, &'a str)>,
) -> Option<String> {
    let missing: Vec<String> = missing.map(|(name, reason)| format!("{name} ({reason})")).collect();
    (!missing.is_empty()).then(|| format!("waits for {}", missing.join(" and ")))
}
