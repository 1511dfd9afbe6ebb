//! The periodic maintenance of a replica: it expires producers, rewrites abort markers that a crash
//! lost, spills aborted transactions to files, and plans retention and compaction.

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

/// The most corrupt offset ranges that are recorded and logged per partition.
const CORRUPT_RANGES_MAX: usize = 64;

/// The state that a replica keeps between rounds of periodic maintenance, such as retention and
/// compaction.
#[derive(Default)]
pub(crate) struct Upkeep/*>MaintenanceState*/ {
    /// The aborted transactions whose markers a crash has lost. They get new markers.
    unended/*>lost_aborts*/: Vec<Aborted>,
    /// Whether a job is writing or removing spill files of aborted transactions.
    puts_aside/*>is_spilling*/: bool,
    /// The start and end offsets of the corruption that reads have found; at most
    /// [`CORRUPT_RANGES_MAX`] ranges.
    corrupt_ranges: BTreeMap<Offset, Offset>,
    /// The time of the last compaction request to the log, from which the backoff counts.
    pub(super) compaction_asked/*>compaction_requested_at*/: Monotonic,
    /// The offset below which a leader has permitted compaction. Startup recovers it from the
    /// journal or the newest segment.
    pub(super) compaction_bound: Offset,
    /// The times at which records were written, for time-based retention.
    pub(super) written/*>write_times*/: Written,
    /// Whether the log may still have entries below the log start offset, such as those that
    /// another replica needed.
    pub(super) start_held/*>is_log_start_pending*/: bool,
    /// Delays the deletion below a committed log start for lagging replicas.
    pub(super) start_waits/*>log_start_delay*/: Patience,
    /// Delays compaction for lagging replicas.
    pub(super) compaction_waits/*>compaction_delay*/: CompactionWait,
    /// Whether all replicas have lost the log's tail, and no entry records that yet.
    pub(super) end_lost/*>has_unrecorded_tail_loss*/: bool,
}

impl Upkeep {
    pub(super) fn new(lost_aborts: Vec<Aborted>) -> Self {
        Self {
            unended: lost_aborts,
            ..Self::default()
        }
    }

    /// Returns the range that spans all known corrupt offsets at or above `log_start`.
    pub(crate) fn corrupt_above(&self, log_start: Offset) -> Option<Range<Offset>> {
        let ranges = self
            .corrupt_ranges
            .iter()
            .filter(|(_, end)| **end > log_start);
        let ranges = ranges.map(|(start, end)| log_start.max(*start)..*end);
        ranges.reduce(|span, next| span.start..span.end.max(next.end))
    }

    /// Records and logs corruption that a read has found in a segment. Only reads of these offsets
    /// are refused. The same holds after a restart, which doesn't read the segments.
    pub(crate) fn report_corruption(&mut self, partition: &str, range: &Range<Offset>) {
        // If the range is already below the log start offset, the log can now discard it.
        self.start_held = true;
        // Each retry of a client finds the range again, so log it only once.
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

/// The parameters that one round of maintenance passes to every replica.
#[derive(Clone, Copy)]
pub(crate) struct Round/*>MaintenanceRound*/ {
    pub(crate) look/*>time*/: Look,
    /// The cutoff for idle producers: those that have not written since are removed.
    pub(crate) expiry/*>producer_expiry*/: TimestampMs,
    /// The next producer id to be allocated. `None` until the local metadata is complete, because
    /// it may lack allocations until then.
    pub(crate) next_producer: Option<ProducerId>,
}

impl Replica {
    /// Runs one round of periodic maintenance. Returns what retention and compaction would delete,
    /// given a permit.
    pub(crate) fn look_after/*>run_maintenance*/(&mut self, round: &Round, cx: &mut Cx<'_>) -> Option<Deletion> {
        if self.upkeep.start_held {
            shorten_log(self, cx);
        }
        put_aside(self, cx);
        let producers = self.partition.producers_mut();
        producers.expire(round.expiry);
        if let Some(next_id) = round.next_producer {
            producers.bound_forgotten(next_id);
        }
        if self.takes_appends() {
            end_again(self, cx);
            follow_target(self, cx);
        }
        deletion::note(self, round.look, cx)
    }

    /// Fails with `Stalled` the client requests whose proposed batches wait for disk space, so that
    /// clients need not wait for their timeouts.
    ///
    /// The batches stay proposed, and may commit once there is space. A producer's retry is refused
    /// until then, and afterwards gets the batch's offset.
    pub(crate) fn answer_stalled/*>fail_stalled_appends*/(&mut self, cx: &mut Cx<'_>) {
        let is_client = |appender| matches!(appender, Appender::Item(_) | Appender::Flushed(_));
        let proposed = &mut self.batches.proposed;
        for ack in proposed.take_if(|ack| is_client(ack.appender)) {
            cx.refuse(ack.appender, Error::Stalled);
        }
    }

    /// Completes the job that spills aborted transactions. The transactions in the `written` file
    /// are dropped from memory.
    pub(crate) fn put_aside/*>finish_spill*/(&mut self, written: Option<Aside>) {
        self.upkeep.puts_aside = false;
        if let Some(file) = written {
            let aborted = self.partition.producers_mut().aborted_mut();
            aborted.put_aside(file);
        }
    }
}

/// Starts a job, if one is needed, that spills aborted transactions to a file and removes obsolete
/// files. This keeps the list in memory short.
fn put_aside/*>spill_aborted*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    if replica.upkeep.puts_aside {
        return;
    }
    let group = replica.assigned.group;
    let producers = replica.partition.producers_mut();
    // Use the flushed start: a crash may undo a later one, and make aborted records readable again.
    producers.trim(cx.outside.flushed_start(group));
    let aborted = producers.aborted_mut();
    let dropped = aborted.take_dropped();
    let new_file = aborted.surplus(cx.outside.settled_upto(group));
    if new_file.is_some() || dropped.is_some() {
        replica.upkeep.puts_aside = true;
        cx.fx.jobs.push(Job::Aside(AsideJob {
            group,
            put: new_file,
            dropped,
        }));
    }
}

/// Appends the abort markers that a crash has lost, for the transactions that are still open.
pub(super) fn end_again/*>rewrite_lost_aborts*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    let partition = &replica.partition;
    let producer_of = |lost: &Aborted| partition.producers().get(lost.producer);
    let is_open = |lost: &Aborted| producer_of(lost).is_some_and(|producer| producer.transaction == Some(lost.first));
    let lost_aborts = &mut replica.upkeep.unended;
    lost_aborts.retain(is_open);
    let open = lost_aborts.iter().filter_map(producer_of).collect();
    abort(replica, open, cx);
}

/// Appends abort markers for the open transactions of `producers`. Does nothing while batches are
/// held, so the caller must repeat this until the transactions have ended.
pub(super) fn abort/*>abort_transactions*/(replica: &mut Replica, mut producers: Vec<ProducerInfo>, cx: &mut Cx<'_>) {
    if replica.batches.are_held() {
        return;
    }
    // Skip the transactions whose marker is already proposed.
    producers.retain(|info| replica.partition.standing(info.producer, info.epoch) == Standing::Open);
    for producer in producers {
        let marker = EndMarker {
            committed: false,
            coordinator_epoch: producer.coordinator_epoch,
        };
        let batch = marker.batch(producer.producer, producer.epoch, cx.outside.wall());
        let append = Append {
            appender: Appender::Nobody,
            origin: Origin::Abort(marker),
            header: BatchHeader::parse(&batch).expect("a newly built marker has a valid header"),
            batch,
            in_sync: false,
        };
        replica.append(append, cx);
    }
}
