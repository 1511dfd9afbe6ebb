//! One pass: notes the last offset of each key, then writes what stays, segment after segment.

use std::ops::ControlFlow;
use std::path::Path;

use corelog_base::Offset;
use corelog_rt::File;

use super::batch::{Left, Sieve, Worker};
use super::key_hash::HashKey;
use super::key_table::KeyTable;
use super::plan::Plan;
use super::sink::Sink;
use super::source::Source;
use super::swap::replace;
use crate::aside_files::AsideFiles;
use crate::disk::files::{open_or_create, remove_unused_file};
use crate::read::group_reader::GroupReader;
use crate::scheduler::DiskJob;
use crate::segment::map::SegmentMap;
use crate::segment::meta::{SegmentEnd, SegmentMeta};
use crate::{Error, Kind, Log};

/// One compaction pass over one group.
///
/// Invariants: the table of keys doesn't change once the rewriting has begun. Segments are
/// rewritten in order, each once. Only the last rewrite advances the clean offset, so the next
/// pass indexes the same keys again if this one fails.
pub(super) struct CompactionPass<'a> {
    plan: &'a Plan,
    worker: Worker,
    phase: PassPhase,
}

/// How far a compaction pass has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PassPhase {
    /// The pass records the last offset of each key.
    Indexing,
    /// The pass replaces segments with compacted ones.
    Rewriting {
        /// The table has the keys of the dirty records below this offset.
        indexed_end: Offset,
        /// The index of the next segment to rewrite, among those of the plan.
        next_segment: usize,
    },
}

impl<'a> CompactionPass<'a> {
    /// Allocates the table of keys for a pass.
    pub(super) fn new(log: &Log, plan: &'a Plan, job: DiskJob) -> Self {
        assert!(plan.clean < plan.end, "a pass has dirty offsets");
        assert!(
            plan.segments.iter().all(|segment| segment.end.is_some()),
            "the ends of all planned segments are known"
        );
        let bytes_max = log.with(|c| c.options.compaction_bytes_max);
        let dirty_offsets = plan.end.0.saturating_sub(plan.clean.0);
        let keys_max = u64::try_from(dirty_offsets).unwrap_or(0);
        let hash_key = HashKey(log.rt.random(), log.rt.random());
        let table = KeyTable::new(keys_max, bytes_max, hash_key);
        Self {
            plan,
            worker: Worker::new(log, plan, Sieve::new(plan, table), job),
            phase: PassPhase::Indexing,
        }
    }

    /// Runs the pass to the end of its plan, or up to where the table of keys was full.
    pub(super) async fn run(mut self) -> Result<(), Error> {
        let outcome = self.index_and_rewrite().await;
        let Worker {
            log,
            mut pace,
            sieve,
            ..
        } = self.worker;
        log.with(|c| c.stats.compaction.removed_records += sieve.removed_records);
        // Freeing the table takes long, so the thread for cold work does it. If that thread refuses
        // the job, the table is freed all the same.
        drop(pace.away(log.rt.compute(move || drop(sieve))).await);
        outcome
    }

    async fn index_and_rewrite(&mut self) -> Result<(), Error> {
        self.note_keys().await?;
        for parts in &self.finish_indexing() {
            let clean = self.begin_rewrite(parts);
            self.rewrite_remaining(parts, clean).await?;
        }
        Ok(())
    }

    /// Closes the table of keys. Returns the lists of neighbours that each become one segment.
    fn finish_indexing(&mut self) -> Vec<Vec<SegmentMeta>> {
        assert_eq!(self.phase, PassPhase::Indexing, "keys are indexed once");
        let indexed_end = self.worker.sieve.mapped;
        assert!(indexed_end >= self.plan.clean, "indexing only moves on");
        self.phase = PassPhase::Rewriting {
            indexed_end,
            next_segment: 0,
        };
        self.plan.parts(indexed_end)
    }

