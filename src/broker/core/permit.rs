//! The quorum read of the metadata. It grants the permit to delete and the lease on topic names,
//! and compares the nodes' clocks.
//!
//! The read writes nothing, and uses only requests that every released version supports:
//!
//! 1. Each node reports which node it considers the controller.
//! 2. The controller reports its high watermark and its voters. A majority of these voters must
//!    have named it in step 1.
//! 3. This node waits until it has applied the metadata up to that high watermark.
//!
//! Suppose that another controller committed a change in term 7, before the read. Then a majority
//! had reached term 7, and one of these voters has named the controller of step 2. So that
//! controller leads term 8 or a later one, and has the change. A controller that has not noticed
//! its replacement finds no majority.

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

/// How long a quorum read waits for the responses of all nodes together. They respond from memory.
const ANSWER_MAX/*>RESPONSE_WAIT_MAX*/: Duration = Duration::from_secs(1);
/// How long a request waits for a controller quorum. An election takes about a second.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long failed quorum reads for the lease on topic names are retried.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(4);
/// The pause after a failed quorum read.
const RETRY/*>RETRY_INTERVAL*/: Duration = Duration::from_millis(50);

/// A predicate that returns `true` once a quorum read need not wait for the remaining nodes.
type Enough/*>HasEnoughResponses*/ = fn(&Image, &[Witness]) -> bool;

/// Starts a quorum read in the background, if one is due, and lets `due_deletions` proceed if it
/// succeeds. Called by the upkeep loop. A replica that gets no permit tries again in its next
/// round.
pub(super) fn renew/*>renew_in_background*/(core: &Rc<Core>, due_deletions: Vec<(GroupId, Deletion)>) {
    if !core.shard.with(|shard| start_quorum_read(shard, due_deletions.len())) {
        return;
    }
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        let permit = read(&task_core).await.filter(|_| !task_core.stopping());
        task_core.run(|shard, effects| end_quorum_read(shard, permit, due_deletions, effects));
    });
}

/// Waits until a quorum read confirms that this node has all metadata that was committed before the
/// call.
///
/// # Errors
/// `TimedOut` if there is no controller quorum, or this node is cut off from it.
pub(crate) async fn wait_for_permit(core: &Rc<Core>) -> Result<()> {
    let deadline = core.rt.now() + QUORUM_WAIT_MAX;
    while core.view(|view| view.has_peers()) && read(core).await.is_none() {
        if core.stopping() {
            return Err(Error::Stopping);
        }
        if core.rt.now() >= deadline {
            return Err(Error::TimedOut);
        }
        core.rt.sleep(RETRY).await;
    }
    Ok(())
}

/// Ensures that this core holds the lease on topic names, and renews it by a quorum read if needed.
/// Returns `false` if no controller quorum confirms the lease.
///
/// After `true`, each name in this core's image maps to the topic that had it at the call, or to a
/// later topic, or the name is unused in the cluster.
pub(crate) async fn hold_lease/*>ensure_name_lease*/(core: &Rc<Core>) -> bool {
    let called_at = core.rt.now();
    let is_held = || core.shard.with(|shard| shard.lease_mut().covers(called_at));
    if !core.view(|view| view.has_peers()) || is_held() {
        return true;
    }
    let turn = core.shard.with(|shard| shard.lease_mut().turn());
    let renewing = async {
        // One request renews the lease for all that wait.
        let _turn = turn.take(1).await;
        while !is_held() && !core.stopping() && !renew_lease(core).await {
            // Once the outage is longer than an election, refuse requests at once. Heartbeats wait
            // behind them on their connections.
            let failing_for = core
                .shard
                .with(|shard| shard.lease_mut().miss(called_at, core.rt.now()));
            if failing_for >= LEASE_WAIT_MAX {
                break;
            }
            core.rt.sleep(RETRY).await;
        }
    };
    // Boxed, so that the future of a request with a lease stays small.
    let _ = timeout(&core.rt, QUORUM_WAIT_MAX, Box::pin(renewing)).await;
    is_held()
}

/// Compares this core's clock with those of the other nodes. Called before the core serves, because
/// its clock may be behind, and its stored time old or missing.
pub(crate) async fn compare_clocks(core: &Rc<Core>) {
    if core.view(|view| view.has_peers()) {
        ask_clocks(core, has_one_time).await;
    }
}

