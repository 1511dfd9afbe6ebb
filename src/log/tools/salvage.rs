//! `corelog log salvage`: copies the valid batches in a stopped node's files to plain Kafka
//! segments.
//!
//! Only a batch's own checksum is trusted, so a lost map costs nothing. A segment is read batch by
//! batch, and after corruption the next valid batch is searched for. Batches that are not in a
//! segment yet come from its map's tail and from the journals. If the journals have lost entries,
//! bulk batches are searched for in the segment's file, after the bytes that its map covers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, EntryKind, GroupId, LogEntry, Offset, PartitionIndex, TopicId};
use corelog_record::BatchHeader;
use corelog_rt::{BoxFuture, Runtime};

use super::verify::{list_journals, read_map_bytes};
use crate::codec::{to_u64, to_usize};
use crate::disk::bad_blocks::read_file_lossy;
use crate::disk::dirs::list_dir;
use crate::disk::layout::{
    compacted_segment_files, files_by_offset, map_path, newest_generations, segment_path,
};
use crate::recovery::leftovers::scan_compacted_segments;
use crate::recovery::scan::scan_read_only;
use crate::repair::kept_logs::list_earlier_logs;
use crate::segment::framing::{SegmentFraming, parse_valid_batch, skip_to_valid_batch};
use crate::segment::map_codec::parse_map;
use crate::{Error, KeptLog, RestoredGroup};

/// The end offset of a corrupt range whose end is unknown.
const UNKNOWN_END: Offset = Offset(i64::MAX);

/// The report of what was salvaged from one log of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SalvagedLog {
    /// The name of the output directory.
    pub name: String,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The number of batches that were copied.
    pub batches: u64,
    /// The total size of the copied batches.
    pub bytes: u64,
    /// The offsets from the first copied batch to the end of the last. `0..0` if there is none.
    pub offsets: Range<Offset>,
    /// The offset ranges for which no valid batch was found.
    pub lost: Vec<Range<Offset>>,
    /// Whether later records may have existed, in a lost part of a journal or in a corrupt end of a
    /// kept log.
    pub may_lack_end: bool,
    /// The segment files that were written.
    pub files: Vec<PathBuf>,
}

/// Copies every partition's valid batches to `out_dir/TOPIC_ID-PARTITION/BASE_OFFSET.log`.
///
/// Earlier logs that still exist go to `TOPIC_ID-PARTITION.old` and `.kept`. `data_dir` is only
/// read. Records from the journals may include some that were never committed.
///
/// # Errors
/// `Io` if a file cannot be read or written at all. Corruption is not an error.
pub fn salvage<'a>(
    rt: &'a Runtime,
    data_dir: &'a Path,
    out_dir: &'a Path,
) -> BoxFuture<'a, Result<Vec<SalvagedLog>, Error>> {
    Box::pin(async move {
        let journal_ids = list_journals(rt, data_dir).await?;
        let restored = scan_read_only(rt, data_dir, &journal_ids, &|_| ()).await?;

        let mut reports = Vec::new();
        for (group, log_dir) in restored.group_dirs(data_dir) {
            if group.group == GroupId::METADATA {
                continue;
            }

            let target = SalvageTarget {
                name: format!("{}-{}", group.topic, group.partition),
                topic: group.topic,
                partition: group.partition,
            };
            let collector = BatchCollector::new(group.start.offset);
            reports.push(salvage_log(rt, &log_dir, out_dir, target, collector, Some(group)).await?);
        }

        let unknown = restored.unknown_logs.iter().filter(|log| log.topic != TopicId::METADATA);
        let mut other_logs = list_earlier_logs(rt, data_dir, None).await?;
        other_logs.extend(unknown.cloned());

        for KeptLog { topic, partition, path: log_dir } in other_logs {
            let files = newest_generations(&list_dir(rt, &log_dir).await?);
            let (Some((first, _)), Some(name)) = (files.first_key_value(), log_dir.file_name())
            else {
                continue;
            };

            let target =
                SalvageTarget { name: format!("{topic}-{}", name.display()), topic, partition };
            let collector = BatchCollector::new(*first);
            let mut report = salvage_log(rt, &log_dir, out_dir, target, collector, None).await?;
            report.may_lack_end |= restored.unknown_logs.iter().any(|log| log.path == log_dir);
            reports.push(report);
        }

        reports.cold_sort_by_key(|s| (s.topic, s.partition));
        Ok(reports)
    })
}

/// The partition that a salvaged log belongs to, and the name of its output directory.
struct SalvageTarget {
    name: String,
    topic: TopicId,
    partition: PartitionIndex,
}

