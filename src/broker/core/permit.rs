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

use corelog_base::GroupId;
use corelog_rt::timeout;

use super::core::Core;
use super::{controller, peers};
use crate::findings::{FindingKind, Subject};
use crate::message::{METADATA_CORE, Reply, Request};
use crate::metadata::quorum_read::{Witness, is_confirmed, median, wrong_clock};
use crate::remote::{Answer, Question};
use crate::replica::{Deletion, Permit};
use crate::shard::timers::{end_quorum_read, start_quorum_read};
use crate::{Error, Result};

/// How long the nodes have to answer, together. They answer from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for a controller quorum. An election takes about a second.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);

const CLOCK: FindingKind = FindingKind::warning("clock");

/// Gets a permit in the background, and lets these replicas delete. Called by the clock. A replica that gets no permit
/// asks again in its next round.
pub(super) fn renew(here: &Rc<Core>, due: Vec<(GroupId, Deletion)>) {
    if !here.shard.with(|shard| start_quorum_read(shard, due.len())) {
        return;
    }
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        let permit = read(&core).await.filter(|_| !core.stopping());
        core.run(|shard, fx| end_quorum_read(shard, permit, due, fx));
    });
}

/// Waits until this node has all metadata that was committed when it was called.
///
/// # Errors
/// `TimedOut` if there is no controller quorum, or this node is cut off from it.
pub(crate) async fn wait_for_permit(here: &Rc<Core>) -> Result<()> {
    let until = here.rt.now() + QUORUM_WAIT_MAX;
    while here.view(|view| view.has_peers()) && read(here).await.is_none() {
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

async fn read(here: &Rc<Core>) -> Option<Permit> {
    let before = here.rt.wall();
    let witnesses = ask_all(here).await;
    let after = here.rt.wall();
    let quorum = controller::quorum(here).await.ok()?;
    if !is_confirmed(&quorum, &witnesses) || !controller::follow_quorum(here, &quorum).await {
        return None;
    }
    let median = median(witnesses.iter().filter_map(|witness| witness.clock))?;
    here.shard.with(|shard| {
        if here.rt.core() == METADATA_CORE {
            let finding = wrong_clock(before..after, median);
            shard.findings_mut().put(CLOCK, Subject::Node, finding);
        }
        // This node stamps records, offsets and producers by its own clock. If that one is behind, they would look old
        // by the median as soon as they are written.
        let time = median.min(shard.clock());
        Some(Permit { time })
    })
}

/// This node is one of the witnesses.
async fn ask_all(here: &Rc<Core>) -> Vec<Witness> {
    let until = here.rt.now() + ANSWER_MAX;
    let mut others = here.other_nodes();
    here.view(|view| {
        // A voter that has not registered yet is no node of the image.
        let voters = view.image.voters().iter().map(|voter| voter.node);
        others.extend(voters.filter(|node| *node != here.node && view.image.node(*node).is_none()));
    });
    others.retain(|node| here.can_reach(*node));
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
        let clock = here.shard.with(|shard| shard.clock());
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