/// Performs one quorum read of the metadata, and returns the permit to delete. Returns `None` if no
/// majority confirms the controller, this node does not catch up, or the members have changed.
async fn read/*>quorum_read*/(core: &Rc<Core>) -> Option<Permit> {
    let started = core.rt.now();
    let witnesses = ask_clocks(core, |_, _| false).await;
    let polled_members = core.view(|view| members(view.image));
    let quorum = controller::quorum(core).await.ok()?;
    if !is_confirmed(&quorum, &witnesses) || !catch_up(core, &quorum, started).await {
        return None;
    }
    let now = core.rt.now();
    let wall = core.rt.wall();
    let time = core
        .shard
        .with(|shard| shard.site().clock.read_agreed(now, wall));
    // Catching up may have changed the members. A majority of the old members need not be one of
    // the new.
    core.view(|view| members(view.image) == polled_members)
        .then_some(Permit { time })
}

/// Renews the lease on topic names by a quorum read that waits only for a majority. Returns whether
/// it has succeeded.
async fn renew_lease(core: &Rc<Core>) -> bool {
    let started = core.rt.now();
    let witnesses = ask_all(core, has_one_controller).await;
    match controller::quorum(core).await {
        Ok(quorum) if is_confirmed(&quorum, &witnesses) => catch_up(core, &quorum, started).await,
        // The real voters may differ from those in the image, so wait for all nodes.
        Ok(_) => read(core).await.is_some(),
        Err(_) => false,
    }
}

/// Catches up to the high watermark of `quorum`, and renews the lease from the time `started`.
/// Returns `false` on a timeout.
async fn catch_up/*>finish_quorum_read*/(core: &Rc<Core>, quorum: &Quorum, started: Monotonic) -> bool {
    let is_caught_up = controller::follow_quorum(core, quorum).await;
    if is_caught_up {
        core.shard.with(|shard| shard.lease_mut().renew(started));
    }
    is_caught_up
}

/// Polls the members as [`ask_all`] does, and passes their times to this core's clock.
async fn ask_clocks/*>poll_members_and_clocks*/(core: &Rc<Core>, is_enough: Enough) -> Vec<Witness> {
    let before = core.rt.wall();
    let witnesses = ask_all(core, is_enough).await;
    let local_time_range = before..core.rt.wall();
    core.shard
        .with(|shard| clocks::hear(shard, &witnesses, local_time_range));
    witnesses
}

/// Requests from each reachable member, including this node, its view of the controller and its
/// time. Returns the responses once all have arrived, `is_enough` holds, or the time is up.
async fn ask_all/*>poll_members*/(core: &Rc<Core>, is_enough: Enough) -> Vec<Witness> {
    let deadline = core.rt.now() + ANSWER_MAX;
    let mut others = core.view(|view| members(view.image));
    others.retain(|node| *node != core.node && core.can_reach(*node));
    let send = |node| {
        Some((
            node,
            peers::send_request(core, node, METADATA_CORE, PeerRequest::Quorum)?,
        ))
    };
    let mut pending: Vec<_> = others.into_iter().filter_map(send).collect();
    let mut witnesses = Vec::new();
    let local_reply = core.ask_within(METADATA_CORE, Request::Quorum, ANSWER_MAX);
    if let Ok(Reply::Quorum(quorum)) = local_reply.await {
        let clock = core.shard.with(|shard| shard.told_time());
        witnesses.push(Witness::new(core.node, &quorum, Some(clock)));
    }
    let collect_responses = poll_fn(|cx| {
        pending.retain_mut(|(node, (_guard, receiver))| {
            let polled = Pin::new(receiver).poll(cx);
            if let Poll::Ready(Some(Reply::Remote(PeerResponse::Quorum(quorum, clock)))) = &polled {
                witnesses.push(Witness::new(*node, quorum, *clock));
            }
            polled.is_pending()
        });
        if pending.is_empty() || core.view(|view| is_enough(view.image, &witnesses)) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    let _ = timeout(&core.rt, deadline.since(core.rt.now()), collect_responses).await;
    witnesses
}
