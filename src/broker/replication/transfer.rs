//! Leader transfer: another replica takes over while all is well, because this node stops or that one is preferred.

use std::time::Duration;

use corelog_base::{GroupId, Member, Monotonic};
use corelog_consensus::In;

use super::cx::{Cx, Driver};
use crate::replica::{begin_transfer, end_transfer, is_quiet};
use crate::view::View;

/// How long a planned stop waits for other nodes to lead.
const HAND_OVER_MAX: Duration = Duration::from_secs(20);
/// So many partitions change their leader at a time, or a part of them if there are very many: each stands still only
/// for as long as these take.
const SLICE_MIN: usize = 16;
const SLICES_MAX: usize = 100;
/// How long batches under way may take to commit, before their partition goes without them.
const QUIET_WAIT: Duration = Duration::from_millis(100);
/// How long the partitions may take that no node took over in their slice.
const LEFT_MAX: Duration = Duration::from_secs(2);
/// How long another node may take to lead.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// Between two checks for a new leader.
const LOOK: Duration = Duration::from_millis(1);

/// Before a planned stop: other nodes take over what this core leads, so that clients notice no election.
pub(crate) async fn hand_over(core: &impl Driver) {
    let rt = core.rt();
    let until = rt.now() + HAND_OVER_MAX;
    let led = core.replicate(|cx| transferable(&cx.view));
    let slice = SLICE_MIN.max(led.len().div_ceil(SLICES_MAX));
    let mut is_anybody_there = false;
    for groups in led.chunks(slice) {
        let given = groups.iter().map(|group| (*group, None)).collect();
        // If no node takes any of them, no node is there.
        let is_taken = run(core, given).await;
        is_anybody_there |= is_taken;
        if !is_taken || rt.now() >= until {
            break;
        }
    }
    // The rest goes at once, because the listeners may close soon.
    core.replicate(|cx| cx.fx.inputs.push(In::GiveUpAll));
    let until = rt.now() + LEFT_MAX;
    while is_anybody_there && rt.now() < until && count_moved(core, &led) < led.len() {
        rt.sleep(LOOK).await;
    }
}

/// Transfers each of these groups to the replica with this id, or to any. Requests wait meanwhile. Returns whether any
/// group has another leader now.
pub(crate) async fn run(core: &impl Driver, given: Vec<(GroupId, Option<u64>)>) -> bool {
    let groups: Vec<GroupId> = given.iter().map(|(group, _)| *group).collect();
    let rt = core.rt();
    let began = core.rt().now();
    core.step_replicas(&groups, |replica, _| begin_transfer(replica));
    while rt.now().since(began) < TRANSFER_MAX && count_moved(core, &groups) < groups.len() {
        core.replicate(|cx| offer(cx, &given, began));
        rt.sleep(LOOK).await;
    }
    core.step_replicas(&groups, end_transfer);
    count_moved(core, &groups) > 0
}

/// The partitions that this core leads and that have a voter on another node.
fn transferable(view: &View<'_>) -> Vec<GroupId> {
    let replicated = view.replicas.values().filter(|r| !r.assigned.is_lone());
    let has_other_voter = |group: &GroupId| {
        let is_other = |voter: &Member| voter.node != view.node;
        let configuration = view.consensus.configuration(*group);
        configuration.is_some_and(|configuration| configuration.voters.iter().any(is_other))
    };
    let groups = replicated.map(|replica| replica.assigned.group);
    groups
        .filter(has_other_voter)
        .filter(|group| view.leads(*group))
        .collect()
}

/// How many of these groups another node leads.
fn count_moved(core: &impl Driver, groups: &[GroupId]) -> usize {
    core.replicate(|cx| {
        let leaders = groups
            .iter()
            .filter_map(|group| cx.view.leadership(*group).leader);
        leaders.filter(|leader| *leader != cx.view.node).count()
    })
}

/// Asks consensus to transfer the groups that are still led here and have no batch under way. A follower takes over only
/// if it is close behind, so this is repeated.
fn offer(cx: &mut Cx<'_>, given: &[(GroupId, Option<u64>)], began: Monotonic) {
    let view = cx.view;
    let is_late = view.now().since(began) > QUIET_WAIT;
    let ready = given.iter().filter(|(group, _)| {
        let replica = view.replicas.get(group);
        let is_quiet = is_late || replica.is_none_or(|replica| is_quiet(replica));
        is_quiet && view.leads(*group)
    });
    cx.fx.inputs.extend(ready.map(|(group, to)| match *to {
        Some(to) => In::Transfer { group: *group, to },
        None => In::GiveUp { group: *group },
    }));
}
