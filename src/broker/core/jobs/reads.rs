//! Clients' reads that need the disk: fetches, and offsets by time.

use std::rc::Rc;

use corelog_base::{GroupId, Offset};

use super::aside;
use crate::api::items::FetchItem;
use crate::api::{Fetched, Isolation, OffsetFound};
use crate::core::core::Core;
use crate::replica::Share;
use crate::shard::{Shard, requests};
use crate::step::job::{FetchJob, OffsetsJob, Part, Sought};
use crate::step::message::{FetchReply, Reply, ReplyTo};
use crate::util::turns::Turn;
use crate::{Error, Result};

/// How many reads for clients a core makes at once: each takes a block, and what is read ahead, before the memory of an
/// answer is known. A request takes a turn per partition, so one with thousands of partitions lets others in between.
pub(crate) const DISK_TURNS: u64 = 32;

pub(super) async fn fetch(here: &Rc<Core>, job: FetchJob) {
    let mut outcomes = Vec::new();
    for (item, part) in job.items.iter().zip(job.parts) {
        outcomes.push(read_part(here, (job.reply_to, item), job.isolation, part).await);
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
            let read = |shard: &mut Shard| requests::read(shard, item, share);
            *outcome = read_part(
                here,
                (job.reply_to, item),
                job.isolation,
                here.shard.with(read),
            )
            .await;
            is_empty = !has_found(outcome);
        }
    }
    let armed = job.armed;
    here.deliver(job.reply_to, Reply::Fetch(FetchReply { outcomes, armed }));
}

async fn read_part(
    here: &Rc<Core>,
    (to, item): (ReplyTo, &FetchItem),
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
    let _turn = turn(here, to, item.group).await?;
    // Each further round follows the first compaction of a segment.
    loop {
        let compacted = match read_at.take() {
            Some(compacted) => compacted,
            None => {
                let batches = plan.run_paced(&here.log).await.map_err(|error| {
                    let from = Some(item.offset);
                    here.shard
                        .with(|shard| read_failed(shard, item.group, from, &error))
                })?;
                fetched = fetched.filled(batches, plan.upto, plan.first_whole);
                let bytes = fetched.bytes();
                here.shard
                    .with(|shard| shard.counters_mut().fetched_bytes += bytes);
                here.log.compacted_upto(item.group)
            }
        };
        match aside::name_aborted(here, item, isolation, (fetched, compacted)).await? {
            aside::Listed::Complete(complete) => return Ok(complete),
            aside::Listed::Outdated(outdated) => fetched = outdated,
        }
    }
}

pub(super) async fn offsets(here: &Rc<Core>, job: OffsetsJob) {
    let mut outcomes = Vec::new();
    for sought in job.sought {
        outcomes.push(seek(here, job.reply_to, sought).await);
    }
    here.deliver(job.reply_to, Reply::Offsets(outcomes));
}

async fn seek(here: &Core, to: ReplyTo, sought: Sought) -> Result<OffsetFound> {
    let (group, time, offsets) = match sought {
        Sought::Known(outcome) => return outcome,
        Sought::AtTime {
            group,
            time,
            offsets,
        } => (group, Some(time), offsets),
        Sought::MaxTimestamp { group, offsets } => (group, None, offsets),
    };
    let _turn = turn(here, to, group).await?;
    let found = match time {
        Some(time) => here.log.offset_at_time_within(group, time, offsets).await,
        None => here.log.max_timestamp_within(group, offsets).await,
    };
    here.shard.with(|shard| match found {
        Ok(None) => Ok(OffsetFound::NONE),
        Ok(Some((offset, timestamp))) => Ok(OffsetFound {
            offset,
            timestamp,
            epoch: requests::epoch_at(shard, group, offset),
        }),
        Err(error) => Err(read_failed(shard, group, None, &error)),
    })
}

/// Waits for a turn at the disk. `TimedOut` if the client has gone meanwhile.
async fn turn(here: &Core, to: ReplyTo, group: GroupId) -> Result<Turn<'_, GroupId>> {
    let turn = here.disk_turns.take(group).await;
    if here.is_abandoned(to) {
        Err(Error::TimedOut)
    } else {
        Ok(turn)
    }
}

/// What a failed read is to its reader: meanwhile the partition may have gone.
fn read_failed(
    shard: &Shard,
    id: GroupId,
    from: Option<Offset>,
    error: &corelog_log::Error,
) -> Error {
    match shard.reader(id) {
        Ok(reader) => reader.failed(from, error),
        Err(gone) => gone,
    }
}
