//! Remembers where batches start in segments that have no map.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use corelog_base::Offset;

/// So many segments are remembered in which batches were found.
const WALKED_MAX: usize = 16;

/// Where batches begin in segments without a map, as far as somebody has walked through them: whoever asks for a hole
/// asks for the next one, too.
#[derive(Default)]
pub(crate) struct BatchPositions(VecDeque<(PathBuf, Marks)>);

/// Ascending, about one for each window.
pub(crate) type Marks = BTreeMap<Offset, u64>;

impl BatchPositions {
    /// The last place that is known at or before an offset.
    pub(crate) fn before(&self, path: &Path, offset: Offset) -> u64 {
        let marks = self.0.iter().find(|(known, _)| known == path);
        let mark = marks.and_then(|(_, marks)| marks.range(..=offset).next_back());
        mark.map_or(0, |(_, position)| *position)
    }

    pub(crate) fn note(&mut self, path: &Path, marks: Marks) {
        let at = self.0.iter().position(|(known, _)| known == path);
        let known = at.and_then(|at| self.0.remove(at));
        let mut all = known.map_or_else(Marks::new, |(_, marks)| marks);
        all.extend(marks);
        self.0.push_back((path.to_path_buf(), all));
        if self.0.len() > WALKED_MAX {
            self.0.pop_front();
        }
    }

    /// Files of the same names may be others now.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}
