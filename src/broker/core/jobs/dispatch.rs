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

/// How many reads for other replicas a core makes at once: for catch-up, snapshots and repair.
pub(crate) const REPLICATION_TURNS: u64 = 16;
/// How long the disk may take if other nodes may lead soon.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Runs a job as a task of this core, inside the gate, so that shutdown waits for it.
pub(crate) fn spawn(here: &Rc<Core>, job: Job) {
    let Some(pass) = here.gate.enter() else {
        return refuse(here, job);
    };
    let task = Rc::clone(here);
    here.rt.spawn(async move {
        match job {
            Job::Fetch(job) => reads::fetch(&task, job).await,
            Job::Offsets(job) => reads::offsets(&task, job).await,
            Job::AwaitFolder(job) => kept::await_folder(&task, job).await,
            Job::Remove(job) => kept::remove(&task, job).await,
            Job::Scrub(group) => scrub::run(&task, group).await,
            Job::Confirm(job) => scrub::confirm(&task, job).await,
            Job::CatchUp(job) => catch_up::run(&task, job).await,
            Job::Load(job) => load::run(&task, job).await,
            Job::Mark(job) => markers::run(&task, job).await,
            Job::DeadLetters(job) => dead_letters::run(&task, job).await,
            Job::Aside(job) => aside::run(&task, job).await,
            Job::Flush(job) => flush(&task, job).await,
            Job::Rescue(job) => rescue::run(&task, job).await,
            Job::SendSnapshot(job) => snapshot::send(&task, job).await,
            Job::InstallSnapshot(job) => snapshot::install(&task, job).await,
            Job::ServeSegment(job) => segments::serve(&task, job).await,
            Job::Ids(job) => hear_of_ids(&task, job).await,
            Job::RepairBlocks(group) => blocks::run(&task, group).await,
            Job::RepairBatches(job) => batches::run(&task, &job).await,
            Job::Report(to) => health::report(&task, to).await,
        }
        drop(pass);
    });
}

/// This node stops. The request that waits for a job is told so.
fn refuse(here: &Core, job: Job) {
    let (to, reply) = match job {
        Job::Fetch(job) => {
            let outcomes = stopping(job.items.len());
            let armed = job.armed;
            (job.reply_to, Reply::Fetch(FetchReply { outcomes, armed }))
        }
        Job::Offsets(job) => (job.reply_to, Reply::Offsets(stopping(job.sought.len()))),
        Job::ServeSegment(job) => (job.reply_to, Reply::Segment(Err(Error::Stopping))),
        Job::Confirm(job) => (job.reply_to, Reply::Inspected(None)),
        Job::Flush(FlushJob { to, flushed }) => match flushed {
            Flushed::Markers(outcomes) => (to, Reply::Produce(stopping(outcomes.len()))),
            Flushed::Starts(outcomes) => (to, Reply::Trim(stopping(outcomes.len()))),
        },
        Job::Report(to) => (to, health::stopping()),
        _ => return,
    };
    here.deliver(to, reply);
}

fn stopping<T>(parts: usize) -> Outcomes<T> {
    (0..parts).map(|_| Err(Error::Stopping)).collect()
}

async fn hear_of_ids(here: &Rc<Core>, job: IdsJob) {
    let are_known = catch_up_metadata(here).await;
    here.run(|shard, fx| {
        shard.with(job.group, fx, |replica, cx| {
            heard_of_ids(replica, &job, are_known, cx);
        });
    });
}

async fn flush(here: &Rc<Core>, job: FlushJob) {
    let FlushJob { to, flushed } = job;
    let flushing = here.log.flush();
    let is_flushed = if here.other_nodes().is_empty() {
        Some(flushing.await)
    } else {
        // A disk that hangs holds up nobody whom another replica's leader can answer.
        timeout(&here.rt, FLUSH_MAX, flushing).await.ok()
    };
    let reply = match flushed {
        Flushed::Markers(outcomes) => Reply::Produce(after_flush(outcomes, is_flushed)),
        Flushed::Starts(outcomes) => Reply::Trim(after_flush(outcomes, is_flushed)),
    };
    here.deliver(to, reply);
}

/// `is_flushed` is None if that takes too long.
fn after_flush<T>(outcomes: Outcomes<T>, is_flushed: Option<bool>) -> Outcomes<T> {
    let failed = match is_flushed {
        Some(true) => return outcomes,
        Some(false) => Error::Storage("the log takes no more writes".into()),
        None => Error::TimedOut,
    };
    let judge = |outcome: Result<T>| outcome.and_then(|_| Err(failed.clone()));
    outcomes.into_iter().map(judge).collect()
}
