//! A start has found the journal of a partition's only copy damaged, while other copies are being added.
//!
//! The lost entries may have given the others a vote. Then they need this copy's vote, and it gets its log from them.
//! Otherwise nobody can ever lead, and this copy is read only like any lone one. Only the others know which is true. So
//! this copy joins its group as one that has forgotten everything, and asks them.
//!
//! An answer stays true, because members get a vote only from a leader, and this copy doesn't stand for election.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Member, NodeId, Term};
use corelog_consensus::{Forgot, In, Roster, Spec};
use corelog_log::RestoredGroup;
use corelog_rt::Runtime;

use super::follow::{bring_up, join_with, placed_at};
use super::{Core, peers, rescue, steps};
use crate::api::CopyLeft;
use crate::effects::Effects;
use crate::job::Job;
use crate::metadata::Placed;
use crate::remote::{Answer, Question};
use crate::shard::Shard;

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Until the others are asked again.
const RETRY: Duration = Duration::from_millis(500);

/// What follows from the answers of the other copies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Another copy has a vote, or the damaged copy is not here any more.
    OthersDecide,
    /// No other copy has a vote, but this node's has all entries of a coordinator's partition. The new log of a lone
    /// copy would replace them with the sound ones.
    Complete(NodeId),
    /// This node has not said what it has.
    Unknown(NodeId),
    /// No other copy has a vote. They have entries up to this term, which the damaged log may have forgotten.
    Alone(Term),
}

/// Starts the group's engine, and the job that asks the others.
pub(super) fn begin<R: Runtime>(
    shard: &mut Shard<R>,
    placed: &Placed,
    found: &RestoredGroup,
    fx: &mut Effects,
) {
    // The entry that has named the learners may be lost too. An engine that knew of none would lead, with an empty log.
    let spec = Spec {
        learners: placed.others.clone(),
        ..placed.spec()
    };
    let names_others = |data: &[u8]| Roster::read(data).is_none_or(|said| said.members().len() > 1);
    let known = RestoredGroup {
        members: found.members.clone().filter(|(_, data)| names_others(data)),
        ..found.clone()
    };
    let wish = rescue::wish_for(shard, placed, placed.me.id);
    join_with(shard, spec, wish, (Some(&known), Forgot::Everything), fx);
    shard.boot.unsure.insert(placed.group);
    fx.jobs.push(Job::OnlyVoter(Box::new(found.clone())));
}

/// Asks until it is known whether another copy has a vote.
pub(super) async fn run<R: Runtime>(here: &Rc<Core<R>>, found: &RestoredGroup) {
    let group = found.group;
    let mut told = None;
    loop {
        here.rt.sleep(RETRY).await;
        if here.stopping() {
            return;
        }
        // The metadata that a start finds may not name all copies.
        if !here.shard.with(|shard| shard.boot.is_complete()) {
            continue;
        }
        let partition = here.shard.with(|shard| shard.label(group));
        let verdict = ask(here, found).await;
        let is_new = told.replace(verdict) != Some(verdict);
        match verdict {
            Verdict::OthersDecide => break,
            Verdict::Alone(term) => {
                let mut found = found.clone();
                found.hard_state.term = found.hard_state.term.max(term);
                here.run(|shard, fx| go_on_alone(shard, &found, fx));
                break;
            }
            Verdict::Complete(node) if is_new => tracing::error!(
                partition,
                "the only copy with a vote is damaged, and the new copy on node {node} has its records: stop \
                 this node, and go on with that copy by an unclean election"
            ),
            Verdict::Unknown(node) if is_new => tracing::warn!(
                partition,
                "this damaged copy is not served until node {node} says whether its copy has a vote"
            ),
            Verdict::Complete(_) | Verdict::Unknown(_) => {}
        }
    }
    here.shard.with(|shard| shard.boot.unsure.remove(&group));
}

/// The place of the copy, while it has its damaged log and the metadata names no other voter.
fn place<R: Runtime>(shard: &Shard<R>, group: GroupId) -> Option<Placed> {
    let placed = placed_at(shard, shard.replicas.get(&group)?.assigned.key)?;
    let is_damaged = shard.has_refused(group) == Some(true);
    (is_damaged && placed.is_first_alone()).then_some(placed)
}

async fn ask<R: Runtime>(here: &Rc<Core<R>>, found: &RestoredGroup) -> Verdict {
    let group = found.group;
    let Some(placed) = here.shard.with(|shard| place(shard, group)) else {
        return Verdict::OthersDecide;
    };
    let is_internal = here
        .shard
        .with(|shard| steps::is_internal_partition(shard, group));
    let (mut term, mut unknown, mut complete) = (Term(0), None, None);
    for Member { node, .. } in placed.others {
        let core = peers::core_there(here, node, group);
        match peers::ask_node(here, node, core, Question::Remains(group), ANSWER_MAX).await {
            Ok(Answer::Remains(Ok(Some(copy)))) => {
                if knows_other_voter(&copy, here.node) {
                    return Verdict::OthersDecide;
                }
                term = term.max(copy.last.0);
                if is_internal && copy.last.1 >= last_known(found) {
                    complete = Some(Verdict::Complete(node));
                }
            }
            // A node that was removed never comes back. One that is only leaving may.
            _ if here.shard.with(|shard| shard.image.node(node).is_none()) => {}
            // A copy that is of no use now may be back after its next start, and have a vote.
            _ => unknown = unknown.or(Some(Verdict::Unknown(node))),
        }
    }
    unknown.or(complete).unwrap_or(Verdict::Alone(term))
}

/// The last entry that the log had for sure. Of damage without an end, nobody knows whether it has taken any.
fn last_known(found: &RestoredGroup) -> LogIndex {
    let lost = found.damage.iter().map(|lost| lost.last);
    let lost = lost.filter(|last| *last != LogIndex(u64::MAX));
    lost.fold(found.last().index, LogIndex::max)
}

fn knows_other_voter(copy: &CopyLeft, node: NodeId) -> bool {
    let mut voters = copy.roster.voters.iter().chain(&copy.roster.before);
    voters.any(|voter| voter.node != node)
}

/// The copy leaves its group, and comes up as a lone one.
fn go_on_alone<R: Runtime>(shard: &mut Shard<R>, found: &RestoredGroup, fx: &mut Effects) {
    let group = found.group;
    let Some(placed) = place(shard, group) else {
        return;
    };
    // What the engine has left to say must not come after the new leadership.
    fx.inputs.push(In::Remove { group });
    steps::flush(shard, fx);
    shard.with(group, fx, |replica, cx| replica.step_down(cx));
    shard.refused.remove(&group);
    shard.forgetful.remove(&group);
    shard.site.log.set_forgetful(group, found.is_forgetful);
    bring_up(shard, &placed.alone(), (Some(found), Forgot::Nothing), fx);
}

#[cfg(test)]
#[path = "only_voter_test.rs"]
mod tests;
