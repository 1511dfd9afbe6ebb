//! On a disk that takes nothing, the metadata, votes and log starts overtake the batches that wait for the journal.
//!
//! Those batches wait for space, and only a deletion or a log start can free some. Items of one group keep their order.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{EntryKind, GroupId};

use super::core::Core;
use super::frames::Lane;
use crate::journal::headroom::Purpose;
use crate::journal::intake::Item;

impl Core {
    /// Moves what may use the journal's headroom into the next frame. True if anything has left the backlog.
    pub(crate) fn overtake(&mut self) -> bool {
        if !self.disk.is_exhausted() || self.journal.has_carried() {
            return false;
        }
        let backlog = self.journal.take_backlog();
        // Each group goes as far as its last item that is no batch.
        let mut ends = BTreeMap::new();
        for (at, item) in backlog.iter().enumerate() {
            if let Some((group, Purpose::Metadata | Purpose::Control)) = self.purpose(item) {
                ends.insert(group, at);
            }
        }
        let mut stopped = BTreeSet::new();
        let mut has_moved = false;
        for (at, item) in backlog.into_iter().enumerate() {
            let may_go = |group| !stopped.contains(&group) && ends.get(&group) >= Some(&at);
            let Some((group, purpose)) = self.purpose(&item).filter(|(group, _)| may_go(*group))
            else {
                self.journal.enqueue(item);
                continue;
            };
            match self.frame(item, Lane::Overtaking(purpose)) {
                Ok(()) => has_moved = true,
                Err(item) => {
                    stopped.insert(group);
                    self.journal.enqueue(item);
                }
            }
        }
        has_moved
    }

    /// Whether even what frees space waits for space.
    pub(super) fn lacks_headroom(&self) -> bool {
        let last = self
            .groups
            .get(&GroupId::METADATA)
            .and_then(|state| state.tail.back());
        let waits = self.journal.waiting_bytes() > 0
            || last.is_some_and(|t| t.sequence == super::group::UNFRAMED);
        self.disk.is_exhausted() && self.journal.is_blocked() && waits
    }

    /// None for an item that belongs to no group.
    fn purpose(&self, item: &Item) -> Option<(GroupId, Purpose)> {
        let (group, is_batch) = match item {
            Item::Barrier(_) => return None,
            Item::Record { group, .. } | Item::GroupBarrier(group, _) => (*group, false),
            Item::Entry { group, index, .. } => {
                let (group, state) = self.groups.at(self.groups.slot(*group)?)?;
                let tail = state.tail.get(state.place(*index));
                (group, tail.is_none_or(|t| t.entry.kind == EntryKind::Batch))
            }
        };
        let purpose = match is_batch {
            _ if group == GroupId::METADATA => Purpose::Metadata,
            true => Purpose::Records,
            false => Purpose::Control,
        };
        Some((group, purpose))
    }
}
