//! One compaction pass: indexes the last offset of each key, and then rewrites the segments with
//! the retained records.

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
    worker/*>cleaner*/: Worker,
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
        let bytes_max = log.with(|core| core.options.compaction_bytes_max);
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
            pace: mut time_slice,
            sieve: filter,
            ..
        } = self.worker;
        log.with(|core| core.stats.compaction.removed_records += filter.removed_records);
        // Freeing the table takes long, so the blocking thread does it. If that thread refuses the
        // job, the table is freed all the same.
        drop(time_slice.away(log.rt.compute(move || drop(filter))).await);
        outcome
    }

    /// Runs both phases of the pass.
    async fn index_and_rewrite(&mut self) -> Result<(), Error> {
        self.note_keys().await?;
        for segments in &self.finish_indexing() {
            let clean_offset = self.begin_rewrite(segments);
            self.rewrite_remaining(segments, clean_offset).await?;
        }
        Ok(())
    }

    /// Closes the table of keys. Returns the lists of adjacent segments that are each merged into
    /// one.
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

    /// Moves the pass beyond `segments`. Returns the clean offset for the segment that replaces
    /// them.
    fn begin_rewrite(&mut self, segments: &[SegmentMeta]) -> Offset {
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
            self.plan.segments[*next_segment..].starts_with(segments),
            "segments are rewritten in order"
        );
        *next_segment += segments.len();
        let next = self.plan.segments.get(*next_segment);
        // Offsets are clean only when every record below them was compared with the table.
        if next.is_some_and(|segment| segment.base_offset < *indexed_end) {
            self.plan.clean
        } else {
            *indexed_end
        }
    }

    /// Rewrites the `segments` that retention has not deleted, and starts over if it deletes more.
    async fn rewrite_remaining(
        &mut self,
        segments: &[SegmentMeta],
        clean_offset: Offset,
    ) -> Result<(), Error> {
        loop {
            let first = segments.iter().position(|segment| !self.is_deleted(segment));
            let remaining = first.map_or(&[][..], |first| &segments[first..]);
            let open_transactions = self.worker.sieve.open.clone();
            match self.rewrite(remaining, clean_offset).await {
                // Each retry has fewer segments, and reads their transaction markers again.
                Err(_) if remaining.first().is_some_and(|segment| self.is_deleted(segment)) => {
                    self.worker.sieve.open = open_transactions;
                }
                outcome => return outcome,
            }
        }
    }

    /// Fills the table with the keys of the dirty segments, until it is full.
    async fn note_keys/*>index_keys*/(&mut self) -> Result<(), Error> {
        for segment in self.plan.dirty_segments() {
            match self.note_segment(segment).await {
                Ok(ControlFlow::Break(())) => break,
                Err(error) if !self.is_deleted(segment) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds the dirty keys of one segment to the table. Returns `Break` if the table is full.
    async fn note_segment/*>index_segment*/(&mut self, segment: &SegmentMeta) -> Result<ControlFlow<()>, Error> {
        assert_eq!(self.phase, PassPhase::Indexing, "the table is still open");
        let mut batches = self.open(segment).await?;
        batches.skip_to(self.plan.clean);
        while let Some((header, batch)) = batches.next(&mut self.worker.pace).await? {
            if !self.worker.note(&header, &batch).await {
                return Ok(ControlFlow::Break(()));
            }
            if self.worker.pace.is_over() {
                self.worker.pace.rest().await;
            }
        }
        let end = batches.segment.map().settled.next_offset;
        self.worker.sieve.mapped = self.worker.sieve.mapped.max(end);
        Ok(ControlFlow::Continue(()))
    }

    /// Writes the retained records of adjacent segments into one new segment, which replaces them.
    /// After a failure, the new file is removed unless it may be in use.
    async fn rewrite/*>rewrite_segments*/(&mut self, segments: &[SegmentMeta], clean_offset: Offset) -> Result<(), Error> {
        let log = self.worker.log.clone();
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Ok(());
        };
        let first_map = self.open(first).await?.segment.map().clone();
        let last_map = self.open(last).await?.segment.map().clone();
        let generation = first.generation.checked_add(1);
        let generation = generation.ok_or_else(|| {
            Error::new(Kind::OutOfRange, "increment segment generation").group(self.plan.group)
        })?;
        let map = SegmentMap::begin_compacted(&first_map, &last_map, generation, clean_offset);
        let path = self.plan.folder.segment(first.base_offset, generation);
        let file = self.create(segments, &path).await?;
        let mut writer = Sink::new(&log, self.worker.job.clone(), map, file, path.clone());
        let written = match self.fill(segments, &mut writer).await {
            Ok(()) => {
                let block = log.with(|core| core.block);
                writer.finish(block, &mut self.worker.pace).await
            }
            Err(error) => Err(error),
        };
        let replaced = match written {
            Ok(map) => replace(&log, self.plan, segments, map, &mut self.worker.pace).await,
            Err(error) => Err(error),
        };
        if let Err(error) = replaced {
            // Another log may have replaced the group's log, and have a file of this name. After a
            // fence, it is unknown whether the new map counts, so the file must stay.
            let hold = self
                .worker
                .pace
                .away(log.hold_in_background(self.plan.group))
                .await;
            let is_unused = log.with(|core| {
                let state = core.groups.get(&self.plan.group);
                let listed = state.and_then(|state| state.segments.find(first.base_offset));
                !core.disk.is_fenced() && listed.is_none_or(|listed| listed.generation != generation)
            });
            if is_unused {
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

    /// Creates the empty file for the segment that will replace `segments`.
    ///
    /// The group is held meanwhile. Otherwise its directory could be removed, or replaced by that
    /// of another log with a file of this name.
    async fn create/*>create_segment_file*/(&mut self, segments: &[SegmentMeta], path: &Path) -> Result<File, Error> {
        let log = self.worker.log.clone();
        let hold = self
            .worker
            .pace
            .away(log.hold_in_background(self.plan.group))
            .await;
        let unchanged = log.with(|core| core.still_there(self.plan.group, segments));
        let created = match unchanged {
            Ok(()) => self
                .worker
                .pace
                .away(open_or_create(&log.rt, path, true))
                .await
                .map_err(|e| Error::io("create compacted segment", path, e)),
            Err(error) => Err(error),
        };
        log.release_hold(hold);
        created
    }

    /// Writes the retained records of `segments` to `writer`.
    async fn fill/*>write_retained*/(&mut self, segments: &[SegmentMeta], writer: &mut Sink) -> Result<(), Error> {
        for segment in segments {
            let mut batches = self.open(segment).await?;
            while let Some((header, batch)) = batches.next(&mut self.worker.pace).await? {
                match self.worker.left_of(&header, &batch).await {
                    Left::Nothing => {}
                    Left::Whole => writer.put(&batch, &mut self.worker.pace).await?,
                    Left::Batch(filtered) => writer.put(&filtered, &mut self.worker.pace).await?,
                }
                if self.worker.pace.is_over() {
                    self.worker.pace.rest().await;
                }
            }
        }
        Ok(())
    }

    /// Opens a segment of the plan, and loads its aborted transactions into the filter.
    async fn open/*>open_segment*/(&mut self, segment: &SegmentMeta) -> Result<Source, Error> {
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
        let start = map.base_offset;
        let end = map.settled.next_offset;
        let (mut aborted, aside) = log.checkpoints.with(|checkpoints| {
            let in_memory = checkpoints.aborted(self.plan.group, start, end);
            (in_memory, checkpoints.aborted_aside(self.plan.group, start, end))
        });
        let aside_files = AsideFiles::new(&log, self.plan.group);
        for file in aside {
            let read = aside_files.read(file.last);
            if let Some(contents) = self.worker.pace.away(read).await? {
                let from_file = log.checkpoints.with(|checkpoints| checkpoints.read_aborted(&contents, start, end));
                aborted.extend(from_file);
            }
        }
        self.worker.sieve.set_aborted(aborted);
        Ok(Source::new(&log, opened.with_job(Some(&self.worker.job))))
    }

    /// Whether retention has deleted a segment of the plan. The pass continues without it, because
    /// under a steady load the oldest segment may be deleted during every pass.
    fn is_deleted(&self, segment: &SegmentMeta) -> bool {
        self.worker.log.with(|core| {
            core.group(self.plan.group).is_ok_and(|state| {
                let is_below_start = |end: SegmentEnd| end.last.next_offset <= state.flushed_start.offset;
                segment.end.is_some_and(is_below_start)
                    && state.segments.find(segment.base_offset).is_none()
            })
        })
    }
}
