//! Runs the jobs of a shard: each is a task of this core.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, Offset};
use corelog_rt::{Runtime, timeout};

use super::controller::catch_up_metadata;
use super::{Core, aside, begin, feed, history, inspect, kept, load, markers, mend, peers, rescue};
use crate::api::{Fetched, Isolation, OffsetFound};
use crate::items::FetchItem;
use crate::job::{FetchJob, FlushJob, Flushed, IdsJob, Job, OffsetsJob, Part, Sought};
use crate::message::{FetchReply, Reply};
use crate::replica::{Share, heard_of_ids};
use crate::requests;
use crate::shard::Shard;
use crate::{Error, Outcomes, Result};

/// How many clients' jobs of a core read from the disk at once: each takes a block, and what is read
/// ahead, before the memory of an answer is known. More wait for their turn, first in, first out.
pub(crate) const DISK_TURNS: u64 = 32;
/// The same for reads for copies that lag.
pub(crate) const COPY_TURNS: u64 = 16;
/// How long the disk may take if other nodes may lead soon.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Runs a job as a task of this core, inside the gate, so that shutdown waits for it.
pub(crate) fn spawn<R: Runtime>(here: &Rc<Core<R>>, job: Job) {
    let Some(pass) = here.gate.enter() else {
        return refuse(here, job);
    };
    let task = Rc::clone(here);
    here.rt.spawn(async move {
        match job {
            Job::Fetch(job) => fetch(&task, job).await,
            Job::Offsets(job) => offsets(&task, job).await,
            Job::Remove(job) => kept::remove(&task, job).await,
            Job::Read(group) => inspect::read(&task, group).await,
            Job::Catchup(job) => feed::run(&task, job).await,
            Job::Load(job) => load::run(&task, job).await,
            Job::Mark(job) => markers::run(&task, job).await,
            Job::Aside(job) => aside::run(&task, job).await,
            Job::Flush(job) => flush(&task, job).await,
            Job::Rescue(job) => rescue::run(&task, job).await,
            Job::Offer(job) => begin::offer(&task, job).await,
            Job::Begin(job) => begin::run(&task, job).await,
            Job::History(job) => history::tell(&task, job).await,
            Job::Ids(job) => hear_of_ids(&task, job).await,
            Job::Mend(group) => mend::run(&task, group).await,
        }
        drop(pass);
    });
}

/// This node stops. Whoever waits for what a job would bring is told so.
fn refuse<R: Runtime>(here: &Core<R>, job: Job) {
    let (to, reply) = match job {
        Job::Fetch(job) => {
            let (outcomes, armed) = (stopping(job.items.len()), job.armed);
            (job.reply_to, Reply::Fetch(FetchReply { outcomes, armed }))
        }
        Job::Offsets(job) => (job.reply_to, Reply::Offsets(stopping(job.sought.len()))),
        Job::History(job) => (job.reply_to, Reply::History(Err(Error::Stopping))),
        Job::Flush(FlushJob { to, flushed }) => match flushed {
            Flushed::Markers(outcomes) => (to, Reply::Produce(stopping(outcomes.len()))),
            Flushed::Starts(outcomes) => (to, Reply::Trim(stopping(outcomes.len()))),
        },
        _ => return,
    };
    here.deliver(to, reply);
}

fn stopping<T>(parts: usize) -> Outcomes<T> {
    (0..parts).map(|_| Err(Error::Stopping)).collect()
}

async fn fetch<R: Runtime>(here: &Rc<Core<R>>, job: FetchJob) {
    let _turn = here.disk_turns.take(1).await;
    if here.is_abandoned(job.reply_to) {
        here.deliver(job.reply_to, Reply::Fetch(FetchReply::default()));
        return;
    }
    let mut outcomes = Vec::new();
    for (item, part) in job.items.iter().zip(job.parts) {
        outcomes.push(read_part(here, item, job.isolation, part).await);
    }
    // Others were left out for what a part on disk would bring. If it brought nothing, because
    // compaction has left nothing there or the read has failed, they would wait for ever.
    let has_found = |outcome: &Result<Fetched>| {
        let fetched = outcome.as_ref();
        fetched.is_ok_and(|fetched| !fetched.batches.is_empty())
    };
    let mut is_empty = !outcomes.iter().any(has_found);
    for (item, outcome) in job.items.iter().zip(&mut outcomes) {
        if is_empty && outcome.as_ref().is_ok_and(|fetched| fetched.is_cut) {
            let share = Share {
                source: job.source,
                isolation: job.isolation,
                bytes_max: job.bytes_max,
                is_first: true,
            };
            let read = |shard: &mut Shard<R>| requests::read(shard, item, share);
            *outcome = read_part(here, item, job.isolation, here.shard.with(read)).await;
            is_empty = !has_found(outcome);
        }
    }
    let armed = job.armed;
    here.deliver(job.reply_to, Reply::Fetch(FetchReply { outcomes, armed }));
}

