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

/// The size of one read from a segment. It is a multiple of the chunk size.
const WINDOW_BYTES: u64 = 4 << 20;

/// One corrupt or missing piece of data that [`verify`] has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding/*>VerifyFinding*/ {
    pub path: PathBuf,
    /// The affected byte range of the file. It is empty if the finding concerns no particular
    /// bytes.
    pub bytes: Range<u64>,
    pub group: Option<GroupId>,
    /// The offsets that are lost, or `None` if no known records are.
    pub offsets: Option<Range<Offset>>,
    /// A description of the problem, in lower case.
    pub what/*>message*/: String,
}

/// Reads every journal, map and segment in the data directory, and reports every corrupt range.
/// Changes nothing.
///
/// # Errors
/// `Io` if a file cannot be read at all.
pub async fn verify(rt: &Runtime, data_dir: &Path) -> Result<Vec<Finding>, Error> {
    verify_with(rt, data_dir, &|_| Vec::new()).await
}

/// Runs [`verify`], and also checks the `.aside` files. `list_aside_files` decodes a checkpoint,
/// and returns the files that it refers to.
///
/// # Errors
/// As [`verify`].
pub fn verify_with/*>verify_with_aside_files*/<'a>(
    rt: &'a Runtime,
    data_dir: &'a Path,
    list_aside_files: &'a dyn Fn(&[u8]) -> Vec<AsideFile>,
) -> BoxFuture<'a, Result<Vec<Finding>, Error>> {
    Box::pin(async move {
        let mut findings = Vec::new();
        let journals = journals(rt, data_dir).await?;
        for id in &journals {
            let journal = read_journal(rt, data_dir, *id, &|_| false, &|_| ()).await?;
            journal_findings(&journal, &mut findings);
        }
        let restored = look(rt, data_dir, &journals, &|_| ()).await?;
        for (group, scanned) in restored.groups.iter().zip(&restored.kept) {
            unsettled_findings(data_dir, group, scanned, &mut findings);
        }
        for group in restored.without_record() {
            findings.push(Finding {
                path: data_dir.join("journal"),
                bytes: 0..0,
                group: Some(*group),
                offsets: None,
                what: "the record of a group is lost, with the entries that were not in segments"
                    .into(),
            });
        }
        let logs = restored.folders(data_dir);
        let logs: BTreeMap<PathBuf, Offset> = logs.map(|(g, f)| (f, g.start.offset)).collect();
        // If a staged log has taken effect, check it instead of the log that it replaces.
        let staged_logs: Vec<&PathBuf> = logs.keys().filter(|dir| is_beside(dir)).collect();
        for dir in folders(rt, data_dir).await? {
            let is_current = if is_beside(&dir) {
                staged_logs.contains(&&dir)
            } else {
                !staged_logs.contains(&&beside(&dir))
            };
            if is_current {
                let start = logs.get(&dir).copied();
                check_folder(rt, &dir, start, &mut findings).await?;
            }
        }
        findings.extend(check_named(rt, data_dir, &restored, list_aside_files).await?);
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
    /// Removes the offsets below the log start from the finding. They are no longer served, so they
    /// are not lost.
    fn leave_out_below/*>clamp_to_log_start*/(&mut self, start: Offset) {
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

/// Returns the ids of all journals on disk, whether or not the placement lists them.
pub(crate) async fn journals/*>list_journals*/(rt: &Runtime, data_dir: &Path) -> Result<Vec<JournalId>, Error> {
    let entries = list(rt, &data_dir.join("journal")).await?;
    let names = entries.iter().filter_map(|e| e.name.to_str());
    Ok(names
        .filter_map(|name| u64::from_str_radix(name, 16).ok())
        .map(JournalId)
        .collect())
}

/// Returns whether a directory is `<partition>.next`, which holds a log that is to replace the
/// partition's log.
fn is_beside/*>is_staged_log_dir*/(dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.ends_with(BESIDE))
}

/// Returns every partition's directory, including those of staged logs.
async fn folders/*>list_partition_dirs*/(rt: &Runtime, data_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let topics_dir = data_dir.join("topics");
    let mut dirs = Vec::new();
    for topic in list(rt, &topics_dir).await? {
        let path = topics_dir.join(&topic.name);
        for partition in list(rt, &path).await? {
            let parse_partition = |name: &str| name.strip_suffix(BESIDE).unwrap_or(name).parse::<i32>();
            let is_number = |name: &str| parse_partition(name).is_ok();
            if partition.is_dir && partition.name.to_str().is_some_and(is_number) {
                dirs.push(path.join(&partition.name));
            }
        }
    }
    Ok(dirs)
}

/// Adds a finding for each corrupt frame of a journal.
fn journal_findings/*>report_corrupt_frames*/(journal: &FoundJournal, findings: &mut Vec<Finding>) {
    for sequence in &journal.verdict.corrupt {
        let location = journal
            .files
            .iter()
            .find_map(|file| Some((file, gap_of(file, *sequence)?)));
        let (path, bytes) = match location {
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
            what: format!("journal {:016x} has more corrupt frames than are listed", journal.id.0),
        });
    }
}

/// Returns the byte range that held a missing frame: the gap after its predecessor, or before its
/// successor.
fn gap_of/*>find_gap_of_frame*/(file: &FoundFile, sequence: u64) -> Option<Range<u64>> {
    let is_predecessor = |other: u64| other + 1 == sequence;
    let ends = file.frames.iter().filter(|(_, h)| is_predecessor(h.sequence));
    let begins = file
        .frames
        .iter()
        .filter(|(_, h)| h.sequence == sequence + 1);
    let ends: Vec<u64> = ends.map(|(position, h)| position + u64::from(h.bytes)).collect();
    let begins: Vec<u64> = begins.map(|(position, _)| *position).collect();
    let gap = file
        .gaps
        .iter()
        .find(|gap| ends.contains(&gap.start) || begins.contains(&gap.end))?;
    Some(gap.clone())
}

/// Checks every map and segment in a partition's directory, and that they cover all offsets from
/// the log `start` on.
async fn check_folder/*>check_partition_dir*/(
    rt: &Runtime,
    dir: &Path,
    start: Option<Offset>,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let entries = list(rt, dir).await?;
    // Ignore the leftovers of an interrupted compaction.
    let obsolete = look_at_compacted(rt, dir, &entries).await?.gone;
    let is_current = |base: Offset| !obsolete.contains(&map_path(dir, base));
    let maps: Vec<(Offset, u64)> = numbers(&entries, ".map")
        .filter(|(base, _)| is_current(*base))
        .collect();
    // The end offset of the previous segment, or `None` if it is unknown.
    let mut end = start;
    for (map_index, (base_offset, _)) in maps.iter().enumerate() {
        let path = map_path(dir, *base_offset);
        if let Some(end) = end.filter(|end| end < base_offset) {
            findings.push(Finding {
                path: dir.to_path_buf(),
                bytes: 0..0,
                group: None,
                offsets: Some(end..*base_offset),
                what: "a segment or its map is missing".into(),
            });
        }
        let bytes = read_map(rt, &path).await?;
        let parsed = parse_map(&bytes);
        let Some(map) = parsed.map.filter(|map| map.base_offset == *base_offset) else {
            let next = maps.get(map_index + 1).map_or(Offset(i64::MAX), |(next, _)| *next);
            findings.push(Finding {
                path,
                bytes: 0..count(bytes.len()),
                group: None,
                offsets: Some(*base_offset..next),
                what: "the map has no valid record".into(),
            });
            end = None;
            continue;
        };
        for position in parsed.bad_copies {
            findings.push(Finding {
                path: path.clone(),
                bytes: position..position + 1,
                group: Some(map.group),
                offsets: None,
                what: "a record of the map is corrupt; its duplicate is intact".into(),
            });
        }
        end = Some(map.settled.next_offset);
        check_segment(rt, dir, &map, findings).await?;
    }
    Ok(())
}

/// Returns the bytes of a map file. They are empty if the file is missing or unreadable.
async fn read_map/*>read_map_bytes*/(rt: &Runtime, path: &Path) -> Result<Vec<u8>, Error> {
    match read_map_file(rt, path).await {
        Err(error) if is_lost(&error) => Ok(Vec::new()),
        read => read.map_err(|e| Error::io("read segment map", path, e)),
    }
}

/// The segment that is being verified, and the list that receives its findings.
struct Check/*>SegmentCheck*/<'a> {
    path: PathBuf,
    map: &'a SegmentMap,
    findings: &'a mut Vec<Finding>,
}

