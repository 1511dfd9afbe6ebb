//! `corelog log verify`: checks a stopped node's files.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{CollectTree, GroupId, Offset};
use corelog_rt::{AlignedBuf, BoxFuture, OpenMode, Runtime};

use super::aside_check::check_named;
use super::unsettled_check::unsettled_findings;
use crate::codec::{count, index, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::folders::list;
use crate::disk::layout::{BESIDE, beside, map_path, numbers, segment_path};
use crate::error::is_lost;
use crate::recovery::journal_scan::{FoundFile, FoundJournal, read_journal};
use crate::recovery::leftovers::look_at_compacted;
use crate::recovery::scan::look;
use crate::segment::framing::Unit;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_codec::parse_map;
use crate::segment::map_file::read_map_file;
use crate::{AsideFile, Error, JournalId};

/// Read at once from a segment: whole chunks.
const WINDOW_BYTES: u64 = 4 << 20;

/// One thing that is not as it was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub path: PathBuf,
    /// Bytes of the file; empty if it is not about certain bytes.
    pub bytes: Range<u64>,
    pub group: Option<GroupId>,
    /// Offsets that are lost by it; None if nothing is lost.
    pub offsets: Option<Range<Offset>>,
    /// In words, lower case.
    pub what: String,
}

/// Reads every journal, map and segment under `dir` and names every corrupt range. Changes nothing.
///
/// # Errors
/// `Io` if a file cannot be read at all.
pub async fn verify(rt: &Runtime, dir: &Path) -> Result<Vec<Finding>, Error> {
    verify_with(rt, dir, &|_| Vec::new()).await
}

/// The same for logs whose owner puts files aside. `named` gives the files that a checkpoint names.
///
/// # Errors
/// As [`verify`].
pub fn verify_with<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    named: &'a dyn Fn(&[u8]) -> Vec<AsideFile>,
) -> BoxFuture<'a, Result<Vec<Finding>, Error>> {
    Box::pin(async move {
        let mut findings = Vec::new();
        let journals = journals(rt, dir).await?;
        for id in &journals {
            let journal = read_journal(rt, dir, *id, &|_| false, &|_| ()).await?;
            journal_findings(&journal, &mut findings);
        }
        let restored = look(rt, dir, &journals, &|_| ()).await?;
        for (group, kept) in restored.groups.iter().zip(&restored.kept) {
            unsettled_findings(dir, group, kept, &mut findings);
        }
        for group in restored.without_record() {
            findings.push(Finding {
                path: dir.join("journal"),
                bytes: 0..0,
                group: Some(*group),
                offsets: None,
                what: "the record of a group is lost, and with it what was not in segments yet"
                    .into(),
            });
        }
        let logs = restored.folders(dir);
        let logs: BTreeMap<PathBuf, Offset> = logs.map(|(g, f)| (f, g.start.offset)).collect();
        // A log that is to take another one's place counts instead of that one.
        let snapshots: Vec<&PathBuf> = logs.keys().filter(|folder| is_beside(folder)).collect();
        for folder in folders(rt, dir).await? {
            let counts = if is_beside(&folder) {
                snapshots.contains(&&folder)
            } else {
                !snapshots.contains(&&beside(&folder))
            };
            if counts {
                let start = logs.get(&folder).copied();
                check_folder(rt, &folder, start, &mut findings).await?;
            }
        }
        findings.extend(check_named(rt, dir, &restored, named).await?);
        let starts = restored.groups().iter().map(|g| (g.group, g.start.offset));
        let starts: BTreeMap<GroupId, Offset> = starts.collect_tree();
        for finding in &mut findings {
            let start = finding.group.and_then(|group| starts.get(&group));
            finding.leave_out_below(start.copied().unwrap_or_default());
        }
        Ok(findings)
    })
}

impl Finding {
    /// What lies below the log start is not served any more, and so not lost: the segment is there
    /// only for what comes after.
    fn leave_out_below(&mut self, start: Offset) {
        let Some(offsets) = &mut self.offsets else {
            return;
        };
        if offsets.start >= start {
            return;
        }
        if offsets.end > start {
            offsets.start = start;
        } else {
            self.offsets = None;
            self.what += ", below the log start: nothing is lost";
        }
    }
}

/// The journals that are there, whatever the placement says.
pub(crate) async fn journals(rt: &Runtime, dir: &Path) -> Result<Vec<JournalId>, Error> {
    let entries = list(rt, &dir.join("journal")).await?;
    let names = entries.iter().filter_map(|e| e.name.to_str());
    Ok(names
        .filter_map(|name| u64::from_str_radix(name, 16).ok())
        .map(JournalId)
        .collect())
}

fn is_beside(folder: &Path) -> bool {
    let name = folder.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.ends_with(BESIDE))
}

