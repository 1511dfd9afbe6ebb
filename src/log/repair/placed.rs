//! Scrubs and repairs *placed* batches: those that are durable in the newest segment, and in no map yet.
//!
//! | who has a sound copy | what happens |
//! |---|---|
//! | memory, or at a start the journal | the file is written again before the batch is settled |
//! | another replica | [`Log::restore_batches`] checks it against the reference's CRC, and then memory has it |
//! | nobody | [`Log::give_up_batches`] settles it as a corrupt part of the segment |
//!
//! Until one of the last two, the group is corrupt and commits nothing. Its record doesn't say so: the references stay
//! in the journal, so each start finds the same.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{Entry, EntryKind, GroupId, LogIndex, Offset, Term, crc32c};
use corelog_rt::{AlignedBuf, File, OpenMode};

use crate::codec::{count, index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::error::is_lost;
use crate::journal::reference::{Place, Stored};
use crate::segment::files::Folder;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_file::replace_map;
use crate::settle::reflush::reflush;
use crate::state::core::Core;
use crate::state::group::{Group, memory_of};
use crate::state::holds::Hold;
use crate::{Checkpoint, Error, Kind, Log};

/// Small batches are read and written together, up to about this.
const PIECE_BYTES: u64 = 256 << 10;

/// A placed batch of which this node has no sound copy, as its reference describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptBatch {
    pub index: LogIndex,
    pub term: Term,
    pub offsets: Range<Offset>,
    pub bytes: u64,
    crc: u32,
}

impl CorruptBatch {
    /// Its entry, if these are the bytes that were written.
    pub fn entry(&self, data: Bytes) -> Option<Entry> {
        (count(data.len()) == self.bytes && crc32c(&data) == self.crc).then_some(Entry {
            index: self.index,
            term: self.term,
            kind: EntryKind::Batch,
            base_offset: self.offsets.start,
            next_offset: self.offsets.end,
            data,
        })
    }
}

/// The placed entries of a group, at least one, and the map behind which they lie.
struct Placed {
    folder: Folder,
    map: Arc<SegmentMap>,
    entries: Vec<(Entry, Place)>,
}

impl Placed {
    fn path(&self) -> PathBuf {
        self.folder.segment_of(&self.map)
    }

    /// What memory knows of the file behind the map's bytes: positions, and the parts that belong there.
    fn pieces(&self) -> Vec<(Range<u64>, Vec<Bytes>)> {
        let places = self.entries.iter().map(|(_, place)| place);
        let in_file = places.filter(|place| place.written > place.position);
        let end = in_file.map(|place| place.written).max().unwrap_or(0);
        let known = self
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost);
        let known = known.map(|(entry, place)| (place.position, &entry.data));
        let mut pieces: Vec<(Range<u64>, Vec<Bytes>)> = Vec::new();
        for (from, data) in [(self.map.bytes, &self.map.tail)].into_iter().chain(known) {
            let to = end.min(from + count(data.len()));
            if to <= from {
                continue;
            }
            let data = data.slice(..index(to - from));
            match pieces.last_mut() {
                Some((range, parts)) if range.end == from && to - range.start <= PIECE_BYTES => {
                    range.end = to;
                    parts.push(data);
                }
                _ => pieces.push((from..to, vec![data])),
            }
        }
        pieces
    }
}

impl Group {
    /// The first unsettled entries, as far as they are placed.
    fn placed(&self) -> impl Iterator<Item = (&Entry, Place)> {
        let unsettled = self.tail.range(self.place(self.settled.index.next())..);
        unsettled.map_while(|t| Some((&t.entry, t.place?)))
    }

    /// Whether the newest segment's file is to be written again from memory.
    pub(crate) fn has_stale_batches(&self) -> bool {
        self.placed()
            .any(|(_, place)| place.stored == Stored::Stale)
    }

    /// Whether the group is corrupt, and only by placed batches.
    pub(crate) fn has_corrupt_batches(&self) -> bool {
        !self.corruption.is_empty() && self.placed().any(|(_, p)| p.stored == Stored::Lost)
    }
}

