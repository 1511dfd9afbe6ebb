//! Turns an answer of the source into batches that continue the mirror's log without a gap.

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{LeaderEpoch, Offset, ProducerEpoch};
use corelog_client::{PartitionProducer, RawFetched};
use corelog_record::{EndMarker, batches, filler, stamp};

use super::history::{first_header, lacks_records};
use super::stop::Stop;

const FILLER_OFFSETS_MAX: u32 = 1 << 31;
/// The fillers for so many offsets take 4 MB.
const PLAN_OFFSETS_MAX: i64 = 1 << 47;
/// A filler is a batch header without records.
const FILLER_BYTES: usize = 61;
/// A request needs at most so many bytes for itself and one partition, beside the batches.
pub(crate) const PART_OVERHEAD_BYTES: usize = 1 << 10;

/// The settings by which the source removes a topic's tombstones.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Compaction {
    /// `cleanup.policy` includes `compact` now. It may have done so earlier.
    pub is_enabled: bool,
    /// `delete.retention.ms`, if the source reports it.
    pub delete_retention: Option<Duration>,
}

/// Where the mirror of one partition stands.
#[derive(Clone, Default, Debug)]
pub struct Position {
    pub log_start: Offset,
    /// Exclusive.
    pub end: Offset,
    /// The mirror's producers at `end`. They are needed only if the source's log starts beyond it.
    pub producers: Vec<PartitionProducer>,
    /// The time since the mirror last had all records of the source. `Duration::MAX` if it never had.
    pub lag: Duration,
    pub compaction: Compaction,
    pub follow_deletes: bool,
}

/// One append.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Plan {
    /// Each holds one batch or more. Those of the source share the answer's memory.
    pub batches: Vec<Bytes>,
    /// The log's end afterwards.
    pub end: Offset,
    /// Where to trim the log.
    pub log_start: Option<Offset>,
    /// The source has deleted these offsets before they were mirrored.
    pub skipped: Option<Range<Offset>>,
}

/// `fetched` answers a fetch at `at.end` or before, or else at the source's log start. Batches that the mirror has are
/// passed over.
///
/// # Errors
/// Why the partition must stop.
pub fn plan(at: &Position, fetched: &RawFetched) -> Result<Plan, Stop> {
    let mut plan = Plan {
        end: at.end,
        ..Plan::default()
    };
    // These bytes of the answer are contiguous batches that are not yet in the plan.
    let mut run = 0..0;
    for batch in batches(&fetched.batches) {
        let (header, bytes) =
            batch.map_err(|error| Stop::Unreadable(plan.end, error.to_string()))?;
        let after = run.end + bytes.len();
        if header.next_offset() <= at.end && plan.end == at.end {
            run = after..after;
            continue;
        }
        if header.base_offset != plan.end {
            plan.push(fetched.batches.slice(run.clone()));
            run.start = run.end;
        }
        if header.base_offset >= plan.end {
            plan.fill(at, fetched, header.base_offset)?;
        } else if header.is_filler() && header.next_offset() > plan.end {
            // The source is a mirror too, and has divided the gap in another way.
            plan.fill(at, fetched, header.next_offset())?;
            run.start = after;
        } else {
            return Err(Stop::Diverged(header.base_offset));
        }
        if lacks_records(&header) {
            at.check_tombstones(fetched)?;
        }
        (run.end, plan.end) = (after, header.next_offset());
    }
    plan.push(fetched.batches.slice(run));
    // A log with records may start inside a batch, so only that batch says where the gap ends.
    if fetched.log_start == fetched.high_watermark {
        plan.fill(at, fetched, fetched.log_start)?;
    }
    let start = fetched.log_start.min(plan.end);
    plan.log_start = ((at.follow_deletes || at.is_new()) && start > at.log_start).then_some(start);
    Ok(plan)
}

/// As [`plan`], for an answer that a ready leader has given for this partition alone, during a promotion. If a
/// compacted log then has no batch, the gap reaches to its end.
///
/// # Errors
/// Why the partition must stop.
pub fn plan_last_gap(at: &Position, fetched: &RawFetched) -> Result<Plan, Stop> {
    let mut plan = plan(at, fetched)?;
    if fetched.batches.is_empty() && at.compaction.is_enabled {
        plan.fill(at, fetched, fetched.high_watermark)?;
    }
    Ok(plan)
}