/// Every partition's folder, and those of logs that are to take a partition's place.
async fn folders(rt: &Runtime, dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let topics = dir.join("topics");
    let mut found = Vec::new();
    for topic in list(rt, &topics).await? {
        let path = topics.join(&topic.name);
        for partition in list(rt, &path).await? {
            let plain = |name: &str| name.strip_suffix(BESIDE).unwrap_or(name).parse::<i32>();
            let is_number = |name: &str| plain(name).is_ok();
            if partition.is_dir && partition.name.to_str().is_some_and(is_number) {
                found.push(path.join(&partition.name));
            }
        }
    }
    Ok(found)
}

fn journal_findings(journal: &FoundJournal, findings: &mut Vec<Finding>) {
    for sequence in &journal.verdict.corrupt {
        let place = journal
            .files
            .iter()
            .find_map(|file| Some((file, gap_of(file, *sequence)?)));
        let (path, bytes) = match place {
            Some((file, gap)) => (file.path.clone(), gap),
            None => (PathBuf::from("journal"), 0..0),
        };
        findings.push(Finding {
            path,
            bytes,
            group: None,
            offsets: None,
            what: format!(
                "frame {sequence} of journal {:016x} is corrupt",
                journal.id.0
            ),
        });
    }
    if journal.verdict.corrupt_more {
        findings.push(Finding {
            path: PathBuf::from("journal"),
            bytes: 0..0,
            group: None,
            offsets: None,
            what: format!("journal {:016x} lacks more frames", journal.id.0),
        });
    }
}

/// The gap that held a frame: behind the one before it, or before the one after it.
fn gap_of(file: &FoundFile, sequence: u64) -> Option<Range<u64>> {
    let before = |h: u64| h + 1 == sequence;
    let ends = file.frames.iter().filter(|(_, h)| before(h.sequence));
    let begins = file
        .frames
        .iter()
        .filter(|(_, h)| h.sequence == sequence + 1);
    let ends: Vec<u64> = ends.map(|(at, h)| at + u64::from(h.bytes)).collect();
    let begins: Vec<u64> = begins.map(|(at, _)| *at).collect();
    let gap = file
        .gaps
        .iter()
        .find(|gap| ends.contains(&gap.start) || begins.contains(&gap.end))?;
    Some(gap.clone())
}

async fn check_folder(
    rt: &Runtime,
    folder: &Path,
    start: Option<Offset>,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let entries = list(rt, folder).await?;
    // What a compaction that was cut short has left does not count.
    let gone = look_at_compacted(rt, folder, &entries).await?.gone;
    let counts = |base: Offset| !gone.contains(&map_path(folder, base));
    let maps: Vec<(Offset, u64)> = numbers(&entries, ".map")
        .filter(|(base, _)| counts(*base))
        .collect();
    // Where the last segment ended; None if nobody knows.
    let mut end = start;
    for (at, (base_offset, _)) in maps.iter().enumerate() {
        let path = map_path(folder, *base_offset);
        if let Some(end) = end.filter(|end| end < base_offset) {
            findings.push(Finding {
                path: folder.to_path_buf(),
                bytes: 0..0,
                group: None,
                offsets: Some(end..*base_offset),
                what: "the files of a segment are gone, or its map is".into(),
            });
        }
        let bytes = read_map(rt, &path).await?;
        let read = parse_map(&bytes);
        let Some(map) = read.map.filter(|map| map.base_offset == *base_offset) else {
            let next = maps.get(at + 1).map_or(Offset(i64::MAX), |(next, _)| *next);
            findings.push(Finding {
                path,
                bytes: 0..count(bytes.len()),
                group: None,
                offsets: Some(*base_offset..next),
                what: "the map has no sound record".into(),
            });
            end = None;
            continue;
        };
        for position in read.bad_copies {
            findings.push(Finding {
                path: path.clone(),
                bytes: position..position + 1,
                group: Some(map.group),
                offsets: None,
                what: "a record of the map is corrupt; its duplicate is sound".into(),
            });
        }
        end = Some(map.settled.next_offset);
        check_segment(rt, folder, &map, findings).await?;
    }
    Ok(())
}

/// Empty if the disk gives nothing of it.
async fn read_map(rt: &Runtime, path: &Path) -> Result<Vec<u8>, Error> {
    match read_map_file(rt, path).await {
        Err(error) if is_lost(&error) => Ok(Vec::new()),
        read => read.map_err(|e| Error::io("read segment map", path, e)),
    }
}

/// What a check of a segment goes through.
struct Check<'a> {
    path: PathBuf,
    map: &'a SegmentMap,
    findings: &'a mut Vec<Finding>,
}

impl Check<'_> {
    fn find(&mut self, bytes: Range<u64>, what: &str) {
        self.findings.push(Finding {
            path: self.path.clone(),
            offsets: Some(self.map.offsets_in(bytes.start, bytes.end)),
            bytes,
            group: Some(self.map.group),
            what: what.into(),
        });
    }
}

