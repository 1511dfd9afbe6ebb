//! Leaderships that go to other nodes while all is well: because this one stops, or because they are preferred.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, Member, Monotonic};
use corelog_consensus::In;
use corelog_rt::Runtime;

use super::Core;
use crate::effects::Effects;
use crate::replica::{begin_pass, end_pass, is_quiet};
use crate::shard::Shard;

/// How long a planned stop waits for other nodes to lead.
const HAND_OVER_MAX: Duration = Duration::from_secs(20);
/// So many partitions change their leader at a time, or a part of them if there are very many: each stands still only
/// for as long as these take.
const SLICE_MIN: usize = 16;
const SLICES_MAX: usize = 100;
/// How long batches under way may take to commit, before their partition goes without them.
const QUIET_WAIT: Duration = Duration::from_millis(100);
/// How long those may take that nobody took in their turn.
const LEFT_MAX: Duration = Duration::from_secs(2);
/// How long another node may take to lead.
const PASS_MAX: Duration = Duration::from_millis(500);
/// Between two looks at that.
const LOOK: Duration = Duration::from_millis(1);

/// Before a planned stop: other nodes take over what this core leads, so that nobody has to notice.
pub(crate) async fn hand_over<R: Runtime>(here: &Rc<Core<R>>) {
    let until = here.rt.now() + HAND_OVER_MAX;
    let led = here.shard.with(|shard| {
        let shared = shard.replicas.values().filter(|r| !r.assigned.is_lone());
        let groups = shared.map(|replica| replica.assigned.group);
        // Others may only learn yet.
        let has_heirs = |group: &GroupId| {
            let roster = shard.consensus.roster(*group);
            let is_there = |voter: &Member| voter.node != here.node;
            roster.is_some_and(|roster| roster.voters.iter().any(is_there))
        };
        let led = groups.filter(has_heirs);
        let is_mine = |group: &GroupId| shard.leadership(*group).leader == Some(here.node);
        led.filter(is_mine).collect::<Vec<_>>()
    });
    let slice = SLICE_MIN.max(led.len().div_ceil(SLICES_MAX));
    let mut is_anybody_there = false;
    for groups in led.chunks(slice) {
        let given = groups.iter().map(|group| (*group, None)).collect();
        // If nobody takes any of them, nobody is there.
        let is_taken = pass_on(here, given).await;
        is_anybody_there |= is_taken;
        if !is_taken || here.rt.now() >= until {
            break;
        }
    }
    here.run(|_, fx| fx.inputs.push(In::GiveUpAll));
    // What is left goes at once. The doors may close soon.
    let left = if is_anybody_there {
        LEFT_MAX
    } else {
        Duration::ZERO
    };
    let until = here.rt.now() + left;
    while here.rt.now() < until && !led.iter().all(|group| is_led_elsewhere(here, *group)) {
        here.rt.sleep(LOOK).await;
    }
}

fn is_led_elsewhere<R: Runtime>(here: &Core<R>, group: GroupId) -> bool {
    let leader = here.shard.with(|shard| shard.leadership(group).leader);
    leader.is_some_and(|leader| leader != here.node)
}

/// Lets other replicas lead these groups: one by its id, or any. What comes to them meanwhile waits. Returns whether
/// any has another leader now.
pub(super) async fn pass_on<R: Runtime>(
    here: &Rc<Core<R>>,
    given: Vec<(GroupId, Option<u64>)>,
) -> bool {
    let groups: Vec<GroupId> = given.iter().map(|(group, _)| *group).collect();
    let began = here.rt.now();
    here.run(|shard, fx| {
        for group in &groups {
            shard.with(*group, fx, |replica, _| begin_pass(replica));
        }
    });
    let is_led_elsewhere = |group: &GroupId| is_led_elsewhere(here, *group);
    while here.rt.now().since(began) < PASS_MAX && !groups.iter().all(is_led_elsewhere) {
        here.run(|shard, fx| give(shard, &given, began, fx));
        here.rt.sleep(LOOK).await;
    }
    here.run(|shard, fx| {
        for group in &groups {
            shard.with(*group, fx, end_pass);
        }
    });
    groups.iter().any(is_led_elsewhere)
}

/// Gives those away that are still led here and have nothing under way. A member takes over only if it is close behind,
/// so this is repeated.
fn give<R: Runtime>(
    shard: &Shard<R>,
    given: &[(GroupId, Option<u64>)],
    began: Monotonic,
    fx: &mut Effects,
) {
    let is_late = shard.site.rt.now().since(began) > QUIET_WAIT;
    let ready = given.iter().filter(|(group, _)| {
        let replica = shard.replicas.get(group);
        let is_quiet = is_late || replica.is_none_or(|replica| is_quiet(replica));
        is_quiet && shard.leadership(*group).leader == Some(shard.site.node)
    });
    fx.inputs.extend(ready.map(|(group, to)| match *to {
        Some(to) => In::Transfer { group: *group, to },
        None => In::GiveUp { group: *group },
    }));
}
