//! What follows for a member from the answer of another node. Pure: `monitor.rs` asks, and acts on it.

use std::time::Duration;

use corelog_base::{NodeId, succeeds};
use corelog_cluster::ClusterId;
use corelog_peers::{Introduction, MemberInfo};

use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;
use crate::membership::admission::knows;
use crate::membership::secession::seceded_to;

/// A node that runs is heard again sooner, whatever its connections have suffered.
pub(super) const SILENCE_MIN: Duration = Duration::from_secs(2);

/// What somebody says who is at the address of a member.
pub(super) struct Heard {
    pub(super) node: NodeId,
    pub(super) says: Introduction,
    /// For how long somebody answers there, and the member is not heard.
    pub(super) silent: Duration,
}

/// What follows from that.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Event {
    Nothing,
    /// The member has lost its data directory, and comes back with this incarnation.
    Back(u64),
    /// The same, but its version of corelog can't read the metadata.
    Older(u64),
    /// This node's own directory is out.
    Out,
    /// This node is no member any more.
    Removed,
    /// The member has left for a cluster of its own, and has everything that it had.
    WentOn(ClusterId),
    /// A node with the member's name belongs to another cluster, or may be about to form one.
    Stranger,
}

/// Metadata from before this node was let in lacks it too. But its replica's id was not given out then. A later
/// member that has got this node's id is another node.
pub(super) fn is_removed(
    identity: Identity,
    member: &Member,
    members: &[MemberInfo],
    next_replica: u64,
) -> bool {
    let is_later = |one: &MemberInfo| {
        let me = member.me();
        me.is_some_and(|me| one.replica > me.replica.id && one.incarnation != me.incarnation)
    };
    let is_listed = members
        .iter()
        .any(|one| one.node == identity.node.0 && !is_later(one));
    !is_listed && member.me().map_or(0, |me| me.replica.id) < next_replica
}

/// Whether another member says that this node was removed, or has another directory by now.
pub(super) fn standing(identity: Identity, member: &Member, says: &Introduction) -> Option<Event> {
    let founded = says
        .founded
        .as_ref()
        .filter(|of| of.cluster == identity.cluster.0)?;
    if is_removed(identity, member, &founded.members, founded.next_replica) {
        return member.me().map(|_| Event::Removed);
    }
    let mut members = founded.members.iter();
    let known = members.find(|one| one.node == identity.node.0)?;
    // The directory of an earlier or later member with this node id says nothing of this one.
    let is_me = member.me().is_none_or(|me| known.replica == me.replica.id);
    (is_me && succeeds(known.incarnation, member.incarnation)).then_some(Event::Out)
}

pub(super) fn news(identity: Identity, member: &Member, heard: &Heard) -> Event {
    let Heard { node, says, silent } = heard;
    let cluster = Some(identity.cluster.0);
    if let Some(event) = standing(identity, member, says) {
        return event;
    }
    if let Some(cluster) = seceded_to(identity, member, says) {
        return Event::WentOn(cluster);
    }
    let is_here = says.agreed == cluster || says.founded.as_ref().map(|f| f.cluster) == cluster;
    let known = member.all().find(|peer| peer.replica.node == *node);
    if !is_here && known.is_some_and(|known| known.name == says.name) {
        return Event::Stranger;
    }
    // It may have become a new member, because its old directory was given up.
    let founded = says.founded.as_ref();
    let is_another =
        founded.is_some_and(|f| f.node_of(says.incarnation).is_some_and(|n| n != *node));
    let is_later = known.is_some_and(|known| {
        !is_another && known.name == says.name && succeeds(says.incarnation, known.incarnation)
    });
    match is_here && is_later && *silent >= SILENCE_MIN {
        true if knows(says, member.level) => Event::Back(says.incarnation),
        true => Event::Older(says.incarnation),
        false => Event::Nothing,
    }
}
