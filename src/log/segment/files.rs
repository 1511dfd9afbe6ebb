//! The owner of a partition's segment files: where they lie, which there are, and what is due on them.
//!
//! A task that changes the files holds the group, and reports here once its change is durable. Nothing here does I/O.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use corelog_base::Offset;

use super::map::SegmentMap;
use super::meta::{SegmentMeta, compacted_upto};
use crate::Position;
use crate::disk::layout::{map_path, segment_path};

/// The folder of a partition's segments. A task keeps a clone while it waits for the disk.
#[derive(Clone, Debug)]
pub(crate) struct Folder(Arc<Path>);

pub(crate) struct SegmentFiles {
    folder: Folder,
    /// Ascending by base offset.
    list: Vec<SegmentMeta>,
    /// The map of the last one.
    newest: Option<Arc<SegmentMap>>,
    /// Some if a start has found the newest files, which may not be flushed beyond this.
    flushed_upto: Option<Position>,
    /// Segments below the flushed log start are to be unlinked.
    trim_due: bool,
    /// The newest one is to be sealed by the next cycle, whatever its size.
    seal_due: bool,
    /// Then the next one begins, also with nothing in it: the newest is never compacted, and no segment
    /// says when it ended but by the begin of the next.
    next_due: bool,
    /// How often files were replaced: a read that sees it change is repeated.
    replaced: u64,
    /// Compaction has looked at every record below.
    clean: Offset,
}

/// Segments that a start has found, or that a snapshot brings.
#[derive(Default)]
pub(crate) struct Found {
    pub list: Vec<SegmentMeta>,
    pub newest: Option<Arc<SegmentMap>>,
    pub flushed_upto: Option<Position>,
    pub clean: Offset,
}

impl Folder {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self(path.into())
    }

    pub(crate) fn segment(&self, base_offset: Offset, generation: u32) -> PathBuf {
        segment_path(self, base_offset, generation)
    }

    pub(crate) fn segment_of(&self, map: &SegmentMap) -> PathBuf {
        self.segment(map.base_offset, map.generation)
    }

    pub(crate) fn map(&self, base_offset: Offset) -> PathBuf {
        map_path(self, base_offset)
    }
}

impl std::ops::Deref for Folder {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

/// What there is.
impl SegmentFiles {
    pub(crate) fn new(folder: Folder) -> Self {
        Self {
            folder,
            list: Vec::new(),
            newest: None,
            flushed_upto: None,
            trim_due: false,
            seal_due: false,
            next_due: false,
            replaced: 0,
            clean: Offset(0),
        }
    }

    /// Other files in the same folder.
    pub(crate) fn replaced_by(&self, found: Found) -> Self {
        Self {
            list: found.list,
            newest: found.newest,
            flushed_upto: found.flushed_upto,
            clean: found.clean,
            replaced: self.replaced + 1,
            ..Self::new(self.folder())
        }
    }

    pub(crate) fn folder(&self) -> Folder {
        self.folder.clone()
    }

    pub(crate) fn list(&self) -> &[SegmentMeta] {
        &self.list
    }

    /// All but the newest. They are sealed.
    pub(crate) fn older(&self) -> &[SegmentMeta] {
        &self.list[..self.list.len().saturating_sub(1)]
    }

    pub(crate) fn newest(&self) -> Option<&Arc<SegmentMap>> {
        self.newest.as_ref()
    }

    /// The newest, unless it is sealed.
    pub(crate) fn active(&self) -> Option<&SegmentMap> {
        self.newest.as_deref().filter(|map| !map.sealed)
    }

    pub(crate) fn find(&self, base_offset: Offset) -> Option<&SegmentMeta> {
        self.list.get(self.place(base_offset)?)
    }

    fn place(&self, base_offset: Offset) -> Option<usize> {
        self.list
            .binary_search_by_key(&base_offset, |s| s.base_offset)
            .ok()
    }

    /// The segment that would hold `offset`.
    pub(crate) fn holding(&self, offset: Offset) -> Option<SegmentMeta> {
        let after = self.list.partition_point(|s| s.base_offset <= offset);
        self.list.get(after.checked_sub(1)?).copied()
    }

    /// The segment behind the one at `base_offset`.
    pub(crate) fn after(&self, base_offset: Offset) -> Option<Offset> {
        let at = self.list.partition_point(|s| s.base_offset <= base_offset);
        self.list.get(at).map(|s| s.base_offset)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.list.iter().map(|s| s.bytes).sum()
    }

