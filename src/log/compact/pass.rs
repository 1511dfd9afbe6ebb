//! One pass: notes the last offset of each key, then writes what stays, segment after segment.

use std::ops::ControlFlow;

use corelog_base::Offset;
use corelog_rt::File;

use super::batch::{Left, Sieve, Worker};
use super::key_hash::HashKey;
use super::key_table::KeyTable;
use super::plan::Plan;
use super::sink::Sink;
use super::source::Source;
use super::swap::replace;
use crate::disk::files::open_or_create;
use crate::scheduler::DiskJob;
use crate::segment::map::SegmentMap;
use crate::segment::meta::{SegmentEnd, SegmentMeta};
use crate::{Error, Kind, Log};

/// Runs a pass to its end, or up to where the table of keys was full.
pub(super) async fn run(log: &Log, plan: &Plan, job: DiskJob) -> Result<(), Error> {
    let bytes_max = log.with(|c| c.options.compaction_bytes_max);
    let keys = plan.end.0.saturating_sub(plan.clean.0);
    let keys = u64::try_from(keys).unwrap_or(0);
    let hash_key = HashKey(log.rt.random(), log.rt.random());
    let table = KeyTable::new(keys, bytes_max, hash_key);
    let mut worker = Worker::new(log, plan, Sieve::new(plan, table), job);
    let outcome = both_steps(&mut worker, plan).await;
    let Worker {
        mut pace, sieve, ..
    } = worker;
    let removed = sieve.removed_records;
    log.with(|c| c.stats.compaction.removed_records += removed);
    // Giving so much memory back takes long, too. It is given back even if too much waits.
    let gone = pace.away(log.rt.compute(move || drop(sieve))).await;
    drop(gone);
    outcome
}

async fn both_steps(worker: &mut Worker, plan: &Plan) -> Result<(), Error> {
    note_keys(worker, plan).await?;
    let parts = plan.parts(worker.sieve.mapped);
    let last = parts.len().saturating_sub(1);
    for (at, parts) in parts.iter().enumerate() {
        // Only when every key below has met the table.
        let clean = if at == last {
            worker.sieve.mapped
        } else {
            plan.clean
        };
        loop {
            let first = parts
                .iter()
                .position(|part| !is_deleted(&worker.log, plan, part));
            let left = first.map_or(&[][..], |first| &parts[first..]);
            let open = worker.sieve.open.clone();
            match rewrite(worker, plan, left, clean).await {
                // Each repetition has fewer parts, and meets their transaction markers again.
                Err(_)
                    if left
                        .first()
                        .is_some_and(|first| is_deleted(&worker.log, plan, first)) =>
                {
                    worker.sieve.open = open;
                }
                done => break done?,
            }
        }
    }
    Ok(())
}

/// Whether retention has deleted a segment of the plan. The pass goes on without it: under a steady load, the oldest
/// segment may go during every pass.
fn is_deleted(log: &Log, plan: &Plan, segment: &SegmentMeta) -> bool {
    log.with(|c| {
        c.group(plan.group).is_ok_and(|state| {
            let is_below = |end: SegmentEnd| end.last.next_offset <= state.flushed_start.offset;
            segment.end.is_some_and(is_below) && state.segments.find(segment.base_offset).is_none()
        })
    })
}

async fn open(worker: &mut Worker, plan: &Plan, segment: &SegmentMeta) -> Result<Source, Error> {
    let log = worker.log.clone();
    let opened = worker
        .pace
        .away(log.segment(plan.group, segment.base_offset))
        .await?;
    let map = &opened.map;
    if map.generation != segment.generation || !map.sealed {
        return Err(Error::new(Kind::OutOfRange, "compact").group(plan.group));
    }
    let from = map.base_offset;
    let upto = map.settled.next_offset;
    let (mut aborted, aside) = log.checkpoints.with(|c| {
        let known = c.aborted(plan.group, from, upto);
        (known, c.aborted_aside(plan.group, from, upto))
    });
    for file in aside {
        let read = log.read_aside(plan.group, file.last);
        if let Some(aside) = worker.pace.away(read).await? {
            let more = log.checkpoints.with(|c| c.read_aborted(&aside, from, upto));
            aborted.extend(more);
        }
    }
    worker.sieve.set_aborted(aborted);
    Ok(Source::new(&log, opened.with_job(Some(&worker.job))))
}