/// Copies the valid batches of the log in `log_dir`. `group` is the log's state from the journals,
/// if they have any.
async fn salvage_log(
    rt: &Runtime,
    log_dir: &Path,
    out_dir: &Path,
    target: SalvageTarget,
    mut collector: BatchCollector,
    group: Option<&RestoredGroup>,
) -> Result<SalvagedLog, Error> {
    let target_dir = out_dir.join(&target.name);
    let mut files = Vec::new();

    let dir_entries = list_dir(rt, log_dir).await?;
    let obsolete = scan_compacted_segments(rt, log_dir, &dir_entries).await?.obsolete_files;
    let uncompacted = files_by_offset(&dir_entries, ".log").map(|(base, _)| (base, 0));
    let maps: BTreeSet<Offset> = files_by_offset(&dir_entries, ".map")
        .map(|(base, _)| base)
        .filter(|base| !obsolete.contains(&map_path(log_dir, *base)))
        .collect();

    // Use each segment's current file, or its highest generation if no map selects one.
    let segment_files = uncompacted.chain(compacted_segment_files(&dir_entries));
    let mut bases: BTreeMap<Offset, u32> = maps.iter().map(|base| (*base, 0)).collect();
    for (base, generation) in segment_files {
        if !obsolete.contains(&segment_path(log_dir, base, generation)) {
            let newest = bases.entry(base).or_default();
            *newest = generation.max(*newest);
        }
    }

    let mut unmapped = Vec::new();
    let mut mapped_end = None;
    for (base, generation) in bases {
        // The previous map may have lost its last records, so its file may have more batches.
        collector.collect_until(&unmapped, base);
        let segment = read_segment(rt, log_dir, base, generation).await?;
        unmapped = segment.unmapped;
        mapped_end = segment.end;
        match generation {
            0 => collector.collect_all(&segment.mapped),
            _ => collector.collect_compacted(&segment.mapped, segment.end),
        }
        if let Some(path) = write_collected_segment(rt, &target_dir, &mut collector).await? {
            files.push(path);
        }
    }

    collector.collect_unsettled(&unmapped, group);
    if let Some(path) = write_collected_segment(rt, &target_dir, &mut collector).await? {
        files.push(path);
    }

    // Without a journal, only the last map knows the log's end.
    let may_lack_end = match (group, mapped_end) {
        (Some(group), _) => group.corruption.iter().any(|lost| lost.next_offset == UNKNOWN_END),
        (None, Some(end)) => collector.next_offset.unwrap_or(collector.log_start) < end,
        (None, None) => collector.has_corrupt_end,
    };
    Ok(SalvagedLog {
        name: target.name,
        topic: target.topic,
        partition: target.partition,
        batches: collector.batches,
        bytes: collector.bytes,
        offsets: collector.first_offset.unwrap_or(Offset(0))
            ..collector.next_offset.unwrap_or(Offset(0)),
        lost: collector.lost,
        may_lack_end,
        files,
    })
}

/// The readable bytes of a segment, divided by its map.
struct SalvagedSegment {
    /// The bytes that the map covers, including its tail. Without a map, the whole file.
    mapped: Vec<u8>,
    /// The offset after the last record according to the map, if there is one.
    end: Option<Offset>,
    /// The file's bytes after those that the map covers.
    unmapped: Vec<u8>,
}

/// Reads a segment and its map.
async fn read_segment(
    rt: &Runtime,
    log_dir: &Path,
    base: Offset,
    generation: u32,
) -> Result<SalvagedSegment, Error> {
    let path = segment_path(log_dir, base, generation);
    let mut bytes = read_file_lossy(rt, &path, 0..u64::MAX).await?;

    let path = map_path(log_dir, base);
    // Without the map, only the tail is missing.
    let map_bytes = read_map_bytes(rt, &path).await?;
    let map = parse_map(&map_bytes).map;

    let mut unmapped = Vec::new();
    if let Some(map) = &map {
        unmapped = bytes.split_off(bytes.len().min(to_usize(map.settled_bytes)));
        bytes.truncate(to_usize(map.file_bytes));
        bytes.extend_from_slice(&map.tail);
    }
    Ok(SalvagedSegment { mapped: bytes, end: map.map(|map| map.settled.next_offset), unmapped })
}

