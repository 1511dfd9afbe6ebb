//! Makes durable what was found at a start and may not be.
//!
//! A process may have died after a write and before its flush, or after a flush that failed. What
//! is read then need not be what a power loss leaves, and a flush that succeeds now does not say
//! that it is: the kernel or the disk may have dropped what it could not write. So the bytes are
//! written again, at the same place, and flushed. The same bytes harm nothing if that is torn.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use corelog_base::GroupId;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use crate::bad_blocks::read_around;
use crate::codec::{count, index, round_down, round_up};
use crate::group::{folder, map_path, segment_path};
use crate::map::{CHUNK_BYTES, SegmentMap};
use crate::open::make_journal_sure;
use crate::scan::KeptJournal;
use crate::scan_journal::journal_folder;
use crate::settler::{Hold, replace_map, seal};
use crate::{Error, JournalId, Log, Position, Scan};

/// Segments are read and written in pieces of this.
const PIECE_BYTES: u64 = 1 << 20;

/// What became of bytes that were to be written again.
#[must_use]
pub(crate) enum Again {
    Written,
    /// The disk does not give them any more.
    Lost,
}

/// Reads `bytes` of a file and commits them again, with all of the blocks that they lie in.
///
/// # Errors
/// What reading and writing say; `UnexpectedEof` if the file is shorter.
pub(crate) async fn write_again<F: File>(file: &F, at: u64, bytes: u64) -> io::Result<Again> {
    let block = u64::from(file.alignment());
    let from = round_down(at, block);
    let buf = AlignedBuf::with_capacity(index(round_up(at + bytes, block) - from));
    let mut lost = Vec::new();
    let (result, mut buf) = read_around(file, buf, from, &mut lost).await;
    result?;
    if !lost.is_empty() {
        return Ok(Again::Lost);
    }
    if from + count(buf.len()) < at + bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    buf.pad_to(index(block));
    file.commit(buf, from).await.0.map(|()| Again::Written)
}

impl KeptJournal {
    /// The frames that count and of which no other says that they were flushed.
    pub(crate) fn unsure(&self) -> RangeInclusive<u64> {
        let headers = self
            .files
            .iter()
            .flat_map(|f| f.frames.iter().map(|(_, h)| h));
        let sure = headers.map(|h| h.flushed_through).max().unwrap_or(0);
        sure + 1..=self.last
    }
}

impl Scan {
    /// A process may have died before the flush of a record by which a log takes another one's place. The open
    /// removes the old one, whichever core it is on: from then on a power loss must not take that record.
    pub(crate) async fn make_sure<R: Runtime>(&self, rt: &R, dir: &Path) -> Result<(), Error> {
        let groups = self.groups.iter().zip(&self.kept);
        let replacing = groups.filter(|(_, kept)| kept.are_beside);
        let journals: BTreeSet<JournalId> = replacing.map(|(group, _)| group.journal).collect();
        for id in journals {
            if let Some(found) = self.journals.get(&id) {
                make_journal_sure(rt, &journal_folder(dir, id), found).await?;
            }
        }
        Ok(())
    }
}

/// What the files hold beyond this may not be durable.
struct Unsure {
    map: Arc<SegmentMap>,
    sure: Position,
    segment: std::path::PathBuf,
    map_path: std::path::PathBuf,
}

/// Writes and flushes the newest segment and map of a group again, if they were found at the start
/// and hold more than the journal knows to be settled. The caller may then release that journal.
pub(crate) async fn flush_newest<R: Runtime>(log: &Log<R>, group: GroupId) -> Result<(), Error> {
    let hold = log.hold(group).await;
    let result = make_sure(log, &hold).await;
    log.release_hold(hold);
    result
}

/// The same for who has the group already: before the next cycle adds to these files, for its
/// flushes say nothing of what was there.
pub(crate) async fn make_sure<R: Runtime>(log: &Log<R>, hold: &Hold) -> Result<(), Error> {
    match flush_unsure(log, hold.group()).await {
        Err(error) if error.is_missing() => {
            log.replace_missing(hold, error).await?;
            flush_unsure(log, hold.group()).await
        }
        flushed => flushed,
    }
}

