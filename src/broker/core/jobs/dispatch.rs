//! Runs the jobs of a shard: each is a task of this core.

use std::rc::Rc;
use std::time::Duration;

use corelog_rt::timeout;

use super::{aside, dead_letters, load, markers, reads, rescue};
use crate::core::controller::catch_up_metadata;
use crate::core::core::Core;
use crate::core::health;
use crate::repair::{batches, blocks, kept, scrub, segments, snapshot};
use crate::replica::heard_of_ids;
use crate::replication::catch_up;
use crate::step::job::{FlushJob, Flushed, IdsJob, Job};
use crate::step::message::{FetchReply, Reply};
use crate::{Error, Outcomes, Result};

/// The maximum number of concurrent disk reads per core for other replicas: for catch-up, snapshots
/// and repair.
pub(crate) const REPLICATION_TURNS: u64 = 16;
/// How long a reply waits for a log flush, in a cluster where another node could take over.
const FLUSH_MAX/*>FLUSH_WAIT_MAX*/: Duration = Duration::from_secs(2);

/// Runs a job as a task of this core, inside the gate, so that shutdown waits for it.
pub(crate) fn spawn(core: &Rc<Core>, job: Job) {
    let Some(gate_guard) = core.gate.enter() else {
        return refuse(core, job);
    };
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        match job {
            Job::Fetch(job) => reads::fetch(&task_core, job).await,
            Job::Offsets(job) => reads::offsets(&task_core, job).await,
            Job::AwaitFolder(job) => kept::await_folder(&task_core, job).await,
            Job::Remove(job) => kept::remove(&task_core, job).await,
            Job::Scrub(group) => scrub::run(&task_core, group).await,
            Job::Confirm(job) => scrub::confirm(&task_core, job).await,
            Job::CatchUp(job) => catch_up::run(&task_core, job).await,
            Job::Load(job) => load::run(&task_core, job).await,
            Job::Mark(job) => markers::run(&task_core, job).await,
            Job::DeadLetters(job) => dead_letters::run(&task_core, job).await,
            Job::Aside(job) => aside::run(&task_core, job).await,
            Job::Flush(job) => flush(&task_core, job).await,
            Job::Rescue(job) => rescue::run(&task_core, job).await,
            Job::SendSnapshot(job) => snapshot::send(&task_core, job).await,
            Job::InstallSnapshot(job) => snapshot::install(&task_core, job).await,
            Job::ServeSegment(job) => segments::serve(&task_core, job).await,
            Job::Ids(job) => hear_of_ids(&task_core, job).await,
            Job::RepairBlocks(group) => blocks::run(&task_core, group).await,
            Job::RepairBatches(job) => batches::run(&task_core, &job).await,
            Job::Report(reply_to) => health::report(&task_core, reply_to).await,
        }
        drop(gate_guard);
    });
}

/// Drops a job during shutdown, and sends a failure to the request that waits for it, if any.
fn refuse/*>refuse_job*/(core: &Core, job: Job) {
    let (reply_to, reply) = match job {
        Job::Fetch(job) => {
            let outcomes = stopping(job.items.len());
            let armed = job.armed;
            (job.reply_to, Reply::Fetch(FetchReply { outcomes, armed }))
        }
        Job::Offsets(job) => (job.reply_to, Reply::Offsets(stopping(job.sought.len()))),
        Job::ServeSegment(job) => (job.reply_to, Reply::Segment(Err(Error::Stopping))),
        Job::Confirm(job) => (job.reply_to, Reply::Inspected(None)),
        Job::Flush(FlushJob { to: reply_to, flushed }) => match flushed {
            Flushed::Markers(outcomes) => (reply_to, Reply::Produce(stopping(outcomes.len()))),
            Flushed::Starts(outcomes) => (reply_to, Reply::Trim(stopping(outcomes.len()))),
        },
        Job::Report(reply_to) => (reply_to, health::stopping()),
        _ => return,
    };
    core.deliver(reply_to, reply);
}

/// Returns the error `Stopping` for each part of a request.
fn stopping/*>stopping_outcomes*/<T>(part_count: usize) -> Outcomes<T> {
    (0..part_count).map(|_| Err(Error::Stopping)).collect()
}

/// Catches up with the metadata to learn all assigned producer ids, and then resumes the batch that
/// waits for them.
async fn hear_of_ids/*>catch_up_producer_ids*/(core: &Rc<Core>, job: IdsJob) {
    let is_caught_up = catch_up_metadata(core).await;
    core.run(|shard, effects| {
        shard.with(job.group, effects, |replica, cx| {
            heard_of_ids(replica, &job, is_caught_up, cx);
        });
    });
}

/// Flushes the log, and then sends the reply that had to wait until its writes were durable.
async fn flush/*>flush_and_reply*/(core: &Rc<Core>, job: FlushJob) {
    let FlushJob { to: reply_to, flushed } = job;
    let flushing = core.log.flush();
    let is_flushed = if core.other_nodes().is_empty() {
        Some(flushing.await)
    } else {
        // A stalled disk must not block a requester that a new leader could serve.
        timeout(&core.rt, FLUSH_MAX, flushing).await.ok()
    };
    let reply = match flushed {
        Flushed::Markers(outcomes) => Reply::Produce(after_flush(outcomes, is_flushed)),
        Flushed::Starts(outcomes) => Reply::Trim(after_flush(outcomes, is_flushed)),
    };
    core.deliver(reply_to, reply);
}

/// Turns the successful `outcomes` into errors unless the flush has succeeded. `is_flushed` is
/// `None` after a timeout.
fn after_flush/*>apply_flush_result*/<T>(outcomes: Outcomes<T>, is_flushed: Option<bool>) -> Outcomes<T> {
    let error = match is_flushed {
        Some(true) => return outcomes,
        Some(false) => Error::Storage("the log takes no more writes".into()),
        None => Error::TimedOut,
    };
    let fail = |outcome: Result<T>| outcome.and_then(|_| Err(error.clone()));
    outcomes.into_iter().map(fail).collect()
}
