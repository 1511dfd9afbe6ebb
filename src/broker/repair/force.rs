//! Forced reconfiguration: a partition has lost its quorum for good, and an operator lets it go on with one replica.

use corelog_base::{GroupId, LeaderEpoch, Member, Term};
use corelog_consensus::{Configuration, In};
use corelog_log::Log;

use crate::api::RemainingReplica;
use crate::metadata::{Placed, term_of_recovery};
use crate::replica::Replica;
use crate::replica::site::Site;
use crate::view::View;
use crate::{Error, Result};

/// Makes a replica the only voter of its group, under its new id, if the metadata says so. Doing that twice changes
/// nothing. The log records the id before any entry that the new member writes. `known` is the last leader epoch that
/// this core has heard of.
pub(crate) fn reconfigure(
    replica: &mut Replica,
    placed: &Placed,
    known: LeaderEpoch,
    site: &Site,
) -> Option<In> {
    if !placed.survives() {
        return None;
    }
    let group = placed.group;
    let me = placed.me;
    replica.assigned.me = me.id;
    // Ids are given out in ascending order.
    site.log.backdate_members(group, |said| {
        Configuration::read(said)
            .is_some_and(|said| said.members().iter().all(|member| member.id < me.id))
    });
    site.log.set_replica(group, me.id);

    let log = site.log.clone();
    let key = placed.key;
    // A mark that stays only keeps this log for longer, once it is set aside.
    site.rt
        .spawn(async move { drop(log.unmark_forked(key.topic, key.partition).await) });
    let known = Term(u64::try_from(known.0).unwrap_or(0));
    let term = term_of_recovery(site.rt.wall(), known);
    Some(In::Force { group, me, term })
}

/// What this core's replica of a partition holds. None while it is rebuilt, and if its log is corrupt.
///
/// # Errors
/// `TimedOut` if no answer can be given, because a replica with fewer records must not be chosen in this one's place:
/// - This node still starts, so the replica may not be up yet.
/// - The group is another core's. The asker may not know yet on how many cores this node runs.
/// - The replica is corrupt and the only voter.
pub(crate) fn remains(view: &View<'_>, log: &Log, id: GroupId) -> Result<Option<RemainingReplica>> {
    let is_read_only = view.replicas.get(&id).is_some_and(|replica| {
        let leads = replica.partition().leading().is_some();
        leads && replica.assigned.is_lone() && replica.check_health().is_err()
    });
    if view.boot.is_complete() && view.owns(id) && !is_read_only {
        Ok(replica_left(view, log, id))
    } else {
        Err(Error::TimedOut)
    }
}

fn replica_left(view: &View<'_>, log: &Log, id: GroupId) -> Option<RemainingReplica> {
    let replica = view.replicas.get(&id)?;
    replica.check_health().ok()?;
    let log = log.stats(id)?;
    Some(RemainingReplica {
        replica: Member {
            node: view.node,
            id: replica.assigned.me,
        },
        last: view.consensus.last(id)?,
        offsets: log.start..log.end,
        is_whole: !view.conditions.of(id).is_recovering() && view.consensus.refused(id).is_none(),
        configuration: view.consensus.configuration(id)?.clone(),
    })
}
