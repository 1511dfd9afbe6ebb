//! `corelog log salvage`: copies what is sound in a stopped node's files to plain Kafka segments.
//!
//! Nothing but a batch's own checksum is trusted, so that a lost map costs nothing: a segment is
//! walked batch by batch, and behind corruption the next batch that is sound is looked for. What a
//! segment does not hold yet comes from its map's tail and from the journals. Where those have lost
//! entries, large batches are looked for in the segment's file, behind what its map names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, Entry, EntryKind, GroupId, Offset, PartitionIndex, TopicId};
use corelog_record::BatchHeader;
use corelog_rt::{AlignedBuf, BoxFuture, File, OpenMode, Runtime};

use super::verify::journals;
use crate::codec::{count, index, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::folders::list;
use crate::disk::layout::{generations, map_path, newest, numbers, segment_path};
use crate::recovery::leftovers::look_at_compacted;
use crate::recovery::scan::look;
use crate::repair::kept_logs::earlier_logs;
use crate::segment::framing::{Framing, sound_batch};
use crate::segment::map_codec::parse_map;
use crate::segment::map_file::read_map_file;
use crate::{Error, KeptLog, RestoredGroup};

/// Read at once.
const WINDOW_BYTES: u64 = 4 << 20;
/// Where a batch says its format, and which one counts.
const MAGIC_AT: usize = 16;
const MAGIC: u8 = 2;
/// Of a corrupt range whose end nobody knows.
const NO_END: Offset = Offset(i64::MAX);

/// What was saved of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvaged {
    /// Of its folder.
    pub name: String,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub batches: u64,
    pub bytes: u64,
    /// From the first batch to the end of the last one; both 0 if there is none.
    pub offsets: Range<Offset>,
    /// Offsets that no sound batch has.
    pub lost: Vec<Range<Offset>>,
    /// Records may have followed, of which only a lost part of a journal knew.
    pub may_lack_end: bool,
    pub files: Vec<PathBuf>,
}

/// Copies every partition's sound batches to `out/TOPIC_ID-PARTITION/BASE_OFFSET.log`; those of earlier logs that are
/// still there to `TOPIC_ID-PARTITION.old` and `.kept`. `dir` is only read. Records that were never committed may be
/// among those of the journals.
///
/// # Errors
/// `Io` if a file cannot be read or written at all. Corruption is no error.
pub fn salvage<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    out: &'a Path,
) -> BoxFuture<'a, Result<Vec<Salvaged>, Error>> {
    Box::pin(async move {
        let ids = journals(rt, dir).await?;
        let restored = look(rt, dir, &ids, &|_| ()).await?;
        let mut all = Vec::new();
        for (group, from) in restored.folders(dir) {
            if group.group == GroupId::METADATA {
                continue;
            }
            let name = format!("{}-{}", group.topic, group.partition);
            let place = (group.topic, group.partition);
            let saved = Saved::new(group.start.offset);
            all.push(salvage_log(rt, &from, (out, name, place), saved, Some(group)).await?);
        }
        let unknown = restored
            .unknown
            .iter()
            .filter(|log| log.topic != TopicId::METADATA);
        let mut others = earlier_logs(rt, dir, None).await?;
        others.extend(unknown.cloned());
        for KeptLog {
            topic,
            partition,
            path: from,
        } in others
        {
            let files = newest(&list(rt, &from).await?);
            let (Some((first, _)), Some(name)) = (files.first_key_value(), from.file_name()) else {
                continue;
            };
            let name = format!("{topic}-{}", name.display());
            let place = (topic, partition);
            let saved = Saved::new(*first);
            let mut saved = salvage_log(rt, &from, (out, name, place), saved, None).await?;
            saved.may_lack_end = restored.unknown.iter().any(|log| log.path == from);
            all.push(saved);
        }
        all.cold_sort_by_key(|s| (s.topic, s.partition));
        Ok(all)
    })
}

