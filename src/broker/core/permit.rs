//! The permit to delete: a quorum read of the metadata, which also compares the clocks of the nodes.
//!
//! The read writes nothing, and asks only what every released version answers:
//!
//! 1. Each node is asked whom it takes for the controller.
//! 2. The controller is asked what it has committed, and who votes. A majority of these voters must have named it.
//! 3. This node waits until it has applied that much.
//!
//! Say that a change was committed in term 7 before the read, by another controller. Then a majority had reached term 7,
//! and one of its voters has named the controller of step 2. So that one leads term 8 or a later one, and has the
//! change. A controller that was replaced without knowing finds no majority.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId, TimestampMs};
use corelog_rt::{Runtime, timeout};

use super::{Core, controller, peers};
use crate::api::Quorum;
use crate::findings::{Finding, FindingKind, Subject};
use crate::message::{METADATA_CORE, Reply, Request};
use crate::remote::{Answer, Question};
use crate::replica::{Deletion, Permit, delete};
use crate::shard::Shard;
use crate::{Error, Result};

/// How long the nodes have to answer, together. They answer from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for a controller quorum. An election takes about a second.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);
/// A clock that differs from the median by more than this gets a warning.
const SKEW_MS_MAX: i64 = 60_000;

const CLOCK: FindingKind = FindingKind::warning("clock");

/// What one node has answered.
struct Witness {
    node: NodeId,
    controller: Option<NodeId>,
    /// None from a version that doesn't tell it.
    clock: Option<TimestampMs>,
}

/// A node that is alone asks nobody. None if it has peers.
pub(super) fn alone<R: Runtime>(shard: &mut Shard<R>) -> Option<Permit> {
    let is_own_quorum = !shard.has_peers() && is_current(shard);
    is_own_quorum.then(|| shard.rounds.permit_alone(&shard.site))
}

/// The start has replayed all metadata, and recorded what was edited in this node's file.
fn is_current<R: Runtime>(shard: &Shard<R>) -> bool {
    shard.boot.is_complete() && shard.image.has_settings_to_delete_by()
}

/// Gets a permit in the background, and lets these replicas delete. Called by the clock. A replica that gets no permit
/// asks again in its next round.
pub(super) fn renew<R: Runtime>(here: &Rc<Core<R>>, due: Vec<(GroupId, Deletion)>) {
    let starts = here.shard.with(|shard| {
        let may_ask = shard.has_peers() && is_current(shard);
        may_ask && shard.rounds.start_read(shard.site.rt.now(), due.len())
    });
    if !starts {
        return;
    }
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        let permit = read(&core).await.filter(|_| !core.stopping());
        core.run(|shard, fx| {
            shard.rounds.end_read(permit);
            let Some(permit) = permit else {
                return;
            };
            for (id, noted) in due {
                shard.with(id, fx, |replica, cx| delete(replica, noted, permit, cx));
            }
        });
    });
}

/// Waits until this node has all metadata that was committed when it was called.
///
/// # Errors
/// `TimedOut` if there is no controller quorum, or this node is cut off from it.
pub(crate) async fn wait_for_permit<R: Runtime>(here: &Rc<Core<R>>) -> Result<()> {
    let until = here.rt.now() + QUORUM_WAIT_MAX;
    while here.shard.with(|shard| shard.has_peers()) && read(here).await.is_none() {
        if here.stopping() {
            return Err(Error::Stopping);
        }
        if here.rt.now() >= until {
            return Err(Error::TimedOut);
        }
        here.rt.sleep(RETRY).await;
    }
    Ok(())
}

async fn read<R: Runtime>(here: &Rc<Core<R>>) -> Option<Permit> {
    let before = here.rt.wall();
    let witnesses = ask_all(here).await;
    let after = here.rt.wall();
    let quorum = controller::quorum(here).await.ok()?;
    if !is_confirmed(&quorum, &witnesses) || !controller::follow_quorum(here, &quorum).await {
        return None;
    }
    let median = median(witnesses.iter().filter_map(|witness| witness.clock))?;
    here.shard.with(|shard| {
        if shard.site.core() == METADATA_CORE {
            let finding = wrong_clock(before..after, median);
            shard.findings.put(CLOCK, Subject::Node, finding);
        }
        // This node stamps records, offsets and producers by its own clock. If that one is behind, they would look old
        // by the median as soon as they are written.
        let time = median.min(shard.rounds.clock(&shard.site));
        Some(Permit { time })
    })
}

