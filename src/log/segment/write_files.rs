//! The segments that are written to, kept open between cycles and runs: opening, locking and closing two
//! files costs more than a small cycle's writes.

use std::collections::VecDeque;

use corelog_base::IdMap;

use super::meta::SegmentId;
use crate::codec::index;

/// A segment's files, open for writing.
pub(crate) struct WriteFiles<F> {
    pub segment: Option<F>,
    pub map: Option<F>,
}

struct Kept<F> {
    files: WriteFiles<F>,
    stamp: u64,
}

/// Those whose last cycle went well and that are not sealed; the least recently used go first.
/// Never those of a group with `unsure` files: nobody else may have them open for writing.
pub(crate) struct Written<F> {
    kept: IdMap<SegmentId, Kept<F>>,
    /// Oldest first. One whose stamp is not the kept one's was used again or forgotten.
    order: VecDeque<(SegmentId, u64)>,
    stamp: u64,
    segments_max: usize,
}

impl<F> Written<F> {
    pub(crate) fn new(segments_max: u64) -> Self {
        Self {
            kept: IdMap::default(),
            order: VecDeque::new(),
            stamp: 0,
            segments_max: index(segments_max),
        }
    }

    /// The caller gives them back when all went well.
    pub(crate) fn take(&mut self, id: SegmentId) -> WriteFiles<F> {
        let none = WriteFiles {
            segment: None,
            map: None,
        };
        self.kept.remove(&id).map_or(none, |kept| kept.files)
    }

    /// The same of the map alone: runs may need the segment meanwhile.
    pub(crate) fn take_map(&mut self, id: SegmentId) -> Option<F> {
        self.kept.get_mut(&id)?.files.map.take()
    }

    /// The segment's file, which stays open as long as a clone of it lives.
    pub(crate) fn use_segment(&mut self, id: SegmentId) -> Option<F>
    where
        F: Clone,
    {
        let file = self.kept.get(&id)?.files.segment.clone()?;
        let files = self.take(id);
        self.put(id, files);
        Some(file)
    }

    pub(crate) fn put_segment(&mut self, id: SegmentId, file: F) {
        let mut files = self.take(id);
        files.segment = Some(file);
        self.put(id, files);
    }

    pub(crate) fn put_map(&mut self, id: SegmentId, file: F) {
        let mut files = self.take(id);
        files.map = Some(file);
        self.put(id, files);
    }

    fn put(&mut self, id: SegmentId, files: WriteFiles<F>) {
        self.stamp += 1;
        let stamp = self.stamp;
        self.kept.insert(id, Kept { files, stamp });
        self.order.push_back((id, stamp));
        while self.kept.len() > self.segments_max
            && let Some((oldest, stamp)) = self.order.pop_front()
        {
            if self.is_kept(oldest, stamp) {
                self.kept.remove(&oldest);
            }
        }
        if self.order.len() > 2 * self.kept.len() + 16 {
            let kept = &self.kept;
            self.order
                .retain(|(id, stamp)| kept.get(id).is_some_and(|k| k.stamp == *stamp));
        }
    }

    pub(crate) fn forget(&mut self, gone: impl Fn(SegmentId) -> bool) {
        self.kept.retain(|id, _| !gone(*id));
    }

    fn is_kept(&self, id: SegmentId, stamp: u64) -> bool {
        self.kept.get(&id).is_some_and(|k| k.stamp == stamp)
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{GroupId, Offset};

    use super::*;

    fn id(n: u64) -> SegmentId {
        SegmentId {
            group: GroupId(n),
            base_offset: Offset(0),
            generation: 0,
        }
    }

    #[test]
    fn the_least_recently_used_go_first() {
        let mut written = Written::new(2);
        written.put_segment(id(1), 1);
        written.put_map(id(1), 10);
        written.put_segment(id(2), 2);
        assert_eq!(written.take_map(id(1)), Some(10));
        assert_eq!(written.take_map(id(1)), None, "taken");
        assert_eq!(written.use_segment(id(1)), Some(1), "it stays");
        written.put_segment(id(3), 3);
        assert_eq!(written.use_segment(id(2)), None, "the oldest went");
        assert_eq!(written.take(id(1)).segment, Some(1));
        assert_eq!(written.take(id(1)).segment, None, "taken");
        written.forget(|other| other.group == GroupId(3));
        assert!(written.use_segment(id(3)).is_none(), "forgotten");
    }

    #[test]
    fn use_after_use_keeps_the_order_short() {
        let mut written = Written::new(4);
        let id = id(1);
        for n in 0..1000 {
            written.put_map(id, n);
            assert!(written.order.len() < 32);
        }
        assert_eq!(written.take_map(id), Some(999));
    }
}