/// Whether the source has deleted the batch that follows the mirror's `end`. A log that starts
/// within that batch still delivers all of it.
pub(crate) fn is_overtaken(end: Offset, fetched: &RawFetched) -> bool {
    fetched.log_start > end
        && first_header(&fetched.batches)
            .is_none_or(|first| first.base_offset > end || first.is_filler())
}

/// Drops the last batches of an answer, so that those from `end` on fit into one request.
///
/// # Errors
/// `BatchTooLarge` if the first of them doesn't fit.
pub(crate) fn cut_to_fit(
    fetched: &mut RawFetched,
    end: Offset,
    request_bytes_max: usize,
) -> Result<(), Stop> {
    let mut kept_bytes = 0;
    let mut request_bytes = PART_OVERHEAD_BYTES;
    for (header, batch) in batches(&fetched.batches).flatten() {
        if header.next_offset() > end {
            let is_first = request_bytes == PART_OVERHEAD_BYTES;
            request_bytes += FILLER_BYTES + batch.len();
            if request_bytes > request_bytes_max && is_first {
                return Err(Stop::BatchTooLarge {
                    offset: header.base_offset,
                    request_bytes,
                });
            }
            if request_bytes > request_bytes_max {
                break;
            }
        }
        kept_bytes += batch.len();
    }
    fetched.batches.truncate(kept_bytes);
    Ok(())
}

impl Position {
    fn is_new(&self) -> bool {
        self.end == Offset(0)
    }

    /// A missing tombstone or marker only harms records that the mirror has, and keeps.
    fn check_tombstones(&self, fetched: &RawFetched) -> Result<(), Stop> {
        let is_trimmed = self.follow_deletes && fetched.log_start >= self.end;
        let is_late = self
            .compaction
            .delete_retention
            .is_some_and(|kept| self.lag > kept);
        if is_late && self.log_start < self.end && !is_trimmed {
            Err(Stop::Tombstones(self.end))
        } else {
            Ok(())
        }
    }
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.log_start.is_none()
    }

    fn push(&mut self, batches: Bytes) {
        if !batches.is_empty() {
            self.batches.push(batches);
        }
    }

    fn fill(&mut self, at: &Position, fetched: &RawFetched, upto: Offset) -> Result<(), Stop> {
        if upto <= self.end {
            return Ok(());
        }
        if upto.0 - at.end.0 > PLAN_OFFSETS_MAX {
            return Err(Stop::Unreadable(
                upto,
                "the gap before it is too large".to_owned(),
            ));
        }
        // A gap above the log start shows compaction, even if the policy has changed since.
        if at.compaction.is_enabled || upto > fetched.log_start {
            at.check_tombstones(fetched)?;
        }
        if self.end == at.end && fetched.log_start > at.end && !at.is_new() {
            self.skipped = Some(at.end..upto.min(fetched.log_start));
            self.abort_open_transactions(at);
            if self.end > upto {
                return Err(Stop::OpenTransactions(at.end..self.end));
            }
        }
        let mut fillers = BytesMut::new();
        while self.end < upto {
            let count = u32::try_from(upto.0 - self.end.0)
                .unwrap_or(u32::MAX)
                .min(FILLER_OFFSETS_MAX);
            fillers.extend_from_slice(&filler(self.end, count));
            self.end = self.end.plus(count.into());
        }
        self.push(fillers.freeze());
        Ok(())
    }

    /// Their own markers may have been in the gap.
    fn abort_open_transactions(&mut self, at: &Position) {
        for open in at.producers.iter().filter(|of| of.open_from.is_some()) {
            let marker = EndMarker {
                committed: false,
                coordinator_epoch: open.coordinator_epoch.max(0),
            };
            let mut batch = marker.batch(
                open.producer,
                ProducerEpoch(open.epoch),
                open.last_timestamp,
            );
            stamp(&mut batch, self.end, LeaderEpoch::UNKNOWN);
            self.push(batch.freeze());
            self.end = self.end.plus(1);
        }
    }
}