    /// The end of the segments that are compacted, from the first on.
    pub(crate) fn compacted_upto(&self) -> Offset {
        compacted_upto(&self.list)
    }

    pub(crate) fn clean(&self) -> Offset {
        self.clean
    }

    pub(crate) fn replaced(&self) -> u64 {
        self.replaced
    }

    /// None if all is flushed.
    pub(crate) fn flushed_upto(&self) -> Option<Position> {
        self.flushed_upto
    }

    pub(crate) fn is_unsure(&self) -> bool {
        self.flushed_upto.is_some()
    }
}

/// What is due.
impl SegmentFiles {
    /// Has the newest segment sealed, and the next one begun.
    pub(crate) fn roll(&mut self) {
        match self.newest.as_deref() {
            Some(map) if map.sealed => self.next_due = true,
            _ => self.seal_due = true,
        }
    }

    /// The same if the active segment has bytes and meets a condition. Says whether it does.
    pub(crate) fn roll_if(&mut self, condition: impl FnOnce(&SegmentMap) -> bool) -> bool {
        let rolls = self
            .active()
            .is_some_and(|map| map.whole > 0 && condition(map));
        self.seal_due |= rolls;
        rolls
    }

    /// Whatever is added to a corrupt chunk can't be read, so the active segment takes no more.
    pub(crate) fn roll_corrupt(&mut self) {
        self.roll_if(|_| true);
    }

    pub(crate) fn is_seal_due(&self) -> bool {
        self.seal_due
    }

    pub(crate) fn is_next_due(&self) -> bool {
        self.next_due
    }

    pub(crate) fn ask_to_trim(&mut self) {
        self.trim_due = true;
    }

    pub(crate) fn is_trim_due(&self) -> bool {
        self.trim_due
    }

    /// False if none is due. A trim that fails asks again.
    pub(crate) fn begin_trim(&mut self) -> bool {
        std::mem::take(&mut self.trim_due)
    }
}

/// What has happened on disk.
impl SegmentFiles {
    /// A settle cycle has extended the newest segment, or has begun the next one.
    pub(crate) fn settled(&mut self, map: SegmentMap) {
        assert!(!self.is_unsure(), "made sure before the cycle");
        let meta = SegmentMeta::of(&map);
        match self.list.last_mut() {
            Some(last) if last.base_offset == map.base_offset => *last = meta,
            _ => {
                self.list.push(meta);
                self.next_due = false;
            }
        }
        if map.sealed {
            self.next_due |= std::mem::take(&mut self.seal_due);
        }
        self.newest = Some(Arc::new(map));
    }

    /// The newest map says the same as before, in another file.
    pub(crate) fn map_rewritten(&mut self, map: Arc<SegmentMap>) {
        self.newest = Some(map);
    }

    /// The same, and the segment is flushed too.
    pub(crate) fn reflushed(&mut self, map: SegmentMap) {
        self.flushed_upto = None;
        self.map_rewritten(Arc::new(map));
    }

    /// A map was read. Gives what was known of its segment before; None if that was replaced or trimmed meanwhile.
    pub(crate) fn map_read(&mut self, map: &SegmentMap) -> Option<SegmentMeta> {
        let at = self.place(map.base_offset)?;
        if self.list[at].end.is_none() && self.list[at].generation < map.generation {
            // The compacted file is gone, and the start has listed the one that it replaced.
            self.compacted(map);
        }
        let known = Some(self.list[at]).filter(|meta| meta.is_of(map))?;
        if known.end.is_none() {
            self.list[at] = SegmentMeta::of(map);
        }
        Some(known)
    }

    /// One segment has taken the place of all that it covers.
    pub(crate) fn compacted(&mut self, map: &SegmentMap) {
        let later_parts = map.base_offset.plus(1)..map.settled.next_offset;
        self.list.retain(|s| !later_parts.contains(&s.base_offset));
        if let Some(at) = self.place(map.base_offset) {
            self.list[at] = SegmentMeta::of(map);
        }
        self.clean = self.clean.max(map.clean);
        self.replaced += 1;
    }

    /// Its files are about to be unlinked.
    pub(crate) fn trimmed(&mut self, base_offset: Offset) {
        self.list.retain(|s| s.base_offset != base_offset);
    }
}
