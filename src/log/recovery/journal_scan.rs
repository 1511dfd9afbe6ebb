//! Reads a journal's files: every good frame, and what is left of the corrupt ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use corelog_base::CollectTree;
use corelog_rt::{DirEntry, Runtime};

use super::corrupt_frames::find_corrupt;
use super::incomplete;
use super::references::resolve;
use super::replay::{Content, Data, JournalEntry};
use super::verdict::{Verdict, judge};
use crate::codec::round_down;
use crate::disk::folders::list;
use crate::disk::layout::journal_folder;
use crate::journal::frame::{EntryHead, FLAG_CLOSING, FrameHeader, parse_header};
use crate::journal::reader::{STEP_BYTES, Window};
use crate::{Error, JournalId};

/// Read at once while scanning.
pub(crate) const WINDOW_BYTES: u64 = 4 << 20;

/// One journal file as it was found.
#[derive(Clone, Debug)]
pub(crate) struct FoundFile {
    pub number: u32,
    pub path: PathBuf,
    pub bytes: u64,
    /// Behind the frame with the highest sequence.
    pub end: u64,
    /// Of its good frames at or above the journal's live_from; 0 if it has none.
    pub first_sequence: u64,
    pub last_sequence: u64,
    /// Where no good frame is, as positions.
    pub gaps: Vec<Range<u64>>,
    /// Positions of good frames.
    pub frames: Vec<(u64, FrameHeader)>,
    /// Positions of blocks that the disk has lost.
    pub lost: Vec<u64>,
    /// The file's alignment.
    pub block: u64,
}

impl FoundFile {
    /// Finds out which of its frames count, and where the last of them ends. A disk may have written one to another
    /// place than it was told.
    fn look_at_live(&mut self, live_from: u64) {
        let live = self.frames.iter().filter(|(_, h)| h.sequence >= live_from);
        let sequences = live.clone().map(|(_, h)| h.sequence);
        self.first_sequence = sequences.clone().min().unwrap_or(0);
        self.last_sequence = sequences.max().unwrap_or(0);
        let ends = live.map(|(at, h)| at + u64::from(h.bytes));
        self.end = ends.max().unwrap_or(0);
    }

    /// How many frames behind the last good one may have been flushed, and are hidden by blocks that the disk has lost.
    /// Each of them has lost a block, and so has the frame that said that it was flushed. So a single lost block hides
    /// none: it may be what a write has left that was cut short.
    async fn hidden_frames(&self, rt: &Runtime) -> Result<usize, Error> {
        let is_last = |h: &FrameHeader| h.sequence == self.last_sequence;
        let mut frames = self.frames.iter();
        let is_closed = frames.any(|(_, h)| is_last(h) && h.flags & FLAG_CLOSING != 0);
        if self.lost.len() < 2 || is_closed || self.end + STEP_BYTES > self.bytes {
            return Ok(0);
        }
        let mut window = Window::open(rt, &self.path, STEP_BYTES).await?.around();
        let header = parse_header(window.get(self.end, STEP_BYTES).await?);
        let from = round_down(self.end, self.block);
        let end = match header.filter(|h| h.sequence == self.last_sequence + 1) {
            Some(header) => self.end + u64::from(header.bytes),
            // Without its header, the frame may have had any length.
            None if window.into_lost().contains(&from) => self.bytes,
            None => self.end + self.block,
        };
        let behind = || self.lost.iter().filter(|at| **at >= from);
        Ok(if behind().any(|at| *at < end) {
            behind().count() - 1
        } else {
            0
        })
    }
}

/// One journal, scanned.
pub(crate) struct FoundJournal {
    pub id: JournalId,
    pub verdict: Verdict,
    pub files: Vec<FoundFile>,
    /// Live frames and corrupt ones, ascending by sequence.
    pub contents: BTreeMap<u64, Content>,
    /// An earlier start may have missed groups, and has not recorded which: see `incomplete.rs`.
    pub has_incomplete_mark: bool,
}

