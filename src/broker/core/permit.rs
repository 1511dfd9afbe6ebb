//! The quorum read of the metadata. It grants the permit to delete and the lease on topic names,
//! and compares the nodes' clocks.
//!
//! The read writes nothing:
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
//!
//! A node that is alone queries nobody. A node that listens for peers gets no permit in its first
//! two redial intervals.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_cluster::MetadataImage;
use corelog_rt::timeout;

use super::core::Core;
use super::{controller, peers};
use crate::api::QuorumStatus;
use crate::metadata::quorum_read::{
    QuorumReadResponse, is_controller_confirmed, majority_agrees_on_controller,
    majority_agrees_on_time, member_nodes,
};
use crate::remote::{PeerRequest, PeerResponse};
use crate::replica::{DeletionPermit, DeletionPlan};
use crate::step::message::{METADATA_CORE, ShardReply};
use crate::step::shard_requests;
use crate::{Error, Result};

/// How long a quorum read waits for the responses of all nodes together. They respond from memory.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for a controller quorum. An election takes about a second.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long failed quorum reads for the lease on topic names are retried.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(4);
/// The pause after a failed quorum read.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A predicate that returns `true` once a quorum read need not wait for the remaining nodes.
type HasEnoughResponses = fn(&MetadataImage, &[QuorumReadResponse]) -> bool;

/// Starts a quorum read in the background, if one is due, and lets `due_deletions` proceed if it
/// succeeds. Called by the upkeep loop. A replica that gets no permit tries again in its next
/// round.
pub(super) fn renew_in_background(core: &Rc<Core>, due_deletions: Vec<(GroupId, DeletionPlan)>) {
    let is_started = core.shard.with(|shard| shard.start_quorum_read(due_deletions.len()));
    if !is_started {
        return;
    }

    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        let mut permit = quorum_read(&task_core).await;
        if task_core.is_shutting_down() {
            permit = None;
        }
        task_core.run(|shard, effects| shard.end_quorum_read(permit, due_deletions, effects));
    });
}

/// Waits until a quorum read confirms that this node has all metadata that was committed before the
/// call.
///
/// # Errors
/// `TimedOut` if there is no controller quorum, or this node is cut off from it.
pub(crate) async fn wait_for_permit(core: &Rc<Core>) -> Result<()> {
    let deadline = core.rt.now() + QUORUM_WAIT_MAX;
    while core.view(|view| view.has_peers()) {
        if quorum_read(core).await.is_some() {
            break;
        }

        if core.is_shutting_down() {
            return Err(Error::Stopping);
        }
        if core.rt.now() >= deadline {
            return Err(Error::TimedOut);
        }
        core.rt.sleep(RETRY_INTERVAL).await;
    }

    Ok(())
}

