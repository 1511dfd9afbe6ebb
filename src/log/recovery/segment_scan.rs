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

/// What segments have lost.
#[derive(Default)]
pub(crate) struct LostFiles {
    /// Offsets of which the files have nothing: somebody has deleted or shortened them.
    pub missing: Vec<Range<Offset>>,
    /// Compacted segments without a map, by base offset and generation.
    pub unmapped: Vec<(Offset, u32)>,
}

/// A partition's folder as it was found.
pub(crate) struct FoundSegments {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub path: PathBuf,
    /// Of a log that is to take the place of the partition's.
    pub is_beside: bool,
    /// Ascending; those with a map.
    pub list: Vec<SegmentMeta>,
    pub newest: Option<SegmentMap>,
    pub lost: LostFiles,
    /// There are maps, and none has a good record.
    pub map_lost: bool,
    /// Files of segments without a map: nothing was settled in them, or they were being unlinked.
    pub orphans: Vec<PathBuf>,
    /// What compaction left behind when it was cut short; gone once the folder is flushed.
    pub replaced: Vec<PathBuf>,
    /// Compaction has looked at every record below.
    pub clean: Offset,
}

/// Every partition that has a folder, and the folders of logs that were there before.
pub(crate) async fn read_segments(
    rt: &Runtime,
    dir: &Path,
) -> Result<(Vec<FoundSegments>, Formers), Error> {
    let topics = dir.join("topics");
    let mut found = Vec::new();
    let mut formers = Formers::new();
    for topic in list(rt, &topics).await? {
        let Some(id) = topic.name.to_str().and_then(|n| n.parse::<TopicId>().ok()) else {
            continue;
        };
        for partition in list(rt, &topics.join(&topic.name)).await? {
            let name = partition.name.to_str().filter(|_| partition.is_dir);
            let name = name.unwrap_or_default();
            let plain = name.strip_suffix(BESIDE);
            let before = name.strip_suffix(FORMER);
            let Ok(number) = plain.or(before).unwrap_or(name).parse::<i32>() else {
                continue;
            };
            let path = topics.join(&topic.name).join(&partition.name);
            if before.is_some() {
                formers.insert((id, PartitionIndex(number)), path);
                continue;
            }
            let mut segments = read_partition(rt, &path, id, PartitionIndex(number)).await?;
            segments.is_beside = plain.is_some();
            found.push(segments);
        }
    }
    Ok((found, formers))
}

async fn read_partition(
    rt: &Runtime,
    path: &Path,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<FoundSegments, Error> {
    let entries = list(rt, path).await?;
    let compacted = look_at_compacted(rt, path, &entries).await?;
    let unmapped = compacted.unmapped.iter();
    let mut found = FoundSegments {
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
    add_plain(rt, &entries, &mut found).await?;
    found.list.cold_sort_by_key(|s| s.base_offset);
    while let Some(last) = found.list.last_mut() {
        if let Some(map) = find_map(rt, path, last.base_offset).await? {
            if last.end.is_none() && last.bytes < map.bytes {
                found
                    .lost
                    .missing
                    .push(map.offsets_in(last.bytes, map.bytes));
            }
            last.bytes = map.whole;
            last.end = Some(SegmentEnd::of(&map));
            found.newest = Some(map);
            break;
        }
        // Cut short when it was made, unless the journal knows better.
        let file = segment_path(path, last.base_offset, last.generation);
        found.orphans.push(map_path(path, last.base_offset));
        found.orphans.push(file);
        found.list.pop();
        found.map_lost = found.list.is_empty();
    }
    Ok(found)
}

/// Adds the segments that were never compacted.
async fn add_plain(
    rt: &Runtime,
    entries: &[DirEntry],
    found: &mut FoundSegments,
) -> Result<(), Error> {
    let folder = found.path.clone();
    let is_gone = |path: &PathBuf| found.replaced.contains(path);
    let compacted = |offset: Offset| found.list.iter().any(|s| s.base_offset == offset);
    let maps = numbers(entries, ".map").map(|(offset, _)| offset);
    let maps: Vec<Offset> = maps
        .filter(|offset| !is_gone(&map_path(&folder, *offset)) && !compacted(*offset))
        .collect();
    let meta = |base_offset, bytes| SegmentMeta {
        base_offset,
        generation: 0,
        bytes,
        end: None,
    };
    let mut plain = Vec::new();
    for (base_offset, bytes) in numbers(entries, ".log") {
        let path = segment_path(&folder, base_offset, 0);
        if maps.binary_search(&base_offset).is_ok() {
            plain.push(meta(base_offset, bytes));
        } else if !is_gone(&path) {
            found.orphans.push(path);
        }
    }
    // A map whose segment is gone still says what was settled.
    for base_offset in maps {
        if plain.iter().any(|s| s.base_offset == base_offset) {
            continue;
        }
        let map = find_map(rt, &folder, base_offset).await?;
        let lost = map.iter().filter(|map| map.bytes > 0);
        let lost = lost.map(|map| map.base_offset..map.settled.next_offset);
        found.lost.missing.extend(lost);
        plain.push(map.map_or(meta(base_offset, 0), |map| SegmentMeta::of(&map)));
    }
    found.list.append(&mut plain);
    Ok(())
}

/// The folders of former logs that a start has found.
pub(crate) type Formers = BTreeMap<(TopicId, PartitionIndex), PathBuf>;
