//! A partition has lost the majority of its copies for good, and goes on with the one that is here. See `survive.rs` in
//! consensus.

use corelog_base::Term;
use corelog_consensus::In;
use corelog_rt::Runtime;

use crate::effects::Effects;
use crate::metadata::{Placed, term_by_clock};
use crate::shard::Shard;

/// The majority of this partition's group is lost for good, and it goes on with this copy. Nothing changes if it has
/// done so already. The log says so before anything that it gets as the new member.
pub(super) fn survive<R: Runtime>(shard: &mut Shard<R>, placed: &Placed, fx: &mut Effects) {
    let (group, me) = (placed.group, placed.me);
    let replica = shard.replicas.get_mut(&group);
    let Some(replica) = replica.filter(|_| placed.survives()) else {
        return;
    };
    replica.assigned.me = me.id;
    shard.site.log.set_replica(group, me.id);
    let known = u64::try_from(shard.leadership(group).epoch.0).unwrap_or(0);
    let term = term_by_clock(shard.site.rt.wall()).max(Term(known));
    fx.inputs.push(In::Survive { group, me, term });
}
