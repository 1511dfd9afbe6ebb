//! Compacted segments as a start finds them, and what a compaction that was cut short has left.
//!
//! A map says which file is its segment's, by its generation; only those of segments with a
//! compacted file are read here. See *Compaction* in the formats.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, CollectTree, LogStart, Offset};
use corelog_rt::{AlignedBuf, DirEntry, OpenMode, Runtime};

use super::segment_scan::FoundSegments;
use crate::codec::index;
use crate::disk::bad_blocks::read_around;
use crate::disk::layout::{generations, map_path, numbers, segment_path};
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_file::find_map;
use crate::segment::meta::SegmentMeta;
use crate::{Error, Position};

const PIECE_BYTES: usize = 1 << 20;

/// What a folder holds of compacted segments.
pub(crate) struct Compacted {
    /// Ascending.
    pub list: Vec<SegmentMeta>,
    /// Files that were replaced, or that were to replace others: they do not count.
    pub gone: Vec<PathBuf>,
    /// Files whose map is missing, by base offset and generation: they may be all that there is of some records.
    pub unmapped: Vec<(Offset, u32)>,
    /// Offsets that a file lacks, because it is gone or shorter than its map says, or corrupt beside what it has replaced.
    pub missing: Vec<Range<Offset>>,
    /// Compaction has looked at every record below.
    pub clean: Offset,
}

/// Looks at the maps of every segment that has a compacted file.
pub(crate) async fn look_at_compacted(
    rt: &Runtime,
    folder: &Path,
    entries: &[DirEntry],
) -> Result<Compacted, Error> {
    let files: Vec<(Offset, u32)> = generations(entries).collect();
    let bases: BTreeSet<Offset> = files.iter().map(|(base, _)| *base).collect_tree();
    let mut found = Compacted {
        list: Vec::new(),
        gone: Vec::new(),
        unmapped: Vec::new(),
        missing: Vec::new(),
        clean: Offset(0),
    };
    let maps: BTreeSet<Offset> = numbers(entries, ".map").map(|(base, _)| base).collect();
    let plain: BTreeSet<Offset> = numbers(entries, ".log").map(|(base, _)| base).collect();
    // Whatever begins below is part of a compacted segment that is there.
    let mut covered = Offset(0);
    for base in bases {
        let gone_before = found.gone.len();
        let generations = files.iter().filter(|(b, _)| *b == base).map(|(_, g)| *g);
        // Each map is replaced by the next one, and what is merged goes once it is covered.
        if base >= covered && !maps.contains(&base) {
            let unmapped = generations.map(|generation| (base, generation));
            found.unmapped.extend(unmapped);
            continue;
        }
        let map = if base >= covered {
            find_map(rt, folder, base).await?
        } else {
            None
        };
        let generation = map.as_ref().map(|map| map.generation);
        let unreadable = base >= covered && map.is_none();
        for other in generations.filter(|g| Some(*g) != generation) {
            // With a map that is lost nobody knows which file counts: they are left to look at.
            if !unreadable {
                found.gone.push(segment_path(folder, base, other));
            }
        }
        let Some(map) = map.filter(|map| map.generation > 0) else {
            continue;
        };
        if plain.contains(&base) {
            found.gone.push(segment_path(folder, base, 0));
        }
        covered = map.settled.next_offset;
        found.clean = found.clean.max(map.clean);
        for part in maps.range(base.plus(1)..).take_while(|b| **b < covered) {
            found.gone.push(map_path(folder, *part));
        }
        for part in plain.range(base.plus(1)..).take_while(|b| **b < covered) {
            found.gone.push(segment_path(folder, *part, 0));
        }
        let path = segment_path(folder, base, map.generation);
        let bytes = file_bytes(entries, &path);
        if bytes < map.bytes {
            found.missing.push(map.offsets_in(bytes, map.bytes));
        } else if map.bytes > 0 && found.gone.len() > gone_before {
            let corrupt = corrupt_offsets(rt, &path, &map).await;
            found
                .missing
                .extend(corrupt.map_err(|e| Error::io("check compacted segment", &path, e))?);
        }
        found.list.push(SegmentMeta::of(&map));
    }
    found.gone.cold_sort();
    found.gone.dedup();
    Ok(found)
}

/// Reads all of a compacted file, on whose word a start is about to remove those that it has replaced.
async fn corrupt_offsets(
    rt: &Runtime,
    path: &Path,
    map: &SegmentMap,
) -> io::Result<Vec<Range<Offset>>> {
    let file = rt.open(path, OpenMode::Read).await?;
    let mut corrupt = Vec::new();
    for piece in (0..map.bytes).step_by(PIECE_BYTES) {
        let buf = AlignedBuf::with_capacity(PIECE_BYTES);
        let (result, buf) = read_around(&file, buf, piece, &mut Vec::new()).await;
        result?;
        let bytes = &buf[..buf.len().min(index(map.bytes - piece))];
        for (number, chunk) in (piece / CHUNK_BYTES..).zip(bytes.chunks(index(CHUNK_BYTES))) {
            if !map.is_sound(number, chunk) {
                corrupt.push(map.offsets_in(number * CHUNK_BYTES, (number + 1) * CHUNK_BYTES));
            }
        }
    }
    corrupt.dedup();
    Ok(corrupt)
}

/// The length of a file among the entries of its folder, which are in the order of their names. 0 if it isn't there.
fn file_bytes(entries: &[DirEntry], path: &Path) -> u64 {
    let found =
        entries.binary_search_by(|entry| Some(entry.name.as_os_str()).cmp(&path.file_name()));
    found
        .ok()
        .and_then(|at| entries.get(at))
        .map_or(0, |entry| entry.bytes)
}

/// Files that a start removes: those that compaction has replaced, and those without a map. Trimming takes a map before
/// its segment, and a segment that is being made gets its map last. Any other one has lost it, and still has its records
/// for `corelog log salvage`.
pub(crate) fn needless(
    found: Option<&FoundSegments>,
    start: LogStart,
    settled: Position,
) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let Some(found) = found else {
        return Default::default();
    };
    let goes = |path: &&PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        let base = name.and_then(|name| name.get(..20)?.parse().ok());
        base.map(Offset).is_none_or(|base| {
            let next = found.list.iter().find(|next| next.base_offset > base);
            let is_below = next.is_some_and(|next| next.base_offset <= start.offset);
            base >= settled.next_offset || is_below
        })
    };
    let orphans = found.orphans.iter().filter(goes).cloned();
    // What a missing file has replaced may be the only copy of its records.
    let is_whole = found
        .lost
        .missing
        .iter()
        .all(|lost| lost.end <= start.offset);
    let replaced = found.replaced.iter().filter(|_| is_whole).cloned();
    (replaced.collect(), orphans.collect())
}