impl Check<'_> {
    /// Adds a finding for a byte range of the segment, with the offsets that it affects.
    fn find/*>report*/(&mut self, bytes: Range<u64>, message: &str) {
        self.findings.push(Finding {
            path: self.path.clone(),
            offsets: Some(self.map.offsets_in(bytes.start, bytes.end)),
            bytes,
            group: Some(self.map.group),
            what: message.into(),
        });
    }
}

/// Checks a segment's length, chunk checksums and entry boundaries against its map.
async fn check_segment(
    rt: &Runtime,
    dir: &Path,
    map: &SegmentMap,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut check = Check {
        path: segment_path(dir, map.base_offset, map.generation),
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
    let read_error = |e| Error::io("read segment", &path, e);
    let block_bytes = u64::from(file.alignment());
    let mut verifier = Walk::default();
    let mut bad_blocks = Vec::new();
    let mut position = 0;
    while position < map.bytes {
        let length = WINDOW_BYTES.min(map.bytes - position);
        let buf = AlignedBuf::uncleared(index(round_up(length, block_bytes)));
        let (result, buf) = read_around(&file, buf, position, &mut bad_blocks).await;
        if result.as_ref().is_err_and(is_lost) {
            check.find(position..map.bytes, "the disk cannot read these bytes");
            return Ok(());
        }
        result.map_err(read_error)?;
        let read_bytes = buf.len().min(index(length));
        for (number, chunk) in (position / CHUNK_BYTES..).zip(buf[..read_bytes].chunks(index(CHUNK_BYTES))) {
            if !map.is_sound(number, chunk) {
                let from = number * CHUNK_BYTES;
                check.find(
                    from..from + map.chunk_bytes(number),
                    "bytes are not what was written",
                );
                verifier.lost = true;
            }
        }
        if count(read_bytes) < length {
            check.find(
                position + count(read_bytes)..map.bytes,
                "the segment's file is too short",
            );
            return Ok(());
        }
        verifier.go_on(map, position, &buf[..read_bytes], &mut check);
        position += length;
    }
    Ok(())
}

/// Follows the entries through a segment, and compares them with the map's index marks.
#[derive(Default)]
struct Walk/*>IndexVerifier*/ {
    /// The segment position of the next entry.
    position: u64,
    /// The index of the next mark to compare.
    mark/*>next_mark*/: usize,
    /// Whether corruption has ended the check, because later entry boundaries are unknown.
    lost/*>has_stopped*/: bool,
    /// The first bytes of a header that continues in the next read.
    cut/*>partial_header*/: Vec<u8>,
}

impl Walk {
    /// Checks the entries whose headers end in `bytes`, which were read at `window_start`.
    fn go_on/*>check_window*/(&mut self, map: &SegmentMap, window_start: u64, bytes: &[u8], check: &mut Check<'_>) {
        let end = window_start + count(bytes.len());
        let header_bytes = map.framing.header_bytes();
        while !self.lost && self.position < end.min(map.whole) {
            let framed = if self.position < window_start {
                let missing_bytes = header_bytes.saturating_sub(self.cut.len()).min(bytes.len());
                self.cut.extend_from_slice(&bytes[..missing_bytes]);
                map.framing.parse(&std::mem::take(&mut self.cut))
            } else {
                let rest = &bytes[index(self.position - window_start)..];
                if rest.len() < header_bytes && end < map.bytes {
                    self.cut = rest.to_vec();
                    return;
                }
                if rest.len() < header_bytes {
                    // The entry's header ends in the map's tail.
                    return;
                }
                map.framing.parse(rest)
            };
            self.step(map, framed, check);
        }
    }

    /// Compares the entry at the current position with the next mark, and advances past it.
    /// `framed` is `None` if its header is invalid.
    fn step/*>check_entry*/(&mut self, map: &SegmentMap, framed: Option<Unit>, check: &mut Check<'_>) {
        let position = self.position;
        let Some(framed) = framed else {
            check.find(position..position + 1, "no entry begins here");
            self.lost = true;
            return;
        };
        if let Some(mark) = map.marks.get(self.mark)
            && mark.position <= position
        {
            self.mark += 1;
            if mark.position != position || mark.offset != framed.base_offset {
                check.find(position..position + framed.bytes, "the map's index differs from the segment");
            }
        }
        self.position += framed.bytes;
    }
}

/// Describes each journal, frame and segment in the data directory, and passes one readable line
/// for each to `print_line`.
///
/// # Errors
/// `Io` if a file cannot be read at all.
pub fn dump<'a>(
    rt: &'a Runtime,
    data_dir: &'a Path,
    print_line: &'a mut dyn FnMut(String),
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        for id in journals(rt, data_dir).await? {
            let journal = read_journal(rt, data_dir, id, &|_| false, &|_| ()).await?;
            let verdict = &journal.verdict;
            print_line(format!(
                "journal {:016x}: live from {}, flushed through {}, last {}",
                id.0, verdict.live_from, verdict.flushed_through, verdict.last
            ));
            for file in &journal.files {
                for (position, header) in &file.frames {
                    print_line(format!(
                        "frame {} at {position} of {:08}.journal: {} bytes, {} entries, {} groups",
                        header.sequence, file.number, header.bytes, header.entries, header.rows
                    ));
                }
            }
        }
        for dir in folders(rt, data_dir).await? {
            let entries = list(rt, &dir).await?;
            let obsolete = look_at_compacted(rt, &dir, &entries).await?.gone;
            for (base_offset, _) in numbers(&entries, ".map") {
                let path = map_path(&dir, base_offset);
                if obsolete.contains(&path) {
                    print_line(format!("map {}: replaced by compaction", path.display()));
                    continue;
                }
                let bytes = read_map(rt, &path).await?;
                let Some(map) = parse_map(&bytes).map else {
                    print_line(format!("map {}: no valid record", path.display()));
                    continue;
                };
                print_line(format!(
                    "segment {}: group {}, {} bytes, offsets {}..{}, {} runs, {}",
                    segment_path(&dir, base_offset, map.generation).display(),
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