/// Writes the batches that were collected since the last call as one segment. Returns its path, or
/// `None` if there are no batches.
async fn write_collected_segment(
    rt: &Runtime,
    target_dir: &Path,
    collector: &mut BatchCollector,
) -> Result<Option<PathBuf>, Error> {
    let bytes = std::mem::take(&mut collector.pending);
    let Some(base) = collector.pending_base_offset.take() else {
        return Ok(None);
    };

    rt.create_dir_all(target_dir)
        .await
        .map_err(|e| Error::io("create directory", target_dir, e))?;
    let path = segment_path(target_dir, base, 0);
    rt.write_small(&path, bytes).await.map_err(|e| Error::io("write segment", &path, e))?;
    Ok(Some(path))
}

/// Collects the valid batches of one log in offset order, and records the gaps between them.
struct BatchCollector {
    /// The log start offset. Records below it were deleted, and are not collected.
    log_start: Offset,
    /// The valid batches for the next output file.
    pending: Vec<u8>,
    /// The base offset of the first pending batch.
    pending_base_offset: Option<Offset>,
    /// The base offset of the first batch that was collected.
    first_offset: Option<Offset>,
    /// The offset at which the next batch is expected. `None` before the first batch.
    next_offset: Option<Offset>,
    /// The end offset, according to its header, of the last corrupt or truncated batch that
    /// followed a valid one.
    corrupt_batch_end: Offset,
    /// Whether corrupt bytes follow the last collected batch. Zeros count as padding.
    has_corrupt_end: bool,
    /// The number of batches that were collected.
    batches: u64,
    /// The total size of the collected batches.
    bytes: u64,
    /// The offset ranges for which no valid batch was found.
    lost: Vec<Range<Offset>>,
}

impl BatchCollector {
    fn new(log_start: Offset) -> Self {
        Self {
            log_start,
            pending: Vec::new(),
            pending_base_offset: None,
            first_offset: None,
            next_offset: None,
            corrupt_batch_end: Offset(0),
            has_corrupt_end: false,
            batches: 0,
            bytes: 0,
            lost: Vec::new(),
        }
    }

    /// Collects all valid batches in the bytes of an uncompacted segment.
    fn collect_all(&mut self, bytes: &[u8]) {
        self.collect_until(bytes, UNKNOWN_END);
    }