    /// Moves the pass beyond `parts`. Returns the clean offset for the segment that replaces them.
    fn begin_rewrite(&mut self, parts: &[SegmentMeta]) -> Offset {
        let PassPhase::Rewriting {
            indexed_end,
            next_segment,
        } = &mut self.phase
        else {
            panic!("keys are indexed before segments are rewritten");
        };
        assert_eq!(
            self.worker.sieve.mapped, *indexed_end,
            "the table is closed"
        );
        assert!(
            self.plan.segments[*next_segment..].starts_with(parts),
            "segments are rewritten in order"
        );
        *next_segment += parts.len();
        let next = self.plan.segments.get(*next_segment);
        // Offsets are clean only when every record below them was compared with the table.
        if next.is_some_and(|segment| segment.base_offset < *indexed_end) {
            self.plan.clean
        } else {
            *indexed_end
        }
    }

    /// Rewrites those of `parts` that retention has left, and starts over if it deletes more.
    async fn rewrite_remaining(
        &mut self,
        parts: &[SegmentMeta],
        clean: Offset,
    ) -> Result<(), Error> {
        loop {
            let first = parts.iter().position(|part| !self.is_deleted(part));
            let remaining = first.map_or(&[][..], |first| &parts[first..]);
            let open_transactions = self.worker.sieve.open.clone();
            match self.rewrite(remaining, clean).await {
                // Each repetition has fewer parts, and meets their transaction markers again.
                Err(_) if remaining.first().is_some_and(|part| self.is_deleted(part)) => {
                    self.worker.sieve.open = open_transactions;
                }
                outcome => return outcome,
            }
        }
    }