impl Core {
    fn placed(&self, group: GroupId) -> Option<Placed> {
        let state = self.group(group).ok()?;
        let map = state.segments.newest().cloned().filter(|map| !map.sealed)?;
        let (_, first) = state.placed().next()?;
        let entries = state
            .placed()
            .take_while(|(_, p)| p.base_offset == map.base_offset);
        let entries = entries
            .map(|(entry, place)| (entry.clone(), place))
            .collect();
        ((first.base_offset, first.position) == (map.base_offset, map.whole)).then(|| Placed {
            folder: state.segments.folder(),
            map,
            entries,
        })
    }

    /// Notes what the file has of those entries that were not lost, unless they were cut off since.
    fn note_stored(&mut self, placed: &Placed, stored: Stored) {
        let Some(state) = self.groups.get_mut(&placed.map.group) else {
            return;
        };
        for (entry, _) in placed
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost)
        {
            let at = state.place(entry.index);
            if let Some(tail) = state.tail.get_mut(at)
                && (tail.entry.index, tail.entry.term) == (entry.index, entry.term)
                && let Some(place) = &mut tail.place
            {
                place.stored = stored;
            }
        }
    }

    /// The group takes appends again, and the settler looks at it.
    fn end_corruption(&mut self, group: GroupId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.corruption.clear();
            let commit = state.hard_state.commit;
            self.commit(group.into(), commit);
            self.ask(group);
        }
    }
}

impl Log {
    /// The corrupt batches of a group that has no other corruption, ascending. Empty for any other group.
    pub fn corrupt_batches(&self, group: GroupId) -> Vec<CorruptBatch> {
        self.with(|c| {
            let placed = c.group(group).into_iter().flat_map(Group::placed);
            let lost = placed.filter(|(_, place)| place.stored == Stored::Lost);
            let describe = |(entry, place): (&Entry, Place)| CorruptBatch {
                index: entry.index,
                term: entry.term,
                offsets: entry.base_offset..entry.next_offset,
                bytes: count(entry.data.len()),
                crc: place.crc,
            };
            lost.map(describe).collect()
        })
    }

    /// Takes sound copies of all [corrupt batches](Log::corrupt_batches), and the group is sound again. Its file is
    /// written soon: a start before that finds them corrupt as before. False if these are not the batches, or if the
    /// replica has given up its state for a snapshot.
    #[must_use]
    pub fn restore_batches(&self, group: GroupId, entries: &[Entry]) -> bool {
        let corrupt = self.corrupt_batches(group);
        let is_copy = |(batch, entry): (&CorruptBatch, &Entry)| {
            batch.index == entry.index && batch.entry(entry.data.clone()).is_some()
        };
        let has_all = corrupt.len() == entries.len() && corrupt.iter().zip(entries).all(is_copy);
        let has_state = self.with(|c| c.group(group).is_ok_and(|g| !g.has_lost_state));
        if corrupt.is_empty() || !has_all || !has_state {
            return false;
        }
        self.with(|c| {
            let state = c.groups.get_mut(&group).expect("it has corrupt batches");
            for entry in entries {
                let at = state.place(entry.index);
                let tail = &mut state.tail[at];
                let stored = Stored::Stale;
                tail.entry.data = entry.data.clone();
                tail.place = tail.place.map(|place| Place { stored, ..place });
            }
            c.end_corruption(group);
        });
        self.wake.settle.notify();
        true
    }

    /// The [corrupt batches](Log::corrupt_batches) of a group count as lost entries of the journal, also for later
    /// starts: only a new log ends that. Flushed before what is appended next.
    pub fn forbid_batch_repair(&self, group: GroupId) {
        self.with(|c| {
            let Some(state) = c.groups.get_mut(&group).filter(|g| g.has_corrupt_batches()) else {
                return;
            };
            let lost = state.tail.iter().filter(|t| t.is_lost());
            let bytes: u64 = lost.map(|t| memory_of(&t.entry)).sum();
            state.tail.retain(|t| !t.is_lost());
            state.unsettled_bytes -= bytes;
            c.free_unsettled(bytes);
            c.queue_record(group);
            c.fill();
        });
        self.wake.write.notify();
    }

