//! Classifies the responses that a member gets from its peers. It does no I/O: `monitor.rs` sends
//! the queries and acts on the events.

use std::time::Duration;

use corelog_base::{NodeId, is_later_incarnation};
use corelog_cluster::ClusterId;
use corelog_data_dir::identity::NodeIdentity;
use corelog_data_dir::member::LocalMember;
use corelog_peers::{Introduction, MemberInfo};

use crate::admission::supports_feature_level;
use crate::secession::seceded_to;

/// How long a member must be disconnected before a new directory may replace it. A running node
/// reconnects sooner, whatever has happened to its connections.
pub(super) const DISCONNECTED_MIN: Duration = Duration::from_secs(2);

/// The response of whichever node listens at a member's address.
pub(super) struct PollResponse {
    /// The member whose address was polled.
    pub(super) node: NodeId,
    /// The responding node's description of itself.
    pub(super) introduction: Introduction,
    /// How long the address has responded to queries while the member had no connection to this
    /// node.
    pub(super) disconnected_for: Duration,
}

/// The meaning of a peer's response for this node or the polled member.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum MembershipEvent {
    /// No member was replaced or removed, or has changed its cluster.
    Unchanged,
    /// The member has lost its data directory, and is rejoining with this incarnation.
    PeerRejoining(u64),
    /// The member is rejoining with this incarnation, but its release can't read the metadata.
    PeerTooOld(u64),
    /// Another data directory has replaced the one that this node runs on.
    LocalDirReplaced,
    /// This node was removed from the cluster.
    LocalNodeRemoved,
    /// The member has kept its data and now belongs to this other cluster, as after
    /// `corelog log recover`.
    PeerSeceded(ClusterId),
    /// A node with the member's name belongs to another cluster, or may be about to form one.
    PeerOutsideCluster,
}

/// Returns whether `members` shows that this node was removed.
///
/// A list from before the node's admission lacks it too, but its replica id was not assigned then.
/// A later member that reuses the node id is a different node. So is a second admission of this
/// directory, which a repeated announcement gets if the first one is revoked during the join.
pub(super) fn is_removed(
    identity: NodeIdentity,
    member: &LocalMember,
    members: &[MemberInfo],
    next_replica: u64,
) -> bool {
    let is_later = |listed: &MemberInfo| {
        let local = member.local_entry();
        local.is_some_and(|local| {
            listed.replica > local.replica.id
                && (listed.is_new || listed.incarnation != local.incarnation)
        })
    };

    let is_listed =
        members.iter().any(|listed| listed.node == identity.node.0 && !is_later(listed));
    !is_listed && member.local_entry().map_or(0, |local| local.replica.id) < next_replica
}

/// Returns an event if a member of this cluster reports that this node was removed or that its
/// directory was replaced.
///
/// The caller accepts a removal only if the peer's list has at least this node's membership epoch,
/// and this node has received no later age counter from that peer.
pub(super) fn detect_local_exclusion(
    identity: NodeIdentity,
    member: &LocalMember,
    peer: &Introduction,
) -> Option<MembershipEvent> {
    let view = peer.membership.as_ref().filter(|view| view.cluster == identity.cluster.0)?;
    if is_removed(identity, member, &view.members, view.next_replica) {
        return member.local_entry().map(|_| MembershipEvent::LocalNodeRemoved);
    }

    let known = view.members.iter().find(|listed| listed.node == identity.node.0)?;
    // The incarnation of an earlier or later member with this node id is unrelated to the local
    // one.
    let is_same_replica =
        member.local_entry().is_none_or(|local| known.replica == local.replica.id);
    (is_same_replica && is_later_incarnation(known.incarnation, member.incarnation))
        .then_some(MembershipEvent::LocalDirReplaced)
}

/// Returns the membership event that follows from the response to a poll.
pub(super) fn classify_response(
    identity: NodeIdentity,
    member: &LocalMember,
    response: &PollResponse,
) -> MembershipEvent {
    let PollResponse { node, introduction, disconnected_for } = response;
    let cluster = Some(identity.cluster.0);
    if let Some(event) = detect_local_exclusion(identity, member, introduction) {
        return event;
    }
    if let Some(cluster) = seceded_to(identity, member, introduction) {
        return MembershipEvent::PeerSeceded(cluster);
    }

    let is_same_cluster = introduction.agreed_cluster == cluster
        || introduction.membership.as_ref().map(|view| view.cluster) == cluster;
    let known = member.members().find(|peer| peer.replica.node == *node);
    if !is_same_cluster && known.is_some_and(|known| known.name == introduction.name) {
        return MembershipEvent::PeerOutsideCluster;
    }

    // The peer may have joined as a new member, because its old directory was given up.
    let peer_view = introduction.membership.as_ref();
    let is_other_node = peer_view
        .is_some_and(|view| view.node_of(introduction.incarnation).is_some_and(|n| n != *node));
    let is_successor = known.is_some_and(|known| {
        !is_other_node
            && known.name == introduction.name
            && is_later_incarnation(introduction.incarnation, known.incarnation)
    });

    let is_rejoining = is_same_cluster && is_successor && *disconnected_for >= DISCONNECTED_MIN;
    if !is_rejoining {
        MembershipEvent::Unchanged
    } else if supports_feature_level(introduction, member.feature_level) {
        MembershipEvent::PeerRejoining(introduction.incarnation)
    } else {
        MembershipEvent::PeerTooOld(introduction.incarnation)
    }
}
