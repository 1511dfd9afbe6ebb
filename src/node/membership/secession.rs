//! How the other members notice a node that has left with `corelog log recover`.

use corelog_cluster::ClusterId;
use corelog_peers::Introduction;

use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;

/// What a node says that was given up.
pub(crate) const SAVE: &str = "somebody has given this one up with `corelog log recover`. Keep this data directory: it \
    may have records that are missing there, and `corelog log salvage` takes them out";

/// The cluster in which another member goes on since it was recovered without this one. It has kept its data
/// directory, and with it that one's random number.
pub(crate) fn seceded_to(
    identity: Identity,
    member: &Member,
    says: &Introduction,
) -> Option<ClusterId> {
    let cluster = ClusterId(says.founded.as_ref()?.cluster);
    let mut others = member
        .all()
        .filter(|peer| peer.replica.node != identity.node);
    let is_known = others.any(|peer| peer.incarnation == says.incarnation);
    (cluster != identity.cluster && is_known).then_some(cluster)
}