    /// Fills the table with the keys of the dirty segments, until it is full.
    async fn note_keys(&mut self) -> Result<(), Error> {
        for segment in self.plan.dirty_segments() {
            match self.note_segment(segment).await {
                Ok(ControlFlow::Break(())) => break,
                Err(error) if !self.is_deleted(segment) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Breaks if the table of keys is full.
    async fn note_segment(&mut self, segment: &SegmentMeta) -> Result<ControlFlow<()>, Error> {
        assert_eq!(self.phase, PassPhase::Indexing, "the table is still open");
        let mut source = self.open(segment).await?;
        source.skip_to(self.plan.clean);
        while let Some((header, batch)) = source.next(&mut self.worker.pace).await? {
            if !self.worker.note(&header, &batch).await {
                return Ok(ControlFlow::Break(()));
            }
            if self.worker.pace.is_over() {
                self.worker.pace.rest().await;
            }
        }
        let end = source.segment.map().settled.next_offset;
        self.worker.sieve.mapped = self.worker.sieve.mapped.max(end);
        Ok(ControlFlow::Continue(()))
    }

    /// Writes what stays of some neighbours, and puts it in their place.
    async fn rewrite(&mut self, parts: &[SegmentMeta], clean: Offset) -> Result<(), Error> {
        let log = self.worker.log.clone();
        let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
            return Ok(());
        };
        let first_map = self.open(first).await?.segment.map().clone();
        let last_map = self.open(last).await?.segment.map().clone();
        let generation = first.generation.checked_add(1);
        let generation = generation.ok_or_else(|| {
            Error::new(Kind::OutOfRange, "count generations").group(self.plan.group)
        })?;
        let map = SegmentMap::begin_compacted(&first_map, &last_map, generation, clean);
        let path = self.plan.folder.segment(first.base_offset, generation);
        let file = self.create(parts, &path).await?;
        let mut sink = Sink::new(&log, self.worker.job.clone(), map, file, path.clone());
        let written = match self.fill(parts, &mut sink).await {
            Ok(()) => {
                let block = log.with(|c| c.block);
                sink.finish(block, &mut self.worker.pace).await
            }
            Err(error) => Err(error),
        };
        let replaced = match written {
            Ok(map) => replace(&log, self.plan, parts, map, &mut self.worker.pace).await,
            Err(error) => Err(error),
        };
        if let Err(error) = replaced {
            // Another log may have taken the group's place, with a file of this name.
            let hold = self
                .worker
                .pace
                .away(log.hold_in_background(self.plan.group))
                .await;
            let is_left = log.with(|c| {
                let state = c.groups.get(&self.plan.group);
                let named = state.and_then(|g| g.segments.find(first.base_offset));
                !c.disk.is_fenced() && named.is_none_or(|named| named.generation != generation)
            });
            if is_left {
                self.worker
                    .pace
                    .away(remove_unused_file(&log.rt, &path))
                    .await;
            }
            log.release_hold(hold);
            return Err(error);
        }
        Ok(())
    }

    /// Nobody removes the group's folder meanwhile, or puts another log's in its place: that may have a file of
    /// this name.
    async fn create(&mut self, parts: &[SegmentMeta], path: &Path) -> Result<File, Error> {
        let log = self.worker.log.clone();
        let hold = self
            .worker
            .pace
            .away(log.hold_in_background(self.plan.group))
            .await;
        let known = log.with(|c| c.still_there(self.plan.group, parts));
        let made = match known {
            Ok(()) => self
                .worker
                .pace
                .away(open_or_create(&log.rt, path, true))
                .await
                .map_err(|e| Error::io("create compacted segment", path, e)),
            Err(error) => Err(error),
        };
        log.release_hold(hold);
        made
    }

    /// Writes the records of `parts` that stay to `sink`.
    async fn fill(&mut self, parts: &[SegmentMeta], sink: &mut Sink) -> Result<(), Error> {
        for segment in parts {
            let mut source = self.open(segment).await?;
            while let Some((header, batch)) = source.next(&mut self.worker.pace).await? {
                match self.worker.left_of(&header, &batch).await {
                    Left::Nothing => {}
                    Left::Whole => sink.put(&batch, &mut self.worker.pace).await?,
                    Left::Batch(left) => sink.put(&left, &mut self.worker.pace).await?,
                }
                if self.worker.pace.is_over() {
                    self.worker.pace.rest().await;
                }
            }
        }
        Ok(())
    }

    /// Opens a segment of the plan, and gives the sieve its aborted transactions.
    async fn open(&mut self, segment: &SegmentMeta) -> Result<Source, Error> {
        let log = self.worker.log.clone();
        let reader = GroupReader::new(&log, self.plan.group);
        let opened = self
            .worker
            .pace
            .away(reader.segment(segment.base_offset))
            .await?;
        let map = opened.map();
        if map.generation != segment.generation || !map.sealed {
            return Err(Error::new(Kind::OutOfRange, "compact").group(self.plan.group));
        }
        let from = map.base_offset;
        let upto = map.settled.next_offset;
        let (mut aborted, aside) = log.checkpoints.with(|c| {
            let known = c.aborted(self.plan.group, from, upto);
            (known, c.aborted_aside(self.plan.group, from, upto))
        });
        let aside_files = AsideFiles::new(&log, self.plan.group);
        for file in aside {
            let read = aside_files.read(file.last);
            if let Some(aside) = self.worker.pace.away(read).await? {
                let more = log.checkpoints.with(|c| c.read_aborted(&aside, from, upto));
                aborted.extend(more);
            }
        }
        self.worker.sieve.set_aborted(aborted);
        Ok(Source::new(&log, opened.with_job(Some(&self.worker.job))))
    }

    /// Whether retention has deleted a segment of the plan. The pass goes on without it: under a steady load, the oldest
    /// segment may go during every pass.
    fn is_deleted(&self, segment: &SegmentMeta) -> bool {
        self.worker.log.with(|c| {
            c.group(self.plan.group).is_ok_and(|state| {
                let is_below = |end: SegmentEnd| end.last.next_offset <= state.flushed_start.offset;
                segment.end.is_some_and(is_below)
                    && state.segments.find(segment.base_offset).is_none()
            })
        })
    }
}
