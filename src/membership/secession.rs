//! Detects a member that has left the cluster with `corelog log recover`.

use corelog_cluster::ClusterId;
use corelog_data_dir::identity::NodeIdentity;
use corelog_data_dir::member::LocalMember;
use corelog_peers::Introduction;

/// The advice that a node prints when another member was recovered without it.
pub(crate) const SALVAGE_ADVICE: &str = "this node was given up with `corelog log recover`. Keep this data directory: it \
    may have records that are missing there, and `corelog log salvage` extracts them";

/// Returns the new cluster of `peer`, if it is a member that was recovered without this node.
///
/// A recovered member keeps its data directory, so its incarnation identifies it.
pub fn seceded_to(
    identity: NodeIdentity,
    member: &LocalMember,
    peer: &Introduction,
) -> Option<ClusterId> {
    let cluster = ClusterId(peer.membership.as_ref()?.cluster);
    let mut others = member.members().filter(|other| other.replica.node != identity.node);
    let is_known = others.any(|other| other.incarnation == peer.incarnation);
    (cluster != identity.cluster && is_known).then_some(cluster)
}
