//! The part of `corelog log verify` that is about entries which no map names yet.

use std::path::Path;

use super::verify::Finding;
use crate::RestoredGroup;
use crate::disk::layout::{folder, segment_path};
use crate::journal::reference::{Place, Stored};
use crate::recovery::scan::ScannedGroup;

/// What a start would miss behind a group's maps.
pub(super) fn unsettled_findings(
    dir: &Path,
    group: &RestoredGroup,
    kept: &ScannedGroup,
    findings: &mut Vec<Finding>,
) {
    let folder = folder(dir, group.topic, group.partition);
    let in_segment = |place: Place, offsets, what: &str| Finding {
        path: segment_path(&folder, place.base_offset, 0),
        bytes: place.position..place.written,
        group: Some(group.group),
        offsets,
        what: what.into(),
    };
    let places = kept.places.iter().filter_map(|(_, place)| *place);
    for place in places.filter(|place| place.stored == Stored::Stale) {
        findings.push(in_segment(
            place,
            None,
            "a batch is corrupt; its duplicate in the journal is sound",
        ));
    }
    for (entry, _, place) in &kept.corrupt_batches {
        let offsets = Some(entry.base_offset..entry.next_offset);
        findings.push(in_segment(
            *place,
            offsets,
            "bytes are not what was written",
        ));
    }
    if kept.corrupt_batches.is_empty() {
        findings.extend(group.corruption.iter().map(|lost| Finding {
            path: folder.clone(),
            bytes: 0..0,
            group: Some(group.group),
            offsets: Some(lost.base_offset..lost.next_offset),
            what: format!("entries {} to {} are lost", lost.first, lost.last),
        }));
    }
}