/// `group` is what the journals say of this log.
async fn salvage_log(
    rt: &Runtime,
    from: &Path,
    (out, name, (topic, partition)): (&Path, String, (TopicId, PartitionIndex)),
    mut saved: Saved,
    group: Option<&RestoredGroup>,
) -> Result<Salvaged, Error> {
    let to = out.join(&name);
    let mut files = Vec::new();
    let listed = list(rt, from).await?;
    let gone = look_at_compacted(rt, from, &listed).await?.gone;
    let plain = numbers(&listed, ".log").map(|(base, _)| (base, 0));
    let maps = numbers(&listed, ".map").map(|(base, _)| base);
    let maps: BTreeSet<Offset> = maps
        .filter(|b| !gone.contains(&map_path(from, *b)))
        .collect();
    // Of each segment the file that counts, or the newest if nobody says which one that is.
    let files_of = plain.chain(generations(&listed));
    let mut bases: BTreeMap<Offset, u32> = maps.iter().map(|base| (*base, 0)).collect();
    for (base, generation) in files_of {
        if !gone.contains(&segment_path(from, base, generation)) {
            let newest = bases.entry(base).or_default();
            *newest = generation.max(*newest);
        }
    }
    let mut unmapped = Vec::new();
    for (base, generation) in bases {
        // The map before may have lost its last records.
        saved.walk_upto(&unmapped, base);
        let (bytes, end);
        (bytes, end, unmapped) = read_segment(rt, from, base, generation).await?;
        match generation {
            0 => saved.walk(&bytes),
            _ => saved.walk_compacted(&bytes, end),
        }
        files.extend(write(rt, &to, &mut saved).await?);
    }
    saved.unsettled(&unmapped, group);
    files.extend(write(rt, &to, &mut saved).await?);
    let mut corruption = group.iter().flat_map(|group| &group.corruption);
    Ok(Salvaged {
        name,
        topic,
        partition,
        batches: saved.batches,
        bytes: saved.bytes,
        offsets: saved.first.unwrap_or(Offset(0))..saved.next.unwrap_or(Offset(0)),
        lost: saved.lost,
        may_lack_end: corruption.any(|lost| lost.next_offset == NO_END),
        files,
    })
}

/// A segment's file as far as it can be read, and its map's tail; where the map says that it
/// ends; and what the file has behind that.
async fn read_segment(
    rt: &Runtime,
    from: &Path,
    base: Offset,
    generation: u32,
) -> Result<(Vec<u8>, Option<Offset>, Vec<u8>), Error> {
    let path = segment_path(from, base, generation);
    let mut bytes = match rt.open(&path, OpenMode::Read).await {
        Ok(file) => read_file(&file)
            .await
            .map_err(|e| Error::io("read segment", &path, e))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(Error::io("open segment", &path, error)),
    };
    let path = map_path(from, base);
    // Without it, the tail is all that is missing.
    let map = read_map_file(rt, &path).await.unwrap_or_default();
    let map = parse_map(&map).map;
    let mut unmapped = Vec::new();
    if let Some(map) = &map {
        unmapped = bytes.split_off(bytes.len().min(index(map.whole)));
        bytes.truncate(index(map.bytes));
        bytes.extend_from_slice(&map.tail);
    }
    Ok((bytes, map.map(|map| map.settled.next_offset), unmapped))
}

async fn read_file(file: &File) -> std::io::Result<Vec<u8>> {
    let length = file.bytes().await?;
    let block = u64::from(file.alignment());
    let mut bytes = Vec::new();
    let mut at = 0;
    while at < length {
        let room = round_up(WINDOW_BYTES.min(length - at), block);
        let buf = AlignedBuf::uncleared(index(room));
        let (result, buf) = read_around(file, buf, at, &mut Vec::new()).await;
        match result {
            Ok(()) if buf.is_empty() => break,
            Ok(()) => bytes.extend_from_slice(&buf),
            // What lies behind it still counts.
            Err(_) => bytes.resize(bytes.len() + index(room), 0),
        }
        at += room;
    }
    bytes.truncate(index(length));
    Ok(bytes)
}

