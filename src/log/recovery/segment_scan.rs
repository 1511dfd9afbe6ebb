//! Finds the segments of every partition, and reads the newest map of each.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, Offset, PartitionIndex, TopicId};
use corelog_rt::{DirEntry, Runtime};

use super::leftovers::look_at_compacted;
use crate::Error;
use crate::disk::folders::list;
use crate::disk::layout::{BESIDE, FORMER, map_path, numbers, segment_path};
use crate::segment::map::SegmentMap;
use crate::segment::map_file::find_map;
use crate::segment::meta::{SegmentEnd, SegmentMeta};

/// The data and the maps that are missing from a partition's segments.
#[derive(Default)]
pub(crate) struct LostFiles/*>SegmentLosses*/ {
    /// The offsets whose segment files were deleted or truncated.
    pub missing/*>missing_offsets*/: Vec<Range<Offset>>,
    /// The base offset and the generation of each compacted segment without a map.
    pub unmapped: Vec<(Offset, u32)>,
}

/// The result of scanning one partition's directory.
pub(crate) struct FoundSegments/*>ScannedPartitionDir*/ {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub path: PathBuf,
    /// Whether this is `<partition>.next`, a log that is staged to replace the partition's log.
    pub is_beside/*>is_staged*/: bool,
    /// The segments that have a map, ascending by base offset.
    pub list/*>segments*/: Vec<SegmentMeta>,
    /// The map of the last segment.
    pub newest/*>newest_map*/: Option<SegmentMap>,
    pub lost/*>losses*/: LostFiles,
    /// Whether map files exist, and none has a valid record.
    pub map_lost/*>are_all_maps_corrupt*/: bool,
    /// The files of segments without a map. Usually nothing was settled in them, or they were being
    /// deleted.
    pub orphans: Vec<PathBuf>,
    /// The leftovers of an interrupted compaction, which are removed once the directory is flushed.
    pub replaced/*>obsolete_files*/: Vec<PathBuf>,
    /// The offset below which compaction has processed every record.
    pub clean/*>clean_offset*/: Offset,
}

/// Scans every partition directory, including staged ones. Also returns the directories of former
/// logs.
pub(crate) async fn read_segments/*>scan_partition_dirs*/(
    rt: &Runtime,
    data_dir: &Path,
) -> Result<(Vec<FoundSegments>, Formers), Error> {
    let topics_dir = data_dir.join("topics");
    let mut scanned = Vec::new();
    let mut former_logs = Formers::new();
    for topic in list(rt, &topics_dir).await? {
        let Some(id) = topic.name.to_str().and_then(|n| n.parse::<TopicId>().ok()) else {
            continue;
        };
        for partition in list(rt, &topics_dir.join(&topic.name)).await? {
            let name = partition.name.to_str().filter(|_| partition.is_dir);
            let name = name.unwrap_or_default();
            let staged_name = name.strip_suffix(BESIDE);
            let former_name = name.strip_suffix(FORMER);
            let Ok(number) = staged_name.or(former_name).unwrap_or(name).parse::<i32>() else {
                continue;
            };
            let path = topics_dir.join(&topic.name).join(&partition.name);
            if former_name.is_some() {
                former_logs.insert((id, PartitionIndex(number)), path);
                continue;
            }
            let mut segments = read_partition(rt, &path, id, PartitionIndex(number)).await?;
            segments.is_beside = staged_name.is_some();
            scanned.push(segments);
        }
    }
    Ok((scanned, former_logs))
}

/// Lists the segments in one partition's directory, and reads the newest valid map.
async fn read_partition/*>scan_partition_dir*/(
    rt: &Runtime,
    path: &Path,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<FoundSegments, Error> {
    let entries = list(rt, path).await?;
    let compacted = look_at_compacted(rt, path, &entries).await?;
    let unmapped = compacted.unmapped.iter();
    let mut scanned = FoundSegments {
        topic,
        partition,
        path: path.to_path_buf(),
        is_beside: false,
        list: compacted.list,
        newest: None,
        map_lost: false,
        orphans: unmapped.map(|(b, g)| segment_path(path, *b, *g)).collect(),
        lost: LostFiles {
            missing: compacted.missing,
            unmapped: compacted.unmapped,
        },
        replaced: compacted.gone,
        clean: compacted.clean,
    };
    add_plain(rt, &entries, &mut scanned).await?;
    scanned.list.cold_sort_by_key(|s| s.base_offset);
    while let Some(last) = scanned.list.last_mut() {
        if let Some(map) = find_map(rt, path, last.base_offset).await? {
            if last.end.is_none() && last.bytes < map.bytes {
                scanned
                    .lost
                    .missing
                    .push(map.offsets_in(last.bytes, map.bytes));
            }
            last.bytes = map.whole;
            last.end = Some(SegmentEnd::of(&map));
            scanned.newest = Some(map);
            break;
        }
        // The map has no valid record. Assume that a crash interrupted its creation. If entries
        // were settled in it, the group record reveals the loss.
        let file = segment_path(path, last.base_offset, last.generation);
        scanned.orphans.push(map_path(path, last.base_offset));
        scanned.orphans.push(file);
        scanned.list.pop();
        scanned.map_lost = scanned.list.is_empty();
    }
    Ok(scanned)
}

/// Adds the segments that were never compacted to `scanned`. Files without a map become orphans.
async fn add_plain/*>add_uncompacted_segments*/(
    rt: &Runtime,
    entries: &[DirEntry],
    scanned: &mut FoundSegments,
) -> Result<(), Error> {
    let dir = scanned.path.clone();
    let is_obsolete = |path: &PathBuf| scanned.replaced.contains(path);
    let is_compacted = |offset: Offset| scanned.list.iter().any(|s| s.base_offset == offset);
    let maps = numbers(entries, ".map").map(|(offset, _)| offset);
    let maps: Vec<Offset> = maps
        .filter(|offset| !is_obsolete(&map_path(&dir, *offset)) && !is_compacted(*offset))
        .collect();
    let meta = |base_offset, bytes| SegmentMeta {
        base_offset,
        generation: 0,
        bytes,
        end: None,
    };
    let mut uncompacted = Vec::new();
    for (base_offset, bytes) in numbers(entries, ".log") {
        let path = segment_path(&dir, base_offset, 0);
        if maps.binary_search(&base_offset).is_ok() {
            uncompacted.push(meta(base_offset, bytes));
        } else if !is_obsolete(&path) {
            scanned.orphans.push(path);
        }
    }
    // A map whose segment file is missing still records which offsets were settled.
    for base_offset in maps {
        if uncompacted.iter().any(|s| s.base_offset == base_offset) {
            continue;
        }
        let map = find_map(rt, &dir, base_offset).await?;
        let lost = map.iter().filter(|map| map.bytes > 0);
        let lost = lost.map(|map| map.base_offset..map.settled.next_offset);
        scanned.lost.missing.extend(lost);
        uncompacted.push(map.map_or(meta(base_offset, 0), |map| SegmentMeta::of(&map)));
    }
    scanned.list.append(&mut uncompacted);
    Ok(())
}

/// The `<partition>.old` directories that the scan has found, by partition.
pub(crate) type Formers/*>FormerLogDirs*/ = BTreeMap<(TopicId, PartitionIndex), PathBuf>;
