//! The quorum read of the metadata. It gives the permit to delete and the lease on names, and compares the nodes' clocks.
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

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_cluster::Image;
use corelog_rt::timeout;

use super::core::Core;
use super::{controller, peers};
use crate::api::Quorum;
use crate::metadata::quorum_read::{
    Witness, has_one_controller, has_one_time, is_confirmed, members,
};
use crate::remote::{PeerRequest, PeerResponse};
use crate::replica::{Deletion, Permit};
use crate::shard::clocks;
use crate::shard::timers::{end_quorum_read, start_quorum_read};
use crate::step::message::{METADATA_CORE, Reply, Request};
use crate::{Error, Result};

/// How long the nodes have to answer, together. They answer from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for a controller quorum. An election takes about a second.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long failed reads for a lease are repeated.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_millis(50);

/// Whether the nodes that have not answered yet need not be waited for.
type Enough = fn(&Image, &[Witness]) -> bool;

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

/// True once each name in this core's image has the topic that it had at the call, or a later one, or none in the cluster.
/// False if no controller quorum confirms that.
pub(crate) async fn hold_lease(here: &Rc<Core>) -> bool {
    let called = here.rt.now();
    let is_held = || here.shard.with(|shard| shard.lease_mut().covers(called));
    if !here.view(|view| view.has_peers()) || is_held() {
        return true;
    }
    let turn = here.shard.with(|shard| shard.lease_mut().turn());
    let renewing = async {
        let _turn = turn.take(1).await;
        while !is_held() && !here.stopping() && !renew_lease(here).await {
            // Beyond an election, requests are refused at once. Heartbeats wait behind them on their connections.
            let missed = here
                .shard
                .with(|shard| shard.lease_mut().miss(called, here.rt.now()));
            if missed >= LEASE_WAIT_MAX {
                break;
            }
            here.rt.sleep(RETRY).await;
        }
    };
    // Boxed, so that the future of a request with a lease stays small.
    let _ = timeout(&here.rt, QUORUM_WAIT_MAX, Box::pin(renewing)).await;
    is_held()
}

/// Before a core serves: its clock may be behind, and its stored time old or missing.
pub(crate) async fn compare_clocks(here: &Rc<Core>) {
    if here.view(|view| view.has_peers()) {
        ask_clocks(here, has_one_time).await;
    }
}

async fn read(here: &Rc<Core>) -> Option<Permit> {
    let started = here.rt.now();
    let witnesses = ask_clocks(here, |_, _| false).await;
    let asked = here.view(|view| members(view.image));
    let quorum = controller::quorum(here).await.ok()?;
    if !is_confirmed(&quorum, &witnesses) || !catch_up(here, &quorum, started).await {
        return None;
    }
    let now = here.rt.now();
    let wall = here.rt.wall();
    let time = here
        .shard
        .with(|shard| shard.site().clock.read_agreed(now, wall));
    // A majority of fewer members may be none of the present ones.
    here.view(|view| members(view.image) == asked)
        .then_some(Permit { time })
}

/// A quorum read that waits for no more nodes than it needs.
async fn renew_lease(here: &Rc<Core>) -> bool {
    let started = here.rt.now();
    let witnesses = ask_all(here, has_one_controller).await;
    match controller::quorum(here).await {
        Ok(quorum) if is_confirmed(&quorum, &witnesses) => catch_up(here, &quorum, started).await,
        // The voters may be others than the image says.
        Ok(_) => read(here).await.is_some(),
        Err(_) => false,
    }
}

/// Step 3 of the read that was started then.
async fn catch_up(here: &Rc<Core>, quorum: &Quorum, started: Monotonic) -> bool {
    let has_all = controller::follow_quorum(here, quorum).await;
    if has_all {
        here.shard.with(|shard| shard.lease_mut().renew(started));
    }
    has_all
}

async fn ask_clocks(here: &Rc<Core>, is_enough: Enough) -> Vec<Witness> {
    let before = here.rt.wall();
    let witnesses = ask_all(here, is_enough).await;
    let own = before..here.rt.wall();
    here.shard
        .with(|shard| clocks::hear(shard, &witnesses, own));
    witnesses
}

/// This node is one of the witnesses.
async fn ask_all(here: &Rc<Core>, is_enough: Enough) -> Vec<Witness> {
    let until = here.rt.now() + ANSWER_MAX;
    let mut others = here.view(|view| members(view.image));
    others.retain(|node| *node != here.node && here.can_reach(*node));
    let ask = |node| {
        Some((
            node,
            peers::send_request(here, node, METADATA_CORE, PeerRequest::Quorum)?,
        ))
    };
    let mut asked: Vec<_> = others.into_iter().filter_map(ask).collect();
    let mut witnesses = Vec::new();
    let own = here.ask_within(METADATA_CORE, Request::Quorum, ANSWER_MAX);
    if let Ok(Reply::Quorum(found)) = own.await {
        let clock = here.shard.with(|shard| shard.told_time());
        witnesses.push(Witness::new(here.node, &found, Some(clock)));
    }
    let answers = poll_fn(|cx| {
        asked.retain_mut(|(node, (_open, receiver))| {
            let answer = Pin::new(receiver).poll(cx);
            if let Poll::Ready(Some(Reply::Remote(PeerResponse::Quorum(found, clock)))) = &answer {
                witnesses.push(Witness::new(*node, found, *clock));
            }
            answer.is_pending()
        });
        if asked.is_empty() || here.view(|view| is_enough(view.image, &witnesses)) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    let _ = timeout(&here.rt, until.since(here.rt.now()), answers).await;
    witnesses
}