async fn read_part<R: Runtime>(
    here: &Rc<Core<R>>,
    item: &FetchItem,
    isolation: Isolation,
    part: Part,
) -> Result<Fetched> {
    // `read_at`: how far the log was compacted when the batches were read; None while they are still to be read.
    let (mut fetched, plan, mut read_at) = match part {
        Part::Done(outcome) => return outcome,
        Part::Unnamed {
            fetched,
            compacted,
            plan,
        } => (fetched, plan, Some(compacted)),
        Part::Disk { fetched, plan } => (fetched, plan, None),
    };
    // Each further turn follows the first compaction of a segment.
    loop {
        let compacted = match read_at.take() {
            Some(compacted) => compacted,
            None => {
                let batches = plan.run(&here.log).await.map_err(|error| {
                    let from = Some(item.offset);
                    here.shard
                        .with(|shard| read_failed(shard, item.group, from, &error))
                })?;
                fetched = fetched.filled(batches, plan.upto, plan.first_whole);
                let bytes = fetched.bytes();
                here.shard
                    .with(|shard| shard.counters.fetched_bytes += bytes);
                here.log.compacted_upto(item.group)
            }
        };
        match aside::name_aborted(here, item, isolation, (fetched, compacted)).await? {
            aside::Listed::Complete(complete) => return Ok(complete),
            aside::Listed::Outdated(outdated) => fetched = outdated,
        }
    }
}

async fn offsets<R: Runtime>(here: &Rc<Core<R>>, job: OffsetsJob) {
    let _turn = here.disk_turns.take(1).await;
    if here.is_abandoned(job.reply_to) {
        here.deliver(job.reply_to, Reply::Offsets(Vec::new()));
        return;
    }
    let mut outcomes = Vec::new();
    for sought in job.sought {
        let (group, found) = match sought {
            Sought::Known(outcome) => {
                outcomes.push(outcome);
                continue;
            }
            Sought::AtTime { group, time, end } => {
                (group, here.log.offset_at_time(group, time, end).await)
            }
            Sought::MaxTimestamp { group, end } => {
                (group, here.log.max_timestamp(group, end).await)
            }
        };
        outcomes.push(match found {
            Ok(None) => Ok(OffsetFound::NONE),
            Ok(Some((offset, timestamp))) => Ok(OffsetFound {
                offset,
                timestamp,
                epoch: here
                    .shard
                    .with(|shard| requests::epoch_at(shard, group, offset)),
            }),
            Err(error) => Err(here
                .shard
                .with(|shard| read_failed(shard, group, None, &error))),
        });
    }
    here.deliver(job.reply_to, Reply::Offsets(outcomes));
}

/// What a failed read is to its reader: meanwhile the partition may have gone.
fn read_failed<R: Runtime>(
    shard: &Shard<R>,
    id: GroupId,
    from: Option<Offset>,
    error: &corelog_log::Error,
) -> Error {
    match shard.reader(id) {
        Ok(reader) => reader.failed(from, error),
        Err(gone) => gone,
    }
}

async fn hear_of_ids<R: Runtime>(here: &Rc<Core<R>>, job: IdsJob) {
    let are_known = catch_up_metadata(here).await;
    here.run(|shard, fx| {
        shard.with(job.group, fx, |replica, cx| {
            heard_of_ids(replica, &job, are_known, cx);
        });
    });
}

async fn flush<R: Runtime>(here: &Rc<Core<R>>, job: FlushJob) {
    let FlushJob { to, flushed } = job;
    let flushing = here.log.flush();
    let is_flushed = match peers::other_nodes(here).is_empty() {
        true => Some(flushing.await),
        // A disk that hangs holds up nobody whom another copy's leader can answer.
        false => timeout(&here.rt, FLUSH_MAX, flushing).await.ok(),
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