    /// Collects the valid batches below the offset `end`, and returns the remaining bytes.
    fn collect_until<'a>(&mut self, mut rest: &'a [u8], end: Offset) -> &'a [u8] {
        while !rest.is_empty() && self.next_offset.unwrap_or(self.log_start) < end {
            let Some((header, batch)) = parse_valid_batch(rest) else {
                if let Some(framed) = SegmentFraming::Kafka.parse(rest)
                    && framed.base_offset == self.next_offset.unwrap_or(self.log_start)
                {
                    self.corrupt_batch_end = framed.next_offset;
                }
                self.has_corrupt_end |= rest.iter().any(|byte| *byte != 0);
                rest = skip_to_valid_batch(rest);
                continue;
            };

            let following = rest.get(batch.len()..).unwrap_or_default();
            if self.has_plausible_offset(&header, following) {
                if header.next_offset() > end {
                    break;
                }
                self.collect_batch(&header, batch);
            }
            rest = following;
        }
        rest
    }

    /// Collects the batches after the last map, from the journal and from the segment's `unmapped`
    /// bytes. The journal takes precedence, because the file may have batches that were truncated
    /// from the log.
    fn collect_unsettled(&mut self, mut unmapped: &[u8], group: Option<&RestoredGroup>) {
        let Some(group) = group else {
            return self.collect_all(unmapped);
        };

        for entry in &group.entries {
            unmapped = self.collect_until(unmapped, entry.base_offset);
            self.collect_entry(entry);
        }

        let mut end = group.last().next_offset;
        for lost in &group.corruption {
            unmapped = self.collect_until(unmapped, lost.next_offset);
            end = end.max(match lost.next_offset {
                UNKNOWN_END => self.corrupt_batch_end,
                lost_end => lost_end,
            });
        }
        self.mark_lost_until(end);
    }

    /// Collects the valid batches of a compacted segment. Gaps in its offsets are normal, so only
    /// those around corrupt bytes count as lost.
    fn collect_compacted(&mut self, bytes: &[u8], end: Option<Offset>) {
        let mut rest = bytes;
        while !rest.is_empty() {
            match parse_valid_batch(rest) {
                Some((header, batch)) => {
                    let is_new = self.next_offset.is_none_or(|next| header.base_offset >= next);
                    if is_new && header.next_offset() > self.log_start {
                        self.next_offset = Some(header.base_offset);
                    }

                    rest = rest.get(batch.len()..).unwrap_or_default();
                    self.collect_batch(&header, batch);
                }
                None => {
                    let following = skip_to_valid_batch(rest);
                    let lost_start = self.next_offset.unwrap_or(self.log_start);
                    let lost_end = match parse_valid_batch(following) {
                        Some((header, _)) => Some(header.base_offset),
                        None => end,
                    };
                    if let Some(lost_end) = lost_end
                        && lost_end > lost_start
                    {
                        self.lost.push(lost_start..lost_end);
                    }
                    rest = following;
                }
            }
        }

        self.next_offset = self.next_offset.max(end);
    }

    /// Returns whether a batch's base offset can be trusted. The checksum does not cover it, so
    /// after a gap in the offsets the following batch must agree.
    fn has_plausible_offset(&self, header: &BatchHeader, following: &[u8]) -> bool {
        let jumps = self.next_offset.is_some_and(|next| header.base_offset > next);
        if !jumps {
            return true;
        }

        parse_valid_batch(following)
            .is_none_or(|(next, _)| next.base_offset == header.next_offset())
    }

    /// Records the offsets between the last collected batch and the log's `end` as lost.
    fn mark_lost_until(&mut self, end: Offset) {
        let next = self.next_offset.unwrap_or(self.log_start);
        if end > next {
            self.lost.push(next..end);
        }
    }

    /// Collects a journal entry, if it is a valid batch.
    fn collect_entry(&mut self, entry: &LogEntry) {
        if entry.kind == EntryKind::Batch
            && let Some((header, batch)) = parse_valid_batch(&entry.data)
        {
            self.collect_batch(&header, batch);
        }
    }

    /// Appends a valid batch to the output, and records a gap before it as lost. Skips deleted
    /// batches and duplicates.
    fn collect_batch(&mut self, header: &BatchHeader, batch: &[u8]) {
        let base = header.base_offset;
        let next = header.next_offset();
        // The batch was deleted, or is both in a segment and in the journal.
        let is_duplicate = self.next_offset.is_some_and(|end| base < end);
        if next <= self.log_start || is_duplicate {
            return;
        }

        let expected = self.next_offset.unwrap_or(self.log_start);
        if base > expected {
            self.lost.push(expected..base);
        }

        self.first_offset.get_or_insert(base);
        self.pending_base_offset.get_or_insert(base);
        self.next_offset = Some(next);
        self.has_corrupt_end = false;
        self.batches += 1;
        self.bytes += to_u64(batch.len());
        self.pending.extend_from_slice(batch);
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::TimestampMs;
    use corelog_record::{BatchBuilder, Codec, stamp};

    use super::*;

    fn batch(base: i64, records: i64) -> Vec<u8> {
        let mut batch = BatchBuilder::new(Codec::None);
        for _ in 0..records {
            let value = [base as u8; 40];
            batch.push(TimestampMs(0), None, Some(&value), &[]).expect("it fits");
        }

        let mut bytes = batch.finish();
        stamp(&mut bytes, Offset(base), corelog_base::LeaderEpoch(1));
        bytes.to_vec()
    }

    #[test]
    fn corruption_costs_its_own_batch_only() {
        let parts = [batch(0, 2), batch(2, 3), batch(5, 1), batch(6, 4)];
        let intact = parts.concat();

        // Flip one bit in each byte of the second and the third batch in turn.
        let from = parts[0].len();
        for position in from..from + parts[1].len() + parts[2].len() {
            let mut bytes = intact.clone();
            bytes[position] ^= 0x10;
            let mut collector = BatchCollector::new(Offset(0));
            collector.collect_all(&bytes);

            let is_second = position < from + parts[1].len();
            let inside = position - from - if is_second { 0 } else { parts[1].len() };
            // The checksum doesn't cover the leader epoch.
            if (12..16).contains(&inside) {
                continue;
            }

            let lost = if is_second { 2..5 } else { 5..6 };
            assert_eq!(collector.lost, [Offset(lost.start)..Offset(lost.end)], "byte {position}");
            assert_eq!((collector.batches, collector.next_offset), (3, Some(Offset(10))));
        }
    }

    #[test]
    fn what_the_journal_holds_too_is_taken_once() {
        let mut collector = BatchCollector::new(Offset(2));
        collector.collect_all(&[batch(0, 2), batch(2, 3)].concat());
        collector.collect_all(&batch(2, 3));
        collector.collect_all(&batch(5, 2));

        assert_eq!((collector.batches, collector.first_offset), (2, Some(Offset(2))));
        assert!(collector.lost.is_empty(), "what lies below the start was deleted");
    }
}