    /// Settles all entries up to the last [corrupt batch](Log::corrupt_batches), so they must count as committed. Reads
    /// of those batches are refused from then on, and the group takes appends again. Nothing is removed from the disk.
    /// `checkpoint` must cover these entries. No other task runs between the change in memory and the return.
    ///
    /// # Errors
    /// `OutOfRange` if there is no such batch; `DiskFull`; `Io`. A later start may find the batches given up or not.
    pub async fn give_up_batches(
        &self,
        group: GroupId,
        checkpoint: Checkpoint,
    ) -> Result<(), Error> {
        let hold = self.hold(group).await;
        let settled = self.settle_corrupt(&hold, checkpoint).await;
        self.release_hold(hold);
        settled
    }

    async fn settle_corrupt(&self, hold: &Hold, checkpoint: Checkpoint) -> Result<(), Error> {
        let group = hold.group();
        match self.write_known(group).await {
            Err(error) if error.is_missing() => {
                self.replace_missing(hold, error, 0).await?;
                self.write_known(group).await?;
            }
            written => written?,
        }
        reflush(self, hold).await?;

        let (Some(mut placed), Some(last)) = (
            self.with(|c| c.placed(group)),
            self.corrupt_batches(group).pop(),
        ) else {
            return Err(Error::new(Kind::OutOfRange, "give up batches").group(group));
        };
        placed
            .entries
            .retain(|(entry, _)| entry.index <= last.index);
        let made = self.map_corrupt(&placed).await;
        let (mut map, chunks) = made.map_err(|e| Error::io("read segment", &placed.path(), e))?;
        map.checkpoint = Some(checkpoint);
        let path = placed.folder.map(map.base_offset);
        self.with(|c| c.cache.forget(map.id()));
        let written = replace_map(&self.rt, &mut map, &path, self.with(|c| c.block)).await;
        written.map_err(|e| Error::io("write segment map", &path, e))?;
        for chunk in chunks {
            let offsets = map.offsets_in(chunk * CHUNK_BYTES, (chunk + 1) * CHUNK_BYTES);
            self.report_corruption(&Error::corrupt("read segment", group, offsets));
        }
        self.with(|c| {
            c.commit(group.into(), last.index);
            c.apply_cycle(group, map);
            // Memory has zeros in the place of the batches.
            c.evict_group(group, last.index);
            if let Some(state) = c.groups.get_mut(&group) {
                state.segments.roll_corrupt();
            }
            c.end_corruption(group);
        });
        Ok(())
    }

    /// The map's tail and small batches share blocks with the corrupt ones, and no start compares them with the file. It
    /// gets them before the map and the journal let them go.
    async fn write_known(&self, group: GroupId) -> Result<(), Error> {
        let Some(placed) = self.with(|c| c.placed(group)) else {
            return Ok(());
        };
        if placed.pieces().is_empty() {
            return Ok(());
        }
        let written = self.write_pieces(&placed).await;
        written.map_err(|e| Error::io("repair segment", &placed.path(), e))
    }