/// Writes what was collected as one segment; None if there is nothing.
async fn write(rt: &Runtime, to: &Path, saved: &mut Saved) -> Result<Option<PathBuf>, Error> {
    let (Some(base), bytes) = (saved.base.take(), std::mem::take(&mut saved.sound)) else {
        return Ok(None);
    };
    rt.create_dir_all(to)
        .await
        .map_err(|e| Error::io("create folder", to, e))?;
    let path = segment_path(to, base, 0);
    rt.write_small(&path, bytes)
        .await
        .map_err(|e| Error::io("write segment", &path, e))?;
    Ok(Some(path))
}

/// What is collected of one partition.
struct Saved {
    /// Records below were deleted.
    start: Offset,
    /// Sound batches for the next file, and the first one's offset.
    sound: Vec<u8>,
    base: Option<Offset>,
    first: Option<Offset>,
    next: Option<Offset>,
    /// The end of the last batch that followed a sound one, and is corrupt or cut short, as its header says.
    begun: Offset,
    batches: u64,
    bytes: u64,
    lost: Vec<Range<Offset>>,
}

impl Saved {
    fn new(start: Offset) -> Self {
        Self {
            start,
            sound: Vec::new(),
            base: None,
            first: None,
            next: None,
            begun: Offset(0),
            batches: 0,
            bytes: 0,
            lost: Vec::new(),
        }
    }

    fn walk(&mut self, bytes: &[u8]) {
        self.walk_upto(bytes, NO_END);
    }

    /// Takes the batches below an offset, and gives the bytes from the next one on.
    fn walk_upto<'a>(&mut self, mut rest: &'a [u8], upto: Offset) -> &'a [u8] {
        while !rest.is_empty() && self.next.unwrap_or(self.start) < upto {
            let Some((header, batch)) = sound_batch(rest) else {
                if let Some(unit) = Framing::Kafka.parse(rest)
                    && unit.base_offset == self.next.unwrap_or(self.start)
                {
                    self.begun = unit.next_offset;
                }
                rest = next_sound(rest);
                continue;
            };
            let behind = rest.get(batch.len()..).unwrap_or_default();
            if self.is_in_place(&header, behind) {
                if header.next_offset() > upto {
                    break;
                }
                self.batch(&header, batch);
            }
            rest = behind;
        }
        rest
    }

    /// Takes what lies behind the last map. The journal counts first, because the file may have batches that were cut off.
    fn unsettled(&mut self, mut unmapped: &[u8], group: Option<&RestoredGroup>) {
        let Some(group) = group else {
            return self.walk(unmapped);
        };
        for entry in &group.entries {
            unmapped = self.walk_upto(unmapped, entry.base_offset);
            self.entry(entry);
        }
        let mut end = group.last().next_offset;
        for lost in &group.corruption {
            unmapped = self.walk_upto(unmapped, lost.next_offset);
            end = end.max(match lost.next_offset {
                NO_END => self.begun,
                known => known,
            });
        }
        self.end(end);
    }

    /// Of a compacted segment, where offsets may jump: only around corruption something is lost.
    fn walk_compacted(&mut self, bytes: &[u8], end: Option<Offset>) {
        let mut rest = bytes;
        while !rest.is_empty() {
            match sound_batch(rest) {
                Some((header, batch)) => {
                    let is_new = self.next.is_none_or(|known| header.base_offset >= known);
                    if is_new && header.next_offset() > self.start {
                        self.next = Some(header.base_offset);
                    }
                    rest = rest.get(batch.len()..).unwrap_or_default();
                    self.batch(&header, batch);
                }
                None => {
                    let behind = next_sound(rest);
                    let from = self.next.unwrap_or(self.start);
                    let upto = sound_batch(behind).map(|(header, _)| header.base_offset);
                    if let Some(upto) = upto.or(end).filter(|upto| *upto > from) {
                        self.lost.push(from..upto);
                    }
                    rest = behind;
                }
            }
        }
        self.next = self.next.max(end);
    }

    /// The checksum doesn't cover the base offset: where offsets jump, the next batch has to agree.
    fn is_in_place(&self, header: &BatchHeader, behind: &[u8]) -> bool {
        let jumps = self.next.is_some_and(|next| header.base_offset > next);
        !jumps || sound_batch(behind).is_none_or(|(h, _)| h.base_offset == header.next_offset())
    }

    /// What the log says it had.
    fn end(&mut self, end: Offset) {
        let next = self.next.unwrap_or(self.start);
        if end > next {
            self.lost.push(next..end);
        }
    }

    fn entry(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Batch
            && let Some((header, batch)) = sound_batch(&entry.data)
        {
            self.batch(&header, batch);
        }
    }

    fn batch(&mut self, header: &BatchHeader, batch: &[u8]) {
        let base = header.base_offset;
        let next = header.next_offset();
        // Deleted, or the journal has it too.
        if next <= self.start || self.next.is_some_and(|known| base < known) {
            return;
        }
        let expected = self.next.unwrap_or(self.start);
        if base > expected {
            self.lost.push(expected..base);
        }
        self.first.get_or_insert(base);
        self.base.get_or_insert(base);
        self.next = Some(next);
        self.batches += 1;
        self.bytes += count(batch.len());
        self.sound.extend_from_slice(batch);
    }
}

