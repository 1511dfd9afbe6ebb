//! The loops of one core: log events, consensus, the clock, and upkeep.

use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::LEVEL_OF_SAFETY_RULES;
use corelog_rt::timeout;

use super::core::Core;
use super::{announce, clock_file, controller, disk_report, permit, witness};
use crate::health::cluster::level_warning;
use crate::health::outages::Outages;
use crate::repair::kept;
use crate::replication::{Driver, REPORT_EVERY, transfer};
use crate::shard::{self, timers};
use crate::step::message::METADATA_CORE;

/// How often replicas of more than one voter hear the clock.
const TICK: Duration = Duration::from_millis(50);
/// How often retention, expiry and the like are looked after.
const UPKEEP: Duration = Duration::from_secs(1);

pub(super) fn spawn(here: &Rc<Core>) {
    let rt = &here.rt;
    let core = || Rc::clone(here);
    if rt.core() == METADATA_CORE {
        if here.view(|view| view.boot.has_peers()) {
            let core = core();
            rt.spawn(async move { controller::catch_up(&core).await });
        }
        rt.spawn(warn_of_level(core()));
        rt.spawn(clock_file::keep(core()));
        rt.spawn(witness::run(core()));
        rt.spawn(disk_report::run(core()));
    }
    rt.spawn(log_events(core()));
    rt.spawn(flushes(core()));
    rt.spawn(ticks(core()));
    rt.spawn(scrub_and_sweep(core()));
    rt.spawn(upkeep(core()));
}

async fn log_events(here: Rc<Core>) {
    loop {
        let events = here.log.events().await;
        here.run(|shard, fx| shard::log_events(shard, events, fx));
    }
}

/// Takes the outputs of consensus after every other task that was ready has had its turn.
async fn flushes(here: Rc<Core>) {
    loop {
        let notified = here.proposals.notified();
        match here.shard.with(|shard| shard.flush_due()) {
            // Whether it was notified or the time is up: something is to be done.
            Some(due) => drop(timeout(&here.rt, due.since(here.rt.now()), notified).await),
            None => notified.await,
        }
        here.run(shard::flush);
        here.replicate(|cx| cx.state.free_windows(&cx.view));
    }
}

async fn ticks(here: Rc<Core>) {
    loop {
        here.rt.sleep(TICK).await;
        here.run(timers::tick);
        here.replicate(|cx| cx.state.tick(&cx.view, &here.log));
        announce::tell_missed(&here);
        for report in here.replicate(|cx| cx.state.reassignment_reports(&cx.view)) {
            let core = Rc::clone(&here);
            // A report that fails is made again.
            here.rt
                .spawn(async move { drop(controller::admin(&core, report, REPORT_EVERY).await) });
        }
    }
}

async fn upkeep(here: Rc<Core>) {
    let mut outages = Outages::default();
    loop {
        here.rt.sleep(UPKEEP).await;
        if here.rt.core() == METADATA_CORE {
            here.view(|view| outages.log_changes(view));
        }
        let due = here.run(timers::upkeep);
        permit::renew(&here, due);
        here.run(timers::look_after_cluster);
        announce::tell_isr(&here);
        elect_preferred(&here);
    }
}

fn elect_preferred(here: &Rc<Core>) {
    let Some(pass) = here.gate.enter() else {
        return;
    };
    let given = here.replicate(|cx| cx.state.preferred_transfers(&cx.view));
    if !given.is_empty() {
        let core = Rc::clone(here);
        here.rt.spawn(async move {
            transfer::run(&core, given).await;
            drop(pass);
        });
    }
}

async fn scrub_and_sweep(here: Rc<Core>) {
    // A group can't be repaired before its replica has started.
    while !here.view(|view| view.boot.is_complete()) {
        here.rt.sleep(UPKEEP).await;
    }
    here.log.start_scrubber();
    kept::sweep(&here).await;
}

/// Logs once that the feature level is not finalized.
async fn warn_of_level(here: Rc<Core>) {
    while here.view(|view| view.image.level()) < LEVEL_OF_SAFETY_RULES {
        if let Some(warning) = here.view(level_warning) {
            return tracing::warn!("{warning}");
        }
        here.rt.sleep(UPKEEP).await;
    }
}