/// Ensures that this core holds the lease on topic names, and renews it by a quorum read if needed.
/// Returns `false` if no controller quorum confirms the lease.
///
/// After `true`, each name in this core's image maps to the topic that had it at the call, or to a
/// later topic, or the name is unused in the cluster.
pub(crate) async fn ensure_name_lease(core: &Rc<Core>) -> bool {
    let called_at = core.rt.now();
    let is_held = || core.shard.with(|shard| shard.name_lease_mut().covers(called_at));
    if !core.view(|view| view.has_peers()) || is_held() {
        return true;
    }

    let renewal_lock = core.shard.with(|shard| shard.name_lease_mut().renewal_lock());
    let renewing = async {
        // One request renews the lease for all that wait.
        let _guard = renewal_lock.take(1).await;
        while !is_held() && !core.is_shutting_down() {
            if renew_lease(core).await {
                break;
            }

            // Once the outage is longer than an election, refuse requests at once. Heartbeats wait
            // behind them on their connections.
            let failing_for = core
                .shard
                .with(|shard| shard.name_lease_mut().record_failure(called_at, core.rt.now()));
            if failing_for >= LEASE_WAIT_MAX {
                break;
            }
            core.rt.sleep(RETRY_INTERVAL).await;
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
        poll_members_and_clocks(core, majority_agrees_on_time).await;
    }
}

/// Performs one quorum read of the metadata, and returns the permit to delete. Returns `None` if no
/// majority confirms the controller, this node does not catch up, or the members have changed.
pub(super) async fn quorum_read(core: &Rc<Core>) -> Option<DeletionPermit> {
    let started = core.rt.now();
    // The predicate never ends the poll early, so each reachable member can respond.
    let witnesses = poll_members_and_clocks(core, |_, _| false).await;
    let polled_members = core.view(|view| member_nodes(view.image));

    let quorum = controller::describe_quorum(core).await.ok()?;
    if !is_controller_confirmed(&quorum, &witnesses) {
        return None;
    }
    if !finish_quorum_read(core, &quorum, started).await {
        return None;
    }

    let now = core.rt.now();
    let wall = core.rt.wall();
    let time = core.shard.with(|shard| shard.env().clock.agreed_time(now, wall));

    // Catching up may have changed the members. A majority of the old members need not be one of
    // the new.
    if core.view(|view| member_nodes(view.image)) != polled_members {
        return None;
    }
    Some(DeletionPermit { time })
}

/// Renews the lease on topic names by a quorum read that waits only for a majority. Returns whether
/// it has succeeded.
async fn renew_lease(core: &Rc<Core>) -> bool {
    let started = core.rt.now();
    let witnesses = poll_members(core, majority_agrees_on_controller).await;

    match controller::describe_quorum(core).await {
        Ok(quorum) if is_controller_confirmed(&quorum, &witnesses) => {
            finish_quorum_read(core, &quorum, started).await
        }
        // The real voters may differ from those in the image, so wait for all nodes.
        Ok(_) => quorum_read(core).await.is_some(),
        Err(_) => false,
    }
}

/// Catches up to the high watermark of `quorum`, and renews the lease from the time `started`.
/// Returns `false` on a timeout.
async fn finish_quorum_read(core: &Rc<Core>, quorum: &QuorumStatus, started: Monotonic) -> bool {
    let is_caught_up = controller::catch_up_to_quorum(core, quorum).await;
    if is_caught_up {
        core.shard.with(|shard| shard.name_lease_mut().renew(started));
    }
    is_caught_up
}

/// Polls the members as [`poll_members`] does, and passes their times to this core's clock.
async fn poll_members_and_clocks(
    core: &Rc<Core>,
    is_enough: HasEnoughResponses,
) -> Vec<QuorumReadResponse> {
    let before = core.rt.wall();
    let witnesses = poll_members(core, is_enough).await;
    let local_time_range = before..core.rt.wall();

    core.shard.with(|shard| shard.update_cluster_time(&witnesses, local_time_range));
    witnesses
}

/// Requests from each reachable member, including this node, its view of the controller and its
/// time. Returns the responses once all have arrived, `is_enough` holds, or the time is up.
async fn poll_members(core: &Rc<Core>, is_enough: HasEnoughResponses) -> Vec<QuorumReadResponse> {
    let deadline = core.rt.now() + RESPONSE_WAIT_MAX;
    let mut others = core.view(|view| member_nodes(view.image));
    others.retain(|node| *node != core.node && core.can_reach(*node));

    let mut pending = Vec::new();
    for node in others {
        if let Some(sent) = peers::send_request(core, node, METADATA_CORE, PeerRequest::Quorum) {
            pending.push((node, sent));
        }
    }

    let mut witnesses = Vec::new();
    let local_reply = core.call(METADATA_CORE, shard_requests::Quorum, RESPONSE_WAIT_MAX);
    if let Ok(quorum) = local_reply.await {
        let clock = core.shard.with(|shard| shard.time_to_report());
        witnesses.push(QuorumReadResponse::new(core.node, &quorum, Some(clock)));
    }

    let collect_responses = poll_fn(|cx| {
        pending.retain_mut(|(node, receiver)| {
            let Poll::Ready(reply) = Pin::new(receiver).poll(cx) else {
                return true;
            };
            if let Some(ShardReply::Remote(PeerResponse::Quorum(quorum, clock))) = reply {
                witnesses.push(QuorumReadResponse::new(*node, &quorum, clock));
            }
            false
        });

        if pending.is_empty() || core.view(|view| is_enough(view.image, &witnesses)) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });

    // After a timeout, the caller decides by the responses that have arrived.
    let _ = timeout(&core.rt, deadline.since(core.rt.now()), collect_responses).await;
    witnesses
}