async fn note_keys(worker: &mut Worker, plan: &Plan) -> Result<(), Error> {
    for segment in plan.dirty_segments() {
        match note_segment(worker, plan, segment).await {
            Ok(ControlFlow::Break(())) => break,
            Err(error) if !is_deleted(&worker.log, plan, segment) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Breaks if the table of keys is full.
async fn note_segment(
    worker: &mut Worker,
    plan: &Plan,
    segment: &SegmentMeta,
) -> Result<ControlFlow<()>, Error> {
    let mut source = open(worker, plan, segment).await?;
    source.skip_to(plan.clean);
    while let Some((header, batch)) = source.next(&mut worker.pace).await? {
        if !worker.note(&header, &batch).await {
            return Ok(ControlFlow::Break(()));
        }
        if worker.pace.is_over() {
            worker.pace.rest().await;
        }
    }
    let end = source.segment.map.settled.next_offset;
    worker.sieve.mapped = worker.sieve.mapped.max(end);
    Ok(ControlFlow::Continue(()))
}

/// Writes what stays of some neighbours, and puts it in their place.
async fn rewrite(
    worker: &mut Worker,
    plan: &Plan,
    parts: &[SegmentMeta],
    clean: Offset,
) -> Result<(), Error> {
    let log = worker.log.clone();
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
        return Ok(());
    };
    let first_map = open(worker, plan, first).await?.segment.map.clone();
    let last_map = open(worker, plan, last).await?.segment.map.clone();
    let generation = first.generation.checked_add(1);
    let generation = generation
        .ok_or_else(|| Error::new(Kind::OutOfRange, "count generations").group(plan.group))?;
    let map = SegmentMap::begin_compacted(&first_map, &last_map, generation, clean);
    let path = plan.folder.segment(first.base_offset, generation);
    let file = create(worker, plan, parts, &path).await?;
    let mut sink = Sink::new(&log, worker.job.clone(), map, file, path.clone());
    let written = match fill(worker, plan, parts, &mut sink).await {
        Ok(()) => {
            let block = log.with(|c| c.block);
            sink.finish(block, &mut worker.pace).await
        }
        Err(error) => Err(error),
    };
    let replaced = match written {
        Ok(map) => replace(&log, plan, parts, map, &mut worker.pace).await,
        Err(error) => Err(error),
    };
    if let Err(error) = replaced {
        // Another log may have taken the group's place, with a file of this name.
        let hold = worker.pace.away(log.hold_in_background(plan.group)).await;
        let is_left = log.with(|c| {
            let state = c.groups.get(&plan.group);
            let named = state.and_then(|g| g.segments.find(first.base_offset));
            !c.disk.is_fenced() && named.is_none_or(|named| named.generation != generation)
        });
        if is_left {
            worker.pace.away(log.unlink(&path)).await;
        }
        log.release_hold(hold);
        return Err(error);
    }
    Ok(())
}

/// Nobody removes the group's folder meanwhile, or puts another log's in its place: that may have a file of
/// this name.
async fn create(
    worker: &mut Worker,
    plan: &Plan,
    parts: &[SegmentMeta],
    path: &std::path::Path,
) -> Result<File, Error> {
    let log = worker.log.clone();
    let hold = worker.pace.away(log.hold_in_background(plan.group)).await;
    let known = log.with(|c| c.still_there(plan.group, parts));
    let made = match known {
        Ok(()) => worker
            .pace
            .away(open_or_create(&log.rt, path, true))
            .await
            .map_err(|e| Error::io("create compacted segment", path, e)),
        Err(error) => Err(error),
    };
    log.release_hold(hold);
    made
}

async fn fill(
    worker: &mut Worker,
    plan: &Plan,
    parts: &[SegmentMeta],
    sink: &mut Sink,
) -> Result<(), Error> {
    for segment in parts {
        let mut source = open(worker, plan, segment).await?;
        while let Some((header, batch)) = source.next(&mut worker.pace).await? {
            match worker.left_of(&header, &batch).await {
                Left::Nothing => {}
                Left::Whole => sink.put(&batch, &mut worker.pace).await?,
                Left::Batch(left) => sink.put(&left, &mut worker.pace).await?,
            }
            if worker.pace.is_over() {
                worker.pace.rest().await;
            }
        }
    }
    Ok(())
}
