//! The background loops of one core: log events, consensus, ticks, and upkeep.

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

/// The interval of the clock ticks for Raft groups with more than one voter.
const TICK/*>TICK_INTERVAL*/: Duration = Duration::from_millis(50);
/// The interval of periodic maintenance, such as retention and expiry.
const UPKEEP/*>UPKEEP_INTERVAL*/: Duration = Duration::from_secs(1);

/// Spawns the background loops of a core. The metadata core also runs those that a node needs only
/// once.
pub(super) fn spawn(core: &Rc<Core>) {
    let rt = &core.rt;
    let clone_core = || Rc::clone(core);
    if rt.core() == METADATA_CORE {
        if core.view(|view| view.boot.has_peers()) {
            let task_core = clone_core();
            rt.spawn(async move { controller::catch_up(&task_core).await });
        }
        rt.spawn(warn_of_level(clone_core()));
        rt.spawn(clock_file::keep(clone_core()));
        rt.spawn(witness::run(clone_core()));
        rt.spawn(disk_report::run(clone_core()));
    }
    rt.spawn(log_events(clone_core()));
    rt.spawn(flushes(clone_core()));
    rt.spawn(ticks(clone_core()));
    rt.spawn(scrub_and_sweep(clone_core()));
    rt.spawn(upkeep(clone_core()));
}

/// Passes the log's events, such as completed flushes, to the shard.
async fn log_events/*>log_event_loop*/(core: Rc<Core>) {
    loop {
        let events = core.log.events().await;
        core.run(|shard, effects| shard::log_events(shard, events, effects));
    }
}

/// Collects the outputs of consensus after every other ready task has run, so that the proposals of
/// one turn share their appends and messages. This does not flush the disk.
async fn flushes/*>consensus_flush_loop*/(core: Rc<Core>) {
    loop {
        let notified = core.proposals.notified();
        match core.shard.with(|shard| shard.flush_due()) {
            // A notification and a timeout both mean that there is work.
            Some(due) => drop(timeout(&core.rt, due.since(core.rt.now()), notified).await),
            None => notified.await,
        }
        core.run(shard::flush);
        core.replicate(|cx| cx.state.free_windows(&cx.view));
    }
}

/// Advances the timers of the shard and of replication on each tick. Also repeats missed
/// announcements, and reports reassignments to the controller.
async fn ticks/*>tick_loop*/(core: Rc<Core>) {
    loop {
        core.rt.sleep(TICK).await;
        core.run(timers::tick);
        core.replicate(|cx| cx.state.tick(&cx.view, &core.log));
        announce::tell_missed(&core);
        for report in core.replicate(|cx| cx.state.reassignment_reports(&cx.view)) {
            let task_core = Rc::clone(&core);
            // Ignore the result, because a later tick repeats a failed report.
            core.rt
                .spawn(async move { drop(controller::admin(&task_core, report, REPORT_EVERY).await) });
        }
    }
}

/// Runs the periodic maintenance: retention, expiry, ISR announcements and preferred leader
/// election.
async fn upkeep/*>upkeep_loop*/(core: Rc<Core>) {
    let mut outages = Outages::default();
    loop {
        core.rt.sleep(UPKEEP).await;
        if core.rt.core() == METADATA_CORE {
            core.view(|view| outages.log_changes(view));
        }
        let due_deletions = core.run(timers::upkeep);
        permit::renew(&core, due_deletions);
        core.run(timers::look_after_cluster);
        announce::tell_isr(&core);
        elect_preferred(&core);
    }
}

/// Starts a task that transfers leaderships from this core to their preferred replicas, if any are
/// due.
fn elect_preferred/*>transfer_to_preferred_leaders*/(core: &Rc<Core>) {
    let Some(gate_guard) = core.gate.enter() else {
        return;
    };
    let transfers = core.replicate(|cx| cx.state.preferred_transfers(&cx.view));
    if !transfers.is_empty() {
        let task_core = Rc::clone(core);
        core.rt.spawn(async move {
            transfer::run(&task_core, transfers).await;
            drop(gate_guard);
        });
    }
}

/// Waits until the metadata is complete, starts the scrubber, and then sweeps the old logs that
/// were set aside.
async fn scrub_and_sweep(core: Rc<Core>) {
    // A group can't be repaired before its replica has started.
    while !core.view(|view| view.boot.is_complete()) {
        core.rt.sleep(UPKEEP).await;
    }
    core.log.start_scrubber();
    kept::sweep(&core).await;
}

/// Logs once that the feature level is not finalized.
async fn warn_of_level/*>warn_if_not_finalized*/(core: Rc<Core>) {
    while core.view(|view| view.image.level()) < LEVEL_OF_SAFETY_RULES {
        if let Some(warning) = core.view(level_warning) {
            return tracing::warn!("{warning}");
        }
        core.rt.sleep(UPKEEP).await;
    }
}