async fn check_segment(
    rt: &Runtime,
    folder: &Path,
    map: &SegmentMap,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut check = Check {
        path: segment_path(folder, map.base_offset, map.generation),
        map,
        findings,
    };
    if map.bytes == 0 {
        return Ok(());
    }
    let path = check.path.clone();
    let file = match rt.open(&path, OpenMode::Read).await {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            check.find(0..map.bytes, "the segment's file is missing");
            return Ok(());
        }
        Err(error) => return Err(Error::io("open segment", &path, error)),
    };
    let failed = |e| Error::io("read segment", &path, e);
    let block = u64::from(file.alignment());
    let mut walk = Walk::default();
    let mut lost = Vec::new();
    let mut at = 0;
    while at < map.bytes {
        let length = WINDOW_BYTES.min(map.bytes - at);
        let buf = AlignedBuf::uncleared(index(round_up(length, block)));
        let (result, buf) = read_around(&file, buf, at, &mut lost).await;
        if result.as_ref().is_err_and(is_lost) {
            check.find(at..map.bytes, "the disk does not give these bytes");
            return Ok(());
        }
        result.map_err(failed)?;
        let have = buf.len().min(index(length));
        for (number, chunk) in (at / CHUNK_BYTES..).zip(buf[..have].chunks(index(CHUNK_BYTES))) {
            if !map.is_sound(number, chunk) {
                let from = number * CHUNK_BYTES;
                check.find(
                    from..from + map.chunk_bytes(number),
                    "bytes are not what was written",
                );
                walk.lost = true;
            }
        }
        if count(have) < length {
            check.find(
                at + count(have)..map.bytes,
                "the segment's file is too short",
            );
            return Ok(());
        }
        walk.go_on(map, at, &buf[..have], &mut check);
        at += length;
    }
    Ok(())
}

/// Follows the entries through a segment and compares them with the map's marks.
#[derive(Default)]
struct Walk {
    /// The next entry.
    position: u64,
    mark: usize,
    lost: bool,
    /// The begin of a header that the window cut.
    cut: Vec<u8>,
}

impl Walk {
    fn go_on(&mut self, map: &SegmentMap, at: u64, bytes: &[u8], check: &mut Check<'_>) {
        let end = at + count(bytes.len());
        let need = map.framing.header_bytes();
        while !self.lost && self.position < end.min(map.whole) {
            let unit = if self.position < at {
                let more = need.saturating_sub(self.cut.len()).min(bytes.len());
                self.cut.extend_from_slice(&bytes[..more]);
                map.framing.parse(&std::mem::take(&mut self.cut))
            } else {
                let rest = &bytes[index(self.position - at)..];
                if rest.len() < need && end < map.bytes {
                    self.cut = rest.to_vec();
                    return;
                }
                if rest.len() < need {
                    // Its header ends in the map's tail.
                    return;
                }
                map.framing.parse(rest)
            };
            self.step(map, unit, check);
        }
    }

    fn step(&mut self, map: &SegmentMap, unit: Option<Unit>, check: &mut Check<'_>) {
        let position = self.position;
        let Some(unit) = unit else {
            check.find(position..position + 1, "no entry begins here");
            self.lost = true;
            return;
        };
        if let Some(mark) = map.marks.get(self.mark)
            && mark.position <= position
        {
            self.mark += 1;
            if mark.position != position || mark.offset != unit.base_offset {
                check.find(position..position + unit.bytes, "the map's index differs");
            }
        }
        self.position += unit.bytes;
    }
}

/// One line a frame, map and segment under `dir`, for people.
///
/// # Errors
/// `Io` if a file cannot be read at all.
pub fn dump<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    line: &'a mut dyn FnMut(String),
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        for id in journals(rt, dir).await? {
            let journal = read_journal(rt, dir, id, &|_| false, &|_| ()).await?;
            let verdict = &journal.verdict;
            line(format!(
                "journal {:016x}: live from {}, flushed through {}, last {}",
                id.0, verdict.live_from, verdict.flushed_through, verdict.last
            ));
            for file in &journal.files {
                for (at, h) in &file.frames {
                    line(format!(
                        "frame {} at {at} of {:08}.journal: {} bytes, {} entries, {} groups",
                        h.sequence, file.number, h.bytes, h.entries, h.rows
                    ));
                }
            }
        }
        for folder in folders(rt, dir).await? {
            let entries = list(rt, &folder).await?;
            let gone = look_at_compacted(rt, &folder, &entries).await?.gone;
            for (base_offset, _) in numbers(&entries, ".map") {
                let path = map_path(&folder, base_offset);
                if gone.contains(&path) {
                    line(format!("map {}: replaced by compaction", path.display()));
                    continue;
                }
                let bytes = read_map(rt, &path).await?;
                let Some(map) = parse_map(&bytes).map else {
                    line(format!("map {}: no sound record", path.display()));
                    continue;
                };
                line(format!(
                    "segment {}: group {}, {} bytes, offsets {}..{}, {} runs, {}",
                    segment_path(&folder, base_offset, map.generation).display(),
                    map.group,
                    map.whole,
                    map.base_offset,
                    map.settled.next_offset,
                    map.runs.len(),
                    match (map.sealed, map.generation) {
                        (false, _) => "open".to_owned(),
                        (true, 0) => "sealed".to_owned(),
                        (true, _) => format!("compacted, clean below {}", map.clean),
                    },
                ));
            }
        }
        Ok(())
    })
}
