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

use bytes::Bytes;
use corelog_base::{Entry, EntryKind, GroupId, LogIndex, Offset, Term, crc32c};
use corelog_rt::OpenMode;

use crate::codec::{count, index};
use crate::error::is_lost;
use crate::journal::reference::{Place, Stored};
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_file::replace_map;
use crate::settle::missing_files::replace_missing;
use crate::settle::reflush::reflush;
use crate::settle::stale_batches::{read_blocks, write_pieces};
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::state::placed::Placed;
use crate::{Checkpoint, Error, Kind, Log};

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

/// Scrubs and repairs the batches of one group that are in its newest segment, and in no map yet.
pub(crate) struct PlacedBatchRepair<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> PlacedBatchRepair<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Returns the batches of which this node has no intact copy. See [`Log::corrupt_batches`].
    pub(crate) fn corrupt_batches(&self) -> Vec<CorruptBatch> {
        self.log.with(|c| {
            let placed = c.group(self.group).into_iter().flat_map(Group::placed);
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

    /// Replaces all corrupt batches with another replica's, and returns whether they matched. See
    /// [`Log::restore_batches`].
    #[must_use]
    pub(crate) fn restore(&self, entries: &[Entry]) -> bool {
        let corrupt = self.corrupt_batches();
        let is_copy = |(batch, entry): (&CorruptBatch, &Entry)| {
            batch.index == entry.index && batch.entry(entry.data.clone()).is_some()
        };
        let has_all = corrupt.len() == entries.len() && corrupt.iter().zip(entries).all(is_copy);
        let has_state = self
            .log
            .with(|c| c.group(self.group).is_ok_and(|g| !g.has_lost_state));
        if corrupt.is_empty() || !has_all || !has_state {
            return false;
        }
        self.log.with(|c| c.restore_batches(self.group, entries));
        self.log.wake.settle.notify();
        true
    }

    /// Settles the corrupt batches as an unreadable part of their segment. See
    /// [`Log::give_up_batches`].
    pub(crate) async fn give_up(&self, checkpoint: Checkpoint) -> Result<(), Error> {
        let hold = self.log.hold(self.group).await;
        let settled = self.settle_corrupt(&hold, checkpoint).await;
        self.log.release_hold(hold);
        settled
    }

    async fn settle_corrupt(&self, hold: &Hold, checkpoint: Checkpoint) -> Result<(), Error> {
        let group = hold.group();
        match self.write_known().await {
            Err(error) if error.is_missing() => {
                replace_missing(self.log, hold, error, 0).await?;
                self.write_known().await?;
            }
            written => written?,
        }
        reflush(self.log, hold).await?;

        let (Some(mut placed), Some(last)) = (
            self.log.with(|c| c.placed(group)),
            self.corrupt_batches().pop(),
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
        self.log.with(|c| c.cache.forget(map.id()));
        let written = replace_map(&self.log.rt, &mut map, &path, self.log.with(|c| c.block)).await;
        written.map_err(|e| Error::io("write segment map", &path, e))?;
        for chunk in chunks {
            let offsets = map.offsets_in(chunk * CHUNK_BYTES, (chunk + 1) * CHUNK_BYTES);
            self.log
                .report_corruption(&Error::corrupt("read segment", group, offsets));
        }
        self.log
            .with(|c| c.apply_given_up_batches(hold, map, last.index));
        Ok(())
    }

    /// The map's tail and small batches share blocks with the corrupt ones, and no start compares them with the file. It
    /// gets them before the map and the journal let them go.
    async fn write_known(&self) -> Result<(), Error> {
        let Some(placed) = self.log.with(|c| c.placed(self.group)) else {
            return Ok(());
        };
        if placed.pieces().is_empty() {
            return Ok(());
        }
        let written = write_pieces(self.log, &placed).await;
        written.map_err(|e| Error::io("repair segment", &placed.path(), e))
    }

    /// The map with these entries, of which the last is lost, and the chunks that it calls corrupt. Nobody knows the
    /// sums that a lost batch should have. So it is summed as it lies there, and one of its chunks gets a wrong sum.
    async fn map_corrupt(&self, placed: &Placed) -> io::Result<(SegmentMap, BTreeSet<u64>)> {
        let file = match self.log.rt.open(&placed.path(), OpenMode::Read).await {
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

    /// Compares the file with memory, and returns the number of bytes compared. See
    /// [`Log::scrub_placed`].
    pub(crate) async fn scrub(&self) -> Result<u64, Error> {
        let group = self.group;
        if !self
            .log
            .with(|c| c.group(group).is_ok_and(Group::is_first_placed))
        {
            return Ok(0);
        }
        let hold = self.log.hold(group).await;
        let mut scrubbed = Ok(0);
        if let Some(placed) = self.log.with(|c| c.placed(group)) {
            scrubbed = match self.compare(&placed).await {
                Ok(Some(bytes)) => Ok(bytes),
                Err(error) if !is_lost(&error) => {
                    Err(Error::io("read segment", &placed.path(), error))
                }
                _ => self.log.with(|c| {
                    c.stats.scrub.corrupt += 1;
                    c.note_stored(&placed, Stored::Stale);
                    c.ask(group);
                    Err(Error::new(Kind::Corrupt, "read segment").at(&placed.path()))
                }),
            };
        }
        self.log.release_hold(hold);
        scrubbed
    }

    /// None if the file differs.
    async fn compare(&self, placed: &Placed) -> io::Result<Option<u64>> {
        let file = self.log.rt.open(&placed.path(), OpenMode::Read).await?;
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
}
