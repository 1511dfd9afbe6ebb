//! The loops of one core: log events, proposals, the clock, and upkeep.

use std::rc::Rc;
use std::time::Duration;

use corelog_rt::{Runtime, timeout};

use super::{Core, controller, copies, feed, kept, layout, leaders, moves, peers, permit, steps};
use crate::message::METADATA_CORE;
use crate::returns::Returns;

/// How often replicas of more than one voter hear the clock.
const TICK: Duration = Duration::from_millis(50);
/// How often retention, expiry and the like are looked after.
const UPKEEP: Duration = Duration::from_secs(1);

pub(crate) fn spawn<R: Runtime>(here: &Rc<Core<R>>) {
    if here.rt.core() == METADATA_CORE && here.shard.with(|shard| shard.boot.has_peers()) {
        let core = Rc::clone(here);
        here.rt
            .spawn(async move { controller::catch_up(&core).await });
    }
    if here.rt.core() == METADATA_CORE {
        let core = Rc::clone(here);
        here.rt
            .spawn(async move { layout::warn_of_level(&core).await });
    }
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        loop {
            let events = core.log.events().await;
            core.run(|shard, fx| steps::log_events(shard, events, fx));
        }
    });
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        loop {
            let notified = core.proposals.notified();
            match core.shard.with(|shard| shard.flush_due) {
                // Whether it was notified or the time is up: something is to be done.
                Some(due) => {
                    let left = due.since(core.rt.now());
                    let _ = timeout(&core.rt, left, notified).await;
                }
                None => notified.await,
            }
            core.run(|shard, fx| steps::flush(shard, fx));
            feed::go_on(&core);
        }
    });
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        let mut told = moves::Told::default();
        loop {
            core.rt.sleep(TICK).await;
            core.run(|shard, fx| steps::tick(shard, fx));
            feed::tick(&core);
            peers::tell_missed(&core);
            moves::tell_done(&core, &mut told);
        }
    });
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        // Nobody mends a group that has no replica yet.
        while !core.shard.with(|shard| shard.boot.is_complete()) {
            core.rt.sleep(UPKEEP).await;
        }
        core.log.look_for_damage();
        kept::sweep(&core).await;
    });
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        let mut returns = Returns::default();
        loop {
            core.rt.sleep(UPKEEP).await;
            let due = core.run(|shard, fx| steps::upkeep(shard, fx));
            permit::renew(&core, due);
            controller::look_after(&core);
            copies::look_at_copies(&core);
            leaders::give_back(&core, &mut returns);
        }
    });
}