    /// The map with these entries, of which the last is lost, and the chunks that it calls corrupt. Nobody knows the
    /// sums that a lost batch should have. So it is summed as it lies there, and one of its chunks gets a wrong sum.
    async fn map_corrupt(&self, placed: &Placed) -> io::Result<(SegmentMap, BTreeSet<u64>)> {
        let file = match self.rt.open(&placed.path(), OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let mut map = SegmentMap::clone(&placed.map);
        let mut chunks = BTreeSet::new();
        for (entry, place) in &placed.entries {
            let before = std::mem::replace(&mut map.tail, entry.data.clone());
            map.extend(&before);
            map.add(entry);
            if place.stored != Stored::Lost {
                continue;
            }
            let mut found = map.tail.split_to(index(place.written - place.position));
            if let Some(file) = &file {
                let (buf, within) = read_blocks(file, place.position..place.written).await?;
                found = buf.into_bytes().slice(within);
            }
            map.extend(&found);
            // A chunk that no other batch shares costs least. Readers get that far only by a header that is right.
            let unit = map.framing.parse(&found);
            let has_header = unit.map(|unit| (unit.bytes, unit.base_offset, unit.next_offset))
                == Some((
                    count(entry.data.len()),
                    entry.base_offset,
                    entry.next_offset,
                ));
            let own = place.position.div_ceil(CHUNK_BYTES);
            chunks.insert(if has_header && (own + 1) * CHUNK_BYTES <= place.written {
                own
            } else {
                place.position / CHUNK_BYTES
            });
        }
        for chunk in &chunks {
            map.chunks[index(*chunk)] ^= u32::MAX;
        }
        Ok((map, chunks))
    }

    /// Compares a group's placed batches with memory, and says how many bytes that were. The settler repairs the file.
    ///
    /// # Errors
    /// `Corrupt` if the file differs or is gone; `Io`.
    pub async fn scrub_placed(&self, group: GroupId) -> Result<u64, Error> {
        if !self.with(|c| c.group(group).is_ok_and(Group::is_first_placed)) {
            return Ok(0);
        }
        let hold = self.hold(group).await;
        let mut scrubbed = Ok(0);
        if let Some(placed) = self.with(|c| c.placed(group)) {
            scrubbed = match self.compare(&placed).await {
                Ok(Some(bytes)) => Ok(bytes),
                Err(error) if !is_lost(&error) => {
                    Err(Error::io("read segment", &placed.path(), error))
                }
                _ => self.with(|c| {
                    c.stats.scrub.corrupt += 1;
                    c.note_stored(&placed, Stored::Stale);
                    c.ask(group);
                    Err(Error::new(Kind::Corrupt, "read segment").at(&placed.path()))
                }),
            };
        }
        self.release_hold(hold);
        scrubbed
    }

    /// None if the file differs.
    async fn compare(&self, placed: &Placed) -> io::Result<Option<u64>> {
        let file = self.rt.open(&placed.path(), OpenMode::Read).await?;
        let mut bytes = 0;
        for (range, parts) in placed.pieces() {
            bytes += range.end - range.start;
            let (buf, within) = read_blocks(&file, range).await?;
            if buf[within] != parts.concat() {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
    }

    /// Writes a group's placed batches again, if any is stale. The same bytes harm nothing if that is torn.
    pub(crate) async fn rewrite_stale(&self, hold: &Hold) -> Result<(), Error> {
        let group = hold.group();
        if !self.with(|c| c.group(group).is_ok_and(Group::has_stale_batches)) {
            return Ok(());
        }
        // Its task has the file open, and nobody else may write to it.
        self.end_bulk(group).await;
        let Some(placed) = self.with(|c| c.placed(group)) else {
            return Ok(());
        };
        // A file that is still open may have lost its name.
        self.with(|c| drop(c.cache.written.take(placed.map.id())));
        let written = self.write_pieces(&placed).await;
        written.map_err(|e| Error::io("repair segment", &placed.path(), e))?;
        tracing::info!("{} was corrupt and is repaired", placed.path().display());
        self.with(|c| {
            c.stats.scrub.repaired += 1;
            c.note_stored(&placed, Stored::Sound);
        });
        Ok(())
    }

    async fn write_pieces(&self, placed: &Placed) -> io::Result<()> {
        let file = self.rt.open(&placed.path(), OpenMode::ReadWrite).await?;
        for (range, parts) in placed.pieces() {
            let (mut buf, within) = read_blocks(&file, range.clone()).await?;
            let position = range.start - count(within.start);
            buf[within].copy_from_slice(&parts.concat());
            file.write(buf, position).await.0?;
        }
        file.sync_data().await
    }
}

/// The whole blocks around some bytes, with zeros for what the file lacks; and where in them these bytes are.
async fn read_blocks(file: &File, bytes: Range<u64>) -> io::Result<(AlignedBuf, Range<usize>)> {
    let block = u64::from(file.alignment());
    let from = round_down(bytes.start, block);
    let length = index(round_up(bytes.end, block) - from);
    let (read, mut buf) =
        read_around(file, AlignedBuf::uncleared(length), from, &mut Vec::new()).await;
    read?;
    buf.set_len(buf.len().min(length));
    buf.extend_zeros(length - buf.len());
    Ok((buf, index(bytes.start - from)..index(bytes.end - from)))
}
