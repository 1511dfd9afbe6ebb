//! Names the batches that went around the journal, and that a start has found corrupt in their segment.
//!
//! Their references say exactly what is lost. So a log that lacks nothing else can be repaired: see `repair/placed.rs`.

use corelog_base::Entry;

use super::replay::join_ranges;
use super::scan::ScannedGroup;
use crate::codec::{count, index};
use crate::journal::reference::{Place, Stored};
use crate::{CorruptRange, RestoredGroup};

/// Moves such batches from a group's entries to its corrupt ranges.
pub(super) fn take_corrupt_batches(group: &mut RestoredGroup, kept: &mut ScannedGroup) {
    let is_lost = |place: &Place| place.stored == Stored::Lost;
    if !kept
        .places
        .iter()
        .filter_map(|(_, p)| p.as_ref())
        .any(is_lost)
    {
        forget_sealed_places(kept);
        return;
    }
    let is_repairable = group.corruption.is_empty() && follows_map(group, kept);
    let mut corruption = std::mem::take(&mut group.corruption);
    let entries = std::mem::take(&mut group.entries).into_iter();
    for (entry, (sequence, place)) in entries.zip(std::mem::take(&mut kept.places)) {
        let Some(place) = place.filter(is_lost) else {
            group.entries.push(entry);
            kept.places.push((sequence, place));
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
            let mut data = vec![0; index(place.written - place.position)];
            data.extend_from_slice(&entry.data);
            let data = data.into();
            kept.corrupt_batches
                .push((Entry { data, ..entry }, sequence, place));
        }
    }
    group.corruption = join_ranges(corruption);
    // Where entries are lost, nobody knows what a file without a map holds.
    kept.orphans.clear();
    kept.replaced.clear();
}

/// A segment whose file was lost is sealed before the entries that were placed in it. Those whose data the journal has go
/// to the next one.
fn forget_sealed_places(kept: &mut ScannedGroup) {
    let Some(map) = kept.newest.as_deref() else {
        return;
    };
    for (_, place) in &mut kept.places {
        place.take_if(|at| {
            at.base_offset < map.base_offset || at.base_offset == map.base_offset && map.sealed
        });
    }
}

/// Whether all placed entries lie back to back behind the end of the newest map.
fn follows_map(group: &RestoredGroup, kept: &ScannedGroup) -> bool {
    let Some(map) = kept.newest.as_deref().filter(|map| !map.sealed) else {
        return false;
    };
    let mut end = Some(map.whole);
    for (entry, (_, place)) in group.entries.iter().zip(&kept.places) {
        end = match place {
            None => None,
            Some(at) if (at.base_offset, Some(at.position)) != (map.base_offset, end) => {
                return false;
            }
            Some(at) if at.stored == Stored::Lost => Some(at.written + count(entry.data.len())),
            Some(at) => Some(at.position + count(entry.data.len())),
        };
    }
    true
}
