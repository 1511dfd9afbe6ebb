//! What a replica does by the clock: expiry, the ends of transactions that a crash took, and the first step
//! of retention and compaction.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::{Monotonic, Offset, ProducerId, TimestampMs};
use corelog_partition::{Aborted, Aside, Origin, ProducerInfo, Standing};
use corelog_record::{BatchHeader, EndMarker};

use super::append::{Append, Appender};
use super::commit::shorten_log;
use super::cx::Cx;
use super::deletion::{self, Deletion};
use super::patience::{CompactionWait, Patience};
use super::replica::Replica;
use super::role::follow_target;
use super::write_times::{Look, Written};
use crate::Error;
use crate::step::job::{AsideJob, Job};

/// Corrupt places of one partition that are logged.
const CORRUPT_RANGES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Upkeep {
    /// Transactions that were aborted before a crash, which took their markers: they get new ones.
    unended: Vec<Aborted>,
    /// Aborted transactions are on their way into a file, or files are being removed.
    puts_aside: bool,
    /// Where corruption begins and ends that was found by reads and logged; at most [`CORRUPT_RANGES_MAX`].
    corrupt_ranges: BTreeMap<Offset, Offset>,
    /// When the log was asked last whether to compact it.
    pub(super) compaction_asked: Monotonic,
    /// A leader has permitted to compact records below. A start finds it in the journal or the newest segment.
    pub(super) compaction_bound: Offset,
    /// For retention by age.
    pub(super) written: Written,
    /// The log may hold more than it has to, because another member needed it.
    pub(super) start_held: bool,
    /// Of a committed log start, and of compaction.
    pub(super) start_waits: Patience,
    pub(super) compaction_waits: CompactionWait,
    /// All replicas have lost the end of the log, and the log doesn't say so yet.
    pub(super) end_lost: bool,
}

impl Upkeep {
    pub(super) fn new(unended: Vec<Aborted>) -> Self {
        Self {
            unended,
            ..Self::default()
        }
    }

    /// From the first to the last corrupt offset that was found and that readers can still ask for.
    pub(crate) fn corrupt_above(&self, log_start: Offset) -> Option<Range<Offset>> {
        let left = self
            .corrupt_ranges
            .iter()
            .filter(|(_, end)| **end > log_start);
        let left = left.map(|(start, end)| log_start.max(*start)..*end);
        left.reduce(|all, next| all.start..all.end.max(next.end))
    }

    /// A read has found corruption in a segment. Reads of these offsets are refused; everything
    /// else goes on, as it does after a start, which does not read its segments.
    pub(crate) fn report_corruption(&mut self, partition: &str, range: &Range<Offset>) {
        // If it was trimmed already, the log start can pass it now.
        self.start_held = true;
        // Each try of a client finds it again.
        if self.corrupt_ranges.len() < CORRUPT_RANGES_MAX
            && self.corrupt_ranges.insert(range.start, range.end).is_none()
        {
            let Range { start, end } = range;
            tracing::error!(
                partition,
                "offsets {start} to {end} are corrupt on disk: reads of them are refused"
            );
        }
    }
}

/// What one round of upkeep tells every replica.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    pub(crate) look: Look,
    /// Producers that were silent since then are forgotten.
    pub(crate) expiry: TimestampMs,
    /// The next producer id that will be given out; None until the metadata is complete, because ids
    /// may have been given out of which it does not tell.
    pub(crate) next_producer: Option<ProducerId>,
}

impl Replica {
    /// Gives what it would delete if it had a permit.
    pub(crate) fn look_after(&mut self, round: &Round, cx: &mut Cx<'_>) -> Option<Deletion> {
        if self.upkeep.start_held {
            shorten_log(self, cx);
        }
        put_aside(self, cx);
        let producers = self.partition.producers_mut();
        producers.expire(round.expiry);
        if let Some(next) = round.next_producer {
            producers.bound_forgotten(next);
        }
        if self.takes_appends() {
            end_again(self, cx);
            follow_target(self, cx);
        }
        deletion::note(self, round.look, cx)
    }

    /// Batches were taken, and then the disk had no room for them. Nobody knows when it will:
    /// clients hear that now, not when their time is over. The batches stay where they are and may
    /// commit once there is room; a producer that sends one again is refused until then, and is
    /// told its offset afterwards.
    pub(crate) fn answer_stalled(&mut self, cx: &mut Cx<'_>) {
        let is_client = |appender| matches!(appender, Appender::Item(_) | Appender::Flushed(_));
        let proposed = &mut self.batches.proposed;
        for wait in proposed.take_if(|wait| is_client(wait.appender)) {
            cx.refuse(wait.appender, Error::Stalled);
        }
    }

    /// The work on its files is done; a file that was written tells of transactions that need no
    /// memory any more.
    pub(crate) fn put_aside(&mut self, written: Option<Aside>) {
        self.upkeep.puts_aside = false;
        if let Some(file) = written {
            let aborted = self.partition.producers_mut().aborted_mut();
            aborted.put_aside(file);
        }
    }
}

/// Keeps the list of aborted transactions in memory short.
fn put_aside(replica: &mut Replica, cx: &mut Cx<'_>) {
    if replica.upkeep.puts_aside {
        return;
    }
    let group = replica.assigned.group;
    let producers = replica.partition.producers_mut();
    producers.trim(cx.outside.flushed_start(group));
    let aborted = producers.aborted_mut();
    let dropped = aborted.take_dropped();
    let put = aborted.surplus(cx.outside.settled_upto(group));
    if put.is_some() || dropped.is_some() {
        replica.upkeep.puts_aside = true;
        cx.fx.jobs.push(Job::Aside(AsideJob {
            group,
            put,
            dropped,
        }));
    }
}

/// Writes the markers again that a crash took, until they are there.
pub(super) fn end_again(replica: &mut Replica, cx: &mut Cx<'_>) {
    let partition = &replica.partition;
    let info = |lost: &Aborted| partition.producers().get(lost.producer);
    let is_open = |lost: &Aborted| info(lost).is_some_and(|p| p.transaction == Some(lost.first));
    let unended = &mut replica.upkeep.unended;
    unended.retain(is_open);
    let open = unended.iter().filter_map(info).collect();
    abort(replica, open, cx);
}

/// Aborts the transactions of these producers. The caller repeats that until they have ended.
pub(super) fn abort(replica: &mut Replica, mut open: Vec<ProducerInfo>, cx: &mut Cx<'_>) {
    if replica.batches.are_held() {
        return;
    }
    // Not those whose marker is on its way.
    open.retain(|p| replica.partition.standing(p.producer, p.epoch) == Standing::Open);
    for known in open {
        let marker = EndMarker {
            committed: false,
            coordinator_epoch: known.coordinator_epoch,
        };
        let batch = marker.batch(known.producer, known.epoch, cx.outside.wall());
        let append = Append {
            appender: Appender::Nobody,
            origin: Origin::Abort(marker),
            header: BatchHeader::parse(&batch).expect("it was just built"),
            batch,
            in_sync: false,
        };
        replica.append(append, cx);
    }
}