async fn flush_unsure<R: Runtime>(log: &Log<R>, group: GroupId) -> Result<(), Error> {
    let found = log.with(|c| {
        let state = c.groups.get(&group).filter(|g| g.segments.unsure)?;
        let map = state.segments.newest.clone()?;
        let folder = folder(&c.options.dir, state.topic, state.partition);
        Some(Unsure {
            sure: state.segments.sure,
            segment: segment_path(&folder, map.base_offset, map.generation),
            map_path: map_path(&folder, map.base_offset),
            map,
        })
    });
    match found {
        Some(unsure) => flush(log, group, unsure).await,
        None => Ok(()),
    }
}

async fn flush<R: Runtime>(log: &Log<R>, group: GroupId, unsure: Unsure) -> Result<(), Error> {
    let path = &unsure.segment;
    let lost = rewrite_segment(&log.rt, &unsure, path)
        .await
        .map_err(|e| Error::io("write segment again", path, e))?;
    let has_lost = !lost.is_empty();
    for at in lost {
        let range = unsure.map.offsets_in(at, at + 1);
        log.report_unreadable(&unsure.map, range);
    }
    let block = log.with(|c| c.block);
    let path = &unsure.map_path;
    let mut map = SegmentMap::clone(&unsure.map);
    replace_map(&log.rt, &mut map, path, block)
        .await
        .map_err(|e| Error::io("write segment map again", path, e))?;
    log.with(|c| {
        if let Some(state) = c.groups.get_mut(&group) {
            state.segments.unsure = false;
            // Whatever is added to a damaged chunk can't be read.
            state.segments.seal_due |= has_lost && !map.sealed && map.whole > 0;
            state.segments.newest = Some(Arc::new(map));
        }
    });
    Ok(())
}

/// Positions of blocks that the disk has lost: they stay as they are.
async fn rewrite_segment<R: Runtime>(rt: &R, unsure: &Unsure, path: &Path) -> io::Result<Vec<u64>> {
    let map = &unsure.map;
    let file = match rt.open(path, OpenMode::ReadWrite).await {
        // Nothing is settled in it, and its name may be lost where its map's is not.
        Err(error) if error.kind() == io::ErrorKind::NotFound && map.bytes == 0 => {
            rt.open(path, OpenMode::CreateNew).await?
        }
        other => other?,
    };
    let block = u64::from(file.alignment());
    let from = map
        .mark_for_index(unsure.sure.index)
        .map_or(0, |mark| round_down(mark.position, CHUNK_BYTES));
    let (mut at, mut lost) = (from, Vec::new());
    while at < map.bytes {
        let bytes = PIECE_BYTES.min(round_up(map.bytes - at, block));
        let buf = AlignedBuf::with_capacity(index(bytes));
        let known = lost.len();
        let (result, mut buf) = read_around(&file, buf, at, &mut lost).await;
        result?;
        // The end of a sealed segment lies within a block.
        buf.pad_to(index(block));
        match &lost[known..] {
            [] => file.write(buf, at).await.0?,
            lost => write_others(&file, &buf, at, lost).await?,
        }
        at += bytes;
    }
    match map.sealed {
        true => seal(&file, map.bytes).await?,
        false => file.sync_all().await?,
    }
    Ok(lost)
}

/// Writes all blocks but those that are lost.
async fn write_others<F: File>(file: &F, bytes: &[u8], at: u64, lost: &[u64]) -> io::Result<()> {
    let block = index(u64::from(file.alignment()));
    for (number, bytes) in (0..).zip(bytes.chunks(block)) {
        let at = at + number * count(block);
        if !lost.contains(&at) {
            let mut buf = AlignedBuf::uncleared(block);
            buf.extend_from_slice(bytes);
            file.write(buf, at).await.0?;
        }
    }
    Ok(())
}
