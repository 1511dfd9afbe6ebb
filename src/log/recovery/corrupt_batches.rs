//! Handles bulk batches that recovery has found corrupt in their segment.
//!
//! The journal's references identify the lost bytes exactly. So a log without other corruption can
//! be repaired: see `repair/placed.rs`.

use corelog_base::Entry;

use super::replay::join_ranges;
use super::scan::ScannedGroup;
use crate::codec::{count, index};
use crate::journal::reference::{Place, Stored};
use crate::{CorruptRange, RestoredGroup};

/// Moves the bulk batches whose data is lost from a group's entries to its corrupt ranges. Those
/// that can be repaired are also recorded in `scanned`.
pub(super) fn take_corrupt_batches/*>extract_corrupt_batches*/(group: &mut RestoredGroup, scanned: &mut ScannedGroup) {
    let is_lost = |location: &Place| location.stored == Stored::Lost;
    if !scanned
        .places
        .iter()
        .filter_map(|(_, p)| p.as_ref())
        .any(is_lost)
    {
        forget_sealed_places(scanned);
        return;
    }
    let is_repairable = group.corruption.is_empty() && follows_map(group, scanned);
    let mut corruption = std::mem::take(&mut group.corruption);
    let entries = std::mem::take(&mut group.entries).into_iter();
    for (entry, (sequence, location)) in entries.zip(std::mem::take(&mut scanned.places)) {
        let Some(location) = location.filter(is_lost) else {
            group.entries.push(entry);
            scanned.places.push((sequence, location));
            continue;
        };
        match corruption.last_mut() {
            Some(range) if range.last.0 == entry.index.0 - 1 => {
                (range.last, range.next_offset) = (entry.index, entry.next_offset);
            }
            _ => corruption.push(CorruptRange {
                first: entry.index,
                last: entry.index,
                base_offset: entry.base_offset,
                next_offset: entry.next_offset,
            }),
        }
        if is_repairable {
            // Zeros stand for the lost bytes. The reference holds the end of the batch.
            let mut data = vec![0; index(location.written - location.position)];
            data.extend_from_slice(&entry.data);
            let data = data.into();
            scanned.corrupt_batches
                .push((Entry { data, ..entry }, sequence, location));
        }
    }
    group.corruption = join_ranges(corruption);
    // Entries are lost, and these files may hold records that are needed. So keep the files.
    scanned.orphans.clear();
    scanned.replaced.clear();
}

/// Clears the segment location of each unsettled entry that points into a sealed segment.
///
/// A segment whose file was lost is sealed before the entries that were placed in it. Entries whose
/// data is in the journal then go to the next segment.
fn forget_sealed_places/*>clear_locations_in_sealed_segments*/(scanned: &mut ScannedGroup) {
    let Some(map) = scanned.newest.as_deref() else {
        return;
    };
    for (_, location) in &mut scanned.places {
        location.take_if(|placed| {
            placed.base_offset < map.base_offset || placed.base_offset == map.base_offset && map.sealed
        });
    }
}

/// Returns whether all bulk entries lie back to back after the settled bytes of the active segment.
fn follows_map/*>are_contiguous_after_map*/(group: &RestoredGroup, scanned: &ScannedGroup) -> bool {
    let Some(map) = scanned.newest.as_deref().filter(|map| !map.sealed) else {
        return false;
    };
    let mut end = Some(map.whole);
    for (entry, (_, location)) in group.entries.iter().zip(&scanned.places) {
        end = match location {
            None => None,
            Some(placed) if (placed.base_offset, Some(placed.position)) != (map.base_offset, end) => {
                return false;
            }
            Some(placed) if placed.stored == Stored::Lost => Some(placed.written + count(entry.data.len())),
            Some(placed) => Some(placed.position + count(entry.data.len())),
        };
    }
    true
}
