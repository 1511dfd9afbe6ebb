//! The background loops of one core: log events, consensus, ticks, and upkeep.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::GroupId;
use corelog_consensus::ConsensusInput;
use corelog_rt::ReusableTimer;

use super::core::Core;
use super::{announce, clock_file, controller, disk_report, permit, tier, witness};
use crate::health::outages::OutageLogger;
use crate::repair::kept_logs;
use crate::replication::{REPORT_RETRY_INTERVAL, ReplicationDriver, transfer};
use crate::sample::YieldCounter;
use crate::shard::Shard;
use crate::step::message::METADATA_CORE;

/// The interval of the clock ticks for Raft groups with more than one voter.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// The most steps in which coordinators continue their due work after a tick.
const COORDINATOR_STEPS_MAX: usize = 32;
/// The longest time for which those steps may delay the next tick.
const COORDINATOR_STEPS_TIME_MAX: Duration = Duration::from_millis(15);
/// The interval of periodic maintenance, such as retention and expiry.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The number of partitions whose scan takes as long as one step of a [`YieldCounter`].
const PARTITIONS_PER_STEP: u64 = 16;

/// Spawns the background loops of a core. The metadata core also runs those that a node needs only
/// once.
pub(super) fn spawn(core: &Rc<Core>) {
    let rt = &core.rt;
    if rt.core() == METADATA_CORE {
        if core.view(|view| view.boot.has_peers()) {
            let task_core = Rc::clone(core);
            rt.spawn(async move { controller::catch_up_at_start(&task_core).await });
        }
        rt.spawn(clock_file::write_periodically(Rc::clone(core)));
        rt.spawn(witness::run(Rc::clone(core)));
        rt.spawn(disk_report::run(Rc::clone(core)));
    }

    rt.spawn(log_event_loop(Rc::clone(core)));
    rt.spawn(consensus_flush_loop(Rc::clone(core)));
    rt.spawn(tick_loop(Rc::clone(core)));
    rt.spawn(scrub_and_sweep(Rc::clone(core)));
    rt.spawn(upkeep_loop(Rc::clone(core)));
}

/// Passes the log's events, such as completed flushes, to the shard.
async fn log_event_loop(core: Rc<Core>) {
    loop {
        let mut events = core.log.events().await;
        core.run(|shard, effects| shard.handle_log_events(events.drain(..), effects));
        core.log.recycle_events(events);
    }
}

/// Collects the outputs of consensus after every other ready task has run, so that the proposals of
/// one turn share their appends and messages. This does not flush the disk.
async fn consensus_flush_loop(core: Rc<Core>) {
    // Most deadlines are 100 ms away. An earlier one that has passed costs one extra poll.
    let timer = ReusableTimer::new(&core.rt);
    loop {
        let notified = core.proposals_ready.notified();
        match core.shard.with(|shard| shard.flush_due()) {
            // A notification and a timeout both mean that there is work.
            Some(due) => drop(timer.timeout_at(due, notified).await),
            None => notified.await,
        }

        core.run(Shard::flush_consensus);
        core.step_replication(|cx| cx.state.free_windows(&cx.view));
    }
}

/// Advances the timers of the shard and of replication on each tick. Also repeats missed
/// announcements, and reports reassignments to the controller.
async fn tick_loop(core: Rc<Core>) {
    loop {
        core.rt.sleep(TICK_INTERVAL).await;

        core.run(Shard::tick);
        core.step_replication(|cx| cx.state.tick(&cx.view, &core.log));
        announce::announce_to_stale_nodes(&core);

        for report in core.step_replication(|cx| cx.state.reassignment_reports(&cx.view)) {
            let task_core = Rc::clone(&core);
            core.rt.spawn(async move {
                // Ignore the result, because a later tick repeats a failed report.
                let _ =
                    controller::send_admin_request(&task_core, report, REPORT_RETRY_INTERVAL).await;
            });
        }

        continue_coordinators(&core).await;
    }
}

/// Runs the due work that the coordinators have left in a tick. Other tasks run between its steps.
async fn continue_coordinators(core: &Rc<Core>) {
    let start = core.rt.now();
    for _ in 0..COORDINATOR_STEPS_MAX {
        let has_time = core.rt.now().since(start) < COORDINATOR_STEPS_TIME_MAX;
        if !has_time || !core.shard.with(|shard| shard.has_due_coordinator()) {
            return;
        }

        core.rt.yield_now().await;
        core.run(Shard::tick_coordinators);
    }
}

/// Runs the periodic maintenance: retention, expiry, ISR announcements and preferred leader
/// election.
async fn upkeep_loop(core: Rc<Core>) {
    let mut outages = OutageLogger::default();
    loop {
        core.rt.sleep(UPKEEP_INTERVAL).await;

        if core.rt.core() == METADATA_CORE {
            core.view(|view| outages.log_changes(view, |node| core.peers.has_connection_to(node)));
        }

        // Each of the following parts may scan all partitions.
        let partition_count = core.view(|view| view.image.partition_count());
        let scan_steps = usize::try_from(partition_count / PARTITIONS_PER_STEP).unwrap_or(0);
        let mut yields = YieldCounter::default();

        let due_deletions = core.run(Shard::upkeep);
        permit::renew_in_background(&core, due_deletions);
        yields.step(&core.rt, scan_steps).await;

        core.run(Shard::observe_cluster);
        yields.step(&core.rt, scan_steps).await;

        announce::announce_isr_changes(&core);
        transfer_to_preferred_leaders(&core);
        tier::start_once_configured(&core);
    }
}

/// Starts a task that transfers leaderships from this core to their preferred replicas, if any are
/// due.
fn transfer_to_preferred_leaders(core: &Rc<Core>) {
    let Some(gate_guard) = core.gate.enter() else {
        return;
    };

    let mut transfers = core.step_replication(|cx| cx.state.preferred_transfers(&cx.view));
    // The metadata has no replica that would hold its requests meanwhile.
    for (group, successor) in transfers.extract_if(.., |(group, _)| *group == GroupId::METADATA) {
        let transfer = successor.map(|to| ConsensusInput::TransferLeadership { group, to });
        core.run(|_, effects| effects.consensus_inputs.extend(transfer));
    }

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
        core.rt.sleep(UPKEEP_INTERVAL).await;
    }

    core.log.start_scrubber();
    kept_logs::sweep(&core).await;
}
