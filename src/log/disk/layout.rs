//! The names of files and folders under the data directory. See *Disk* in the formats.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use corelog_base::{CollectTree, Offset, PartitionIndex, TopicId};
use corelog_rt::DirEntry;

use crate::JournalId;

/// Behind the name of a partition's folder: that of a log which is to take its place.
pub(crate) const BESIDE: &str = ".next";

/// Behind the name of a partition's folder.
pub(crate) const FORMER: &str = ".old";

/// The same of a log that was set aside.
pub(crate) const KEPT: &str = ".kept";

pub(crate) fn journal_folder(dir: &Path, id: JournalId) -> PathBuf {
    dir.join("journal").join(format!("{:016x}", id.0))
}

/// The folder of a group's segments.
pub(crate) fn folder(dir: &Path, topic: TopicId, partition: PartitionIndex) -> PathBuf {
    dir.join("topics")
        .join(topic.to_string())
        .join(partition.to_string())
}

/// The file of a segment; compacted ones have a generation above 0.
pub(crate) fn segment_path(folder: &Path, base_offset: Offset, generation: u32) -> PathBuf {
    let base_offset = base_offset.0;
    folder.join(match generation {
        0 => format!("{base_offset:020}.log"),
        _ => format!("{base_offset:020}.{generation:08x}.log"),
    })
}

pub(crate) fn map_path(folder: &Path, base_offset: Offset) -> PathBuf {
    folder.join(format!("{:020}.map", base_offset.0))
}

/// Where the folder of a log lies before it takes the place of another one.
pub(crate) fn beside(folder: &Path) -> PathBuf {
    let mut name = folder.as_os_str().to_owned();
    name.push(BESIDE);
    name.into()
}

/// Where the former log of a partition's folder is.
pub(crate) fn former(folder: &Path) -> PathBuf {
    named(folder, FORMER)
}

pub(crate) fn named(folder: &Path, ending: &str) -> PathBuf {
    let mut name = folder.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Files named by an offset, ascending.
pub(crate) fn numbers<'a>(
    entries: &'a [DirEntry],
    suffix: &'a str,
) -> impl Iterator<Item = (Offset, u64)> + 'a {
    entries.iter().filter_map(move |entry| {
        let name = entry.name.to_str()?.strip_suffix(suffix)?;
        if name.len() != 20 {
            return None;
        }
        Some((Offset(name.parse().ok()?), entry.bytes))
    })
}

/// Files of compacted segments: base offset and generation, ascending.
pub(crate) fn generations(entries: &[DirEntry]) -> impl Iterator<Item = (Offset, u32)> + '_ {
    entries.iter().filter_map(|entry| {
        let name = entry.name.to_str()?.strip_suffix(".log")?;
        let (base, generation) = name.split_once('.')?;
        if base.len() != 20 || generation.len() != 8 {
            return None;
        }
        let generation = u32::from_str_radix(generation, 16).ok()?;
        Some((Offset(base.parse().ok()?), generation))
    })
}

/// Of each segment the newest file.
pub(crate) fn newest(entries: &[DirEntry]) -> BTreeMap<Offset, u32> {
    let plain = numbers(entries, ".log").map(|(base, _)| (base, 0));
    // Ascending: the last one of each counts.
    plain.chain(generations(entries)).collect_tree()
}