/// The bytes from the next sound batch on, behind the front; empty if there is none.
fn next_sound(bytes: &[u8]) -> &[u8] {
    for at in 1..bytes.len() {
        if bytes.get(at + MAGIC_AT) != Some(&MAGIC) {
            continue;
        }
        let rest = bytes.get(at..).unwrap_or_default();
        if sound_batch(rest).is_some() {
            return rest;
        }
    }
    &[]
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
            batch
                .push(TimestampMs(0), None, Some(&value), &[])
                .expect("it fits");
        }
        let mut bytes = batch.finish();
        stamp(&mut bytes, Offset(base), corelog_base::LeaderEpoch(1));
        bytes.to_vec()
    }

    #[test]
    fn damage_costs_its_own_batch_only() {
        let parts = [batch(0, 2), batch(2, 3), batch(5, 1), batch(6, 4)];
        let sound = parts.concat();
        // A bit in every byte of the second and the third batch.
        let from = parts[0].len();
        for at in from..from + parts[1].len() + parts[2].len() {
            let mut bytes = sound.clone();
            bytes[at] ^= 0x10;
            let mut saved = Saved::new(Offset(0));
            saved.walk(&bytes);
            let is_second = at < from + parts[1].len();
            let inside = at - from - if is_second { 0 } else { parts[1].len() };
            // The checksum doesn't cover the leader epoch.
            if (12..16).contains(&inside) {
                continue;
            }
            let gone = if is_second { 2..5 } else { 5..6 };
            assert_eq!(
                saved.lost,
                [Offset(gone.start)..Offset(gone.end)],
                "byte {at}"
            );
            assert_eq!((saved.batches, saved.next), (3, Some(Offset(10))));
        }
    }

    #[test]
    fn what_the_journal_holds_too_is_taken_once() {
        let mut saved = Saved::new(Offset(2));
        saved.walk(&[batch(0, 2), batch(2, 3)].concat());
        saved.walk(&batch(2, 3));
        saved.walk(&batch(5, 2));
        assert_eq!((saved.batches, saved.first), (2, Some(Offset(2))));
        assert!(
            saved.lost.is_empty(),
            "what lies below the start was deleted"
        );
    }
}