/// Reads one journal. `keep` says which entries are still of interest: the data of others are left
/// empty. `read` hears of every byte once it was looked at.
pub(crate) async fn read_journal(
    rt: &Runtime,
    dir: &Path,
    id: JournalId,
    keep: &dyn Fn(&EntryHead) -> bool,
    read: &dyn Fn(u64),
) -> Result<FoundJournal, Error> {
    let folder = journal_folder(dir, id);
    let listed = list(rt, &folder).await?;
    let mut journal = FoundJournal {
        id,
        verdict: Verdict::default(),
        files: Vec::new(),
        contents: BTreeMap::new(),
        has_incomplete_mark: listed
            .iter()
            .any(|entry| entry.name == Path::new(incomplete::MARK)),
    };
    let mut good = Good::new();
    for (number, path) in numbered_files(&folder, &listed) {
        let file = read_file(rt, id, number, &path, keep, &mut good).await?;
        read(file.bytes);
        journal.files.push(file);
    }
    drop_superseded(&mut journal.files, &mut good);
    let frames = journal.files.iter().flat_map(|file| &file.frames);
    journal.verdict = judge(frames.map(|(_, header)| header));
    // Where a start has begun one again, and was killed before its first frame, there is no file 0 either.
    if journal.verdict.highest == 0 && journal.files.iter().all(|file| file.number > 0) {
        journal.verdict = Verdict::gone();
    }
    for sequence in &journal.verdict.live {
        if let Some((_, entries)) = good.remove(sequence) {
            journal.contents.insert(*sequence, Content::Good(entries));
        }
    }
    for file in &mut journal.files {
        file.look_at_live(journal.verdict.live_from);
    }
    let highest = journal.verdict.highest;
    let last = journal.files.iter().find(|f| f.last_sequence == highest);
    if let Some(last) = last {
        for _ in 0..last.hidden_frames(rt).await? {
            journal.verdict.lose_next();
        }
    }
    find_corrupt(rt, &mut journal).await?;
    resolve(rt, dir, &mut journal.contents, keep).await?;
    Ok(journal)
}

/// By sequence: where the generation of a good frame begins, and its entries.
type Good = BTreeMap<u64, (u64, Vec<JournalEntry>)>;

/// Leaves out frames that an earlier start could not read, and the disk gives after all: that start has used their
/// sequences again.
fn drop_superseded(files: &mut [FoundFile], good: &mut Good) {
    let frames = files.iter().flat_map(|file| &file.frames);
    let starts: BTreeSet<u64> = frames.map(|(_, h)| h.generation_first).collect_tree();
    let counts = |sequence: u64, generation_first: u64| {
        let last = starts.range(..=sequence).next_back();
        last.is_none_or(|last| *last <= generation_first)
    };
    for file in files {
        file.frames
            .retain(|(_, h)| counts(h.sequence, h.generation_first));
    }
    good.retain(|sequence, (generation_first, _)| counts(*sequence, *generation_first));
}

fn numbered_files(folder: &Path, listed: &[DirEntry]) -> Vec<(u32, PathBuf)> {
    let numbered = listed.iter().filter_map(|entry| {
        let name = entry.name.to_str()?.strip_suffix(".journal")?;
        Some((name.parse().ok()?, folder.join(&entry.name)))
    });
    numbered.collect()
}

async fn read_file(
    rt: &Runtime,
    id: JournalId,
    number: u32,
    path: &Path,
    keep: &dyn Fn(&EntryHead) -> bool,
    good: &mut Good,
) -> Result<FoundFile, Error> {
    let mut window = Window::open(rt, path, WINDOW_BYTES).await?.around();
    let step = STEP_BYTES;
    let bytes = round_down(window.file_bytes(), step);
    let mut found = FoundFile {
        number,
        path: path.to_path_buf(),
        bytes,
        end: 0,
        first_sequence: 0,
        last_sequence: 0,
        gaps: Vec::new(),
        frames: Vec::new(),
        lost: Vec::new(),
        block: u64::from(window.alignment()),
    };
    let mut at = 0;
    while at < bytes {
        if let Some((header, entries)) = window.frame(at, id).await? {
            // One that is not kept still cuts off what it replaced.
            let copied = entries.iter().map(|e| JournalEntry {
                head: e.head,
                data: Data::Own(if keep(&e.head) {
                    Bytes::copy_from_slice(e.data)
                } else {
                    Bytes::new()
                }),
            });
            let first = header.generation_first;
            if good
                .get(&header.sequence)
                .is_none_or(|other| other.0 <= first)
            {
                good.insert(header.sequence, (first, copied.collect()));
            }
            found.frames.push((at, header));
            at += u64::from(header.bytes);
            continue;
        }
        match found.gaps.last_mut() {
            Some(gap) if gap.end == at => gap.end = at + step,
            _ => found.gaps.push(at..at + step),
        }
        at += step;
    }
    found.lost = window.into_lost();
    Ok(found)
}

#[cfg(test)]
#[path = "journal_scan_test.rs"]
mod tests;
