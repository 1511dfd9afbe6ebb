//! Rebuilds a missing map: that of a compacted segment, or of the newest one if nothing is known to be settled in it.
//!
//! Consensus asks for no entry of a compacted segment, so its map says nothing that does not follow from the batches and
//! from the next segment's map. Only a file of which every batch is sound gets one. Any other stays as it is, for
//! `corelog log salvage`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use corelog_base::{ColdSort, LogIndex, Offset, TimestampMs};
use corelog_rt::{AlignedBuf, DirEntry, File, OpenMode, Runtime};

use super::scan::ScannedGroup;
use crate::codec::{count, index, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::folders::list;
use crate::disk::layout::{map_path, segment_path};
use crate::error::is_lost;
use crate::segment::framing::{Framing, sound_batch};
use crate::segment::map::SegmentMap;
use crate::segment::map_file::{find_map, replace_map};
use crate::segment::meta::SegmentMeta;
use crate::{Position, RestoredGroup, TermStart};

/// Read at once.
const WINDOW_BYTES: u64 = 4 << 20;
/// No batch is larger. What seems to be is corrupt.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// Looks at the segments of a group that have lost their maps. Those that get one count again. `start`: what lies below
/// goes anyway.
pub(crate) async fn remap(
    rt: &Runtime,
    folder: &Path,
    (start, block): (Offset, u32),
    kept: &mut ScannedGroup,
) {
    let mut unmapped = std::mem::take(&mut kept.lost.unmapped);
    if unmapped.is_empty() {
        return;
    }
    let Ok(entries) = list(rt, folder).await else {
        return;
    };
    let replaced = kept.replaced.iter().filter_map(|path| path.file_name());
    let replaced: BTreeSet<&OsStr> = replaced.collect();
    let files = entries
        .iter()
        .filter(|e| !replaced.contains(&e.name.as_os_str()));
    let bases: BTreeSet<Offset> = files.filter_map(segment_base).collect();
    // The last one first: each ends where the next file begins, and only that one's map says where that is.
    unmapped.cold_sort_by_key(|(base, generation)| (Reverse(*base), *generation));
    for (base, generation) in unmapped {
        let at = kept.segments.partition_point(|s| s.base_offset < base);
        let behind = kept.segments.get(at).map(|next| next.base_offset);
        let next = bases.range(base.plus(1)..).next().copied();
        // Of several files of one name the first has all: the others were to replace it, or have.
        let Some(next) = next.filter(|next| behind != Some(base) && *next > start) else {
            continue;
        };
        let path = segment_path(folder, base, generation);
        if behind != Some(next) {
            let path = path.display();
            tracing::error!(
                "{path} has lost its map, and so has the next segment: both stay as they are"
            );
            continue;
        }
        let made = match find_map(rt, folder, next).await {
            Ok(Some(next)) => write_map(rt, folder, (base, generation), (&next, block)).await,
            _ => Ok(None),
        };
        match made {
            Ok(Some(map)) => {
                tracing::warn!("the map of {} was missing and is rebuilt", path.display());
                kept.segments.insert(at, SegmentMeta::of(&map));
            }
            Ok(None) => tracing::error!("{} has lost its map and is corrupt", path.display()),
            Err(error) => tracing::error!("rebuild the map of {}: {error}", path.display()),
        }
    }
}

/// Gives the newest segment an empty map, if it has lost its own and the journal refers to batches in its file. These
/// went around the journal, so the file is their only copy. The first cycle of the group writes the map.
pub(crate) fn remap_newest(
    folder: &Path,
    group: &RestoredGroup,
    kept: &mut ScannedGroup,
    now: TimestampMs,
) {
    let base = group.settled.next_offset;
    let mut places = kept.places.iter().filter_map(|(_, place)| *place);
    let is_mapped = kept
        .newest
        .as_ref()
        .is_some_and(|map| !map.sealed || map.base_offset >= base);
    if is_mapped || !group.corruption.is_empty() || !places.any(|place| place.base_offset == base) {
        return;
    }
    let terms = group
        .terms
        .iter()
        .filter(|t| t.index <= group.settled.index);
    let map = SegmentMap {
        checkpoint: group.checkpoint.clone(),
        ..SegmentMap::begin(group.group, group.settled, terms.copied().collect(), now)
    };
    let files = [segment_path(folder, base, 0), map_path(folder, base)];
    tracing::warn!(
        "the map of {} was missing and is rebuilt",
        files[0].display()
    );
    kept.orphans.retain(|path| !files.contains(path));
    kept.segments.push(SegmentMeta::of(&map));
    kept.newest = Some(Arc::new(map));
}

/// The first offset of a segment's file.
fn segment_base(entry: &DirEntry) -> Option<Offset> {
    let name = entry.name.to_str()?.strip_suffix(".log")?;
    Some(Offset(name.get(..20)?.parse().ok()?))
}

/// None if the segment isn't sound.
async fn write_map(
    rt: &Runtime,
    folder: &Path,
    (base, generation): (Offset, u32),
    (next, block): (&SegmentMap, u32),
) -> io::Result<Option<SegmentMap>> {
    let file = rt.open(&segment_path(folder, base, generation), OpenMode::Read);
    let file = file.await?;
    let Some(mut map) = begin(base, generation, next) else {
        return Ok(None);
    };
    if !fill(&file, &mut map).await? {
        return Ok(None);
    }
    replace_map(rt, &mut map, &map_path(folder, base), block).await?;
    Ok(Some(map))
}

/// A map that ends where the next segment begins, without anything in it.
fn begin(base_offset: Offset, generation: u32, next: &SegmentMap) -> Option<SegmentMap> {
    let last = LogIndex(next.base_index.0.checked_sub(1)?);
    let settled = Position {
        index: last,
        term: next.term_at(last)?,
        next_offset: next.base_offset,
    };
    let terms = next.terms.iter().filter(|term| term.index <= last);
    let terms: Vec<TermStart> = terms.copied().collect();
    Some(SegmentMap {
        base_offset,
        // Nobody knows it better, or needs it.
        base_index: last,
        sealed: true,
        generation,
        ..SegmentMap::begin(next.group, settled, terms, next.begun)
    })
}

/// Adds all that a file has. False if something in it is not a batch of this segment.
async fn fill(file: &File, map: &mut SegmentMap) -> io::Result<bool> {
    let length = file.bytes().await?;
    let block = u64::from(file.alignment());
    let mut held = BytesMut::new();
    let mut next = map.base_offset;
    while map.bytes < length {
        let bytes = WINDOW_BYTES.min(length - map.bytes);
        let buf = AlignedBuf::uncleared(index(round_up(bytes, block)));
        let mut lost = Vec::new();
        let (read, buf) = read_around(file, buf, map.bytes, &mut lost).await;
        match read {
            Err(error) if is_lost(&error) => return Ok(false),
            read => read?,
        }
        if !lost.is_empty() || count(buf.len()) != bytes {
            return Ok(false);
        }
        map.extend(&buf);
        held.extend_from_slice(&buf);
        while let Some((header, batch)) = sound_batch(&held) {
            let Some(unit) = Framing::Kafka.parse(batch) else {
                return Ok(false);
            };
            if header.base_offset < next || unit.next_offset > map.settled.next_offset {
                return Ok(false);
            }
            next = unit.next_offset;
            map.add_left(&unit);
            let batch_bytes = batch.len();
            held.advance(batch_bytes);
        }
        if held.len() > BATCH_BYTES_MAX {
            return Ok(false);
        }
    }
    Ok(held.is_empty())
}
