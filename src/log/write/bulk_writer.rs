//! The tasks that write large batches around the journal: see `state/bulk.rs`.
//!
//! One dispatcher starts a task for each group whose turn it is. The tasks don't wait for each other. Their flushes
//! reach the kernel together, which covers those that wait with one flush of the device.

use std::collections::VecDeque;
use std::io;

use corelog_base::GroupId;
use corelog_rt::{AlignedBuf, File, Notify, Shared};

use super::run_layout::lay_out;
use crate::Log;
use crate::codec::{count, index, round_down};
use crate::disk::files::open_to_append;
use crate::state::bulk::{Placed, Run};
use crate::state::bulk_queue::Course;

/// Runs of a group that are under way at the same time: one is laid out and summed while the disk has another.
const FLIGHTS_MAX: usize = 2;

type Written = (io::Result<()>, AlignedBuf);

/// A run on its way to the disk.
struct Flight {
    run: Run,
    placed: Vec<Placed>,
    /// What became of it, once the disk has answered.
    landed: Shared<Option<Written>>,
}

/// Gives groups their turns until the log closes.
pub(crate) async fn write_bulk(log: Log) {
    while !log.with(|c| c.disk.is_stopping()) {
        let now = log.rt.now();
        while let Some((group, notify)) = log.with(|c| c.begin_turn(now)) {
            log.start(take_turn(log.clone(), group, notify));
        }
        log.wake.bulk.notified().await;
    }
    log.with(|c| c.leave_waiting());
    log.wake.write.notify();
}

async fn take_turn(log: Log, group: GroupId, notify: Notify) {
    match open_segment(&log, group).await {
        Ok(file) => write_runs(&log, group, file, &notify).await,
        Err(error) => fail(&log, group, &error),
    }
    let now = log.stamp();
    let has_waiting = log.with(|c| {
        c.end_turn(group, now);
        c.fill();
        c.bulk.has_waiting()
    });
    if has_waiting {
        log.wake.bulk.notify();
    }
    log.wake.write.notify();
}

/// Runs count in their order, whichever the disk has done first: nothing refers to one behind a run that failed. When
/// this returns nothing is under way, so that whoever writes to the segment next is alone.
async fn write_runs(log: &Log, group: GroupId, file: File, notify: &Notify) {
    let mut flights: VecDeque<Flight> = VecDeque::new();
    let mut course = Course::Begins;
    loop {
        while let Some(written) = flights.front().and_then(|f| f.landed.with(Option::take))
            && let Some(flight) = flights.pop_front()
        {
            land(log, group, flight, written);
            if flights.is_empty() {
                course = Course::Pauses;
            }
        }
        let now = log.stamp();
        if flights.len() < FLIGHTS_MAX
            && let Some(run) = log.with(|c| c.next_run(group, course, now))
            && let Some(flight) = take_off(log, group, run, &file, notify)
        {
            flights.push_back(flight);
            course = Course::Writes;
        } else if flights.is_empty() {
            return;
        } else {
            notify.notified().await;
        }
    }
}

/// Starts to write a run. None if the group has gone back to the journal.
fn take_off(log: &Log, group: GroupId, run: Run, file: &File, notify: &Notify) -> Option<Flight> {
    let block = log.with(|c| u64::from(c.block.max(file.alignment())));
    let position = run.chain.position - count(run.chain.tail.len());
    if position != round_down(run.chain.position, block) {
        // The file had another alignment when these bytes were written: what is in the first block of
        // this run is not all at hand, and would be lost. By way of the journal the blocks get whole.
        log.with(|c| c.leave_bulk(group));
        return None;
    }
    let data: usize = run.entries.iter().map(|e| e.data.len()).sum();
    let mut buf = log.with(|c| c.buffers.take(data + index(block)));
    let (placed, end) = lay_out(&run, &mut buf, block);
    log.with(|c| c.run_started(group, end));
    #[cfg(debug_assertions)]
    let placed = if crate::planted::is_awake(crate::planted::Bug::RefersEarly) {
        log.with(|c| c.run_done(group, &run, placed, log.rt.now()));
        log.wake.write.notify();
        Vec::new()
    } else {
        placed
    };
    let writing = file.commit(buf, position);
    let landed = Shared::new(None);
    let place = landed.clone();
    let notify = notify.clone();
    log.start(async move {
        let written = writing.await;
        place.with(|place| *place = Some(written));
        notify.notify();
    });
    Some(Flight {
        run,
        placed,
        landed,
    })
}

/// The disk has answered.
fn land(log: &Log, group: GroupId, flight: Flight, (result, buf): Written) {
    let bytes = count(buf.len());
    log.with(|c| c.buffers.give(buf));
    if let Err(error) = result {
        return fail(log, group, &error);
    }
    let now = log.rt.now();
    log.with(|c| {
        let journaled = flight.run.journaled_bytes.min(bytes);
        c.stats.settled_bytes_written += journaled;
        c.stats.bulk_catch_ups += u64::from(journaled > 0);
        c.stats.bulk_bytes_written += bytes - journaled;
        c.run_done(group, &flight.run, flight.placed, now);
    });
    log.wake.write.notify();
}

fn fail(log: &Log, group: GroupId, error: &io::Error) {
    log.with(|c| c.run_failed(group, error));
    log.wake.write.notify();
    log.wake.events.notify();
}

/// The group's newest segment. During the group's turn nobody else opens it: the cycles that settle what was placed
/// write maps only.
async fn open_segment(log: &Log, group: GroupId) -> io::Result<File> {
    let found = log.with(|c| {
        let state = c.groups.get(&group)?;
        let map = state.segments.newest()?;
        let chain = state.bulk.as_ref().and_then(|bulk| bulk.chain.as_ref());
        let end = chain.map_or(map.bytes, |chain| chain.position);
        Some((map.id(), state.segments.folder(), end))
    });
    let (id, folder, end) = found.ok_or(io::ErrorKind::NotFound)?;
    if let Some(file) = log.with(|c| c.cache.written.use_segment(id)) {
        return Ok(file);
    }

    let path = folder.segment(id.base_offset, id.generation);
    let file = open_to_append(&log.rt, &path, end).await?;
    log.with(|c| c.cache.written.put_segment(id, file.clone()));
    Ok(file)
}