/// This node is one of the witnesses.
async fn ask_all<R: Runtime>(here: &Rc<Core<R>>) -> Vec<Witness> {
    let until = here.rt.now() + ANSWER_MAX;
    let mut others = peers::other_nodes(here);
    here.shard.with(|shard| {
        // A voter that has not registered yet is no node of the image.
        let voters = shard.image.voters().iter().map(|voter| voter.node);
        others
            .extend(voters.filter(|node| *node != here.node && shard.image.node(*node).is_none()));
    });
    others.retain(|node| {
        here.survey
            .with(|survey| survey.lost_since(*node).is_none())
    });
    let ask = |node| {
        Some((
            node,
            peers::question_to(here, node, METADATA_CORE, Question::Quorum)?,
        ))
    };
    let asked: Vec<_> = others.into_iter().filter_map(ask).collect();
    let mut witnesses = Vec::new();
    let own = here.ask_within(METADATA_CORE, Request::Quorum, ANSWER_MAX);
    if let Ok(Reply::Quorum(found)) = own.await {
        let clock = here.shard.with(|shard| shard.rounds.clock(&shard.site));
        witnesses.push(Witness::new(here.node, &found, Some(clock)));
    }
    for (node, (_open, receiver)) in asked {
        let answer = timeout(&here.rt, until.since(here.rt.now()), receiver).await;
        if let Ok(Some(Reply::Remote(Answer::Quorum(found, clock)))) = answer {
            witnesses.push(Witness::new(node, &found, clock));
        }
    }
    witnesses
}

impl Witness {
    fn new(node: NodeId, found: &Result<Quorum>, clock: Option<TimestampMs>) -> Self {
        let controller = match found {
            Ok(quorum) => Some(quorum.leader),
            Err(Error::NotController { leader }) => *leader,
            Err(_) => None,
        };
        Self {
            node,
            controller,
            clock,
        }
    }
}

/// Whether a majority of the voters has named the controller that gave this answer.
fn is_confirmed(quorum: &Quorum, witnesses: &[Witness]) -> bool {
    let agrees = |witness: &&Witness| {
        quorum.voters.contains(&witness.node) && witness.controller == Some(quorum.leader)
    };
    2 * witnesses.iter().filter(agrees).count() > quorum.voters.len()
}

/// Of an even number of clocks, the earlier of the two in the middle.
fn median(clocks: impl Iterator<Item = TimestampMs>) -> Option<TimestampMs> {
    let mut clocks: Vec<TimestampMs> = clocks.collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// `own` is what this node's clock said before and after the others were asked.
fn wrong_clock(own: std::ops::Range<TimestampMs>, median: TimestampMs) -> Option<Finding> {
    let ahead_ms = own.start.0.saturating_sub(median.0);
    let behind_ms = median.0.saturating_sub(own.end.0);
    let (skew_ms, side, outcome) = match ahead_ms > behind_ms {
        true => (ahead_ms, "ahead of", "age goes by the median"),
        false => (
            behind_ms,
            "behind",
            "it deletes old records that much later",
        ),
    };
    let skew = match skew_ms / 60_000 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", (minutes + 30) / 60),
    };
    let why = format!("its clock is {skew} {side} the median of the nodes' clocks; {outcome}");
    (skew_ms > SKEW_MS_MAX).then(|| Finding::new(why))
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn a_minority_of_clocks_cannot_make_it_later() {
        let check = |clocks: &[i64], expected: Option<i64>| {
            let clocks = clocks.iter().copied().map(TimestampMs);
            assert_eq!(median(clocks), expected.map(TimestampMs));
        };
        check(&[], None);
        check(&[7], Some(7));
        check(&[900, 7], Some(7));
        check(&[900, 7, 8], Some(8));
        check(&[900, 7, 901, 8], Some(8));
    }

    #[test]
    fn a_controller_needs_a_majority_of_its_voters() {
        let quorum = Quorum {
            leader: NodeId(1),
            epoch: LeaderEpoch(3),
            high_watermark: 9,
            log_end: 9,
            voters: [1, 2, 3].map(NodeId).into(),
        };
        let check = |named: &[(i32, Option<i32>)], expected| {
            let witness = |(node, controller): &(i32, Option<i32>)| Witness {
                node: NodeId(*node),
                controller: controller.map(NodeId),
                clock: None,
            };
            let witnesses: Vec<Witness> = named.iter().map(witness).collect();
            assert_eq!(is_confirmed(&quorum, &witnesses), expected, "{named:?}");
        };
        check(&[(1, Some(1)), (3, Some(1))], true);
        check(&[(1, Some(1)), (2, Some(3)), (3, None)], false);
        check(&[(1, Some(1)), (4, Some(1)), (5, Some(1))], false);
    }
}
