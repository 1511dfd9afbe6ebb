//! The log that a replica had before its present one began anew.
//!
//! It may hold records that other replicas have lost, and the present log gets them only from those. So it stays
//! beside the present one until the replica is whole, or until room is short, and is set aside then (`kept.rs`). Nothing
//! is written to it. See *A log that begins anew* in the formats.
//!
//! What is read here has lost maps, perhaps, and the sums in them. Whoever asks has sums of his own.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{GroupId, Offset, PartitionIndex, Term, TopicId};
use corelog_record::BatchHeader;
use corelog_rt::{AlignedBuf, DirEntry, File, OpenMode, Runtime, timeout};

use crate::codec::{count, index, round_down, round_up};
use crate::core::Core;
use crate::group::{folder, segment_path};
use crate::kept::{KeptLog, LogEnd, set_aside};
use crate::leftovers::generations;
use crate::map::SegmentMap;
use crate::mend::Cut;
use crate::salvage::sound_batch;
use crate::scan_segments::{list, numbers, read_map};
use crate::unit::Framing;
use crate::{Error, Kind, Log};

/// Behind the name of a partition's folder.
pub(crate) const FORMER: &str = ".old";
/// The same of a log that was set aside.
pub(crate) const KEPT: &str = ".kept";
/// Read at once.
const WINDOW_BYTES: u64 = 1 << 20;
/// Nobody waits longer for a walk through a segment.
const WALK_MAX: Duration = Duration::from_secs(5);
/// So many segments are remembered in which batches were found.
const WALKED_MAX: usize = 16;
/// What the journal says of the replica, before its former log is removed.
const FLUSHED_WITHIN: Duration = Duration::from_secs(1);

/// The folders of former logs that a start has found.
pub(crate) type Formers = BTreeMap<(TopicId, PartitionIndex), PathBuf>;

/// Where the former log of a partition's folder is.
pub(crate) fn former(folder: &Path) -> PathBuf {
    named(folder, FORMER)
}

pub(crate) fn named(folder: &Path, ending: &str) -> PathBuf {
    let mut name = folder.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Every earlier log that is still there, of one topic or of all, also of partitions that have moved to other nodes.
pub(crate) async fn earlier<R: Runtime>(
    rt: &R,
    dir: &Path,
    only: Option<TopicId>,
) -> Result<Vec<KeptLog>, Error> {
    let topics = dir.join("topics");
    let ids = match only {
        Some(id) => vec![id],
        None => {
            let listed = list(rt, &topics).await?;
            let names = listed.iter().filter_map(|entry| entry.name.to_str());
            names.filter_map(|name| name.parse().ok()).collect()
        }
    };
    let mut found = Vec::new();
    for topic in ids {
        let path = topics.join(topic.to_string());
        for folder in list(rt, &path).await? {
            let name = folder.name.to_str().unwrap_or_default();
            let stem = name.strip_suffix(FORMER).or(name.strip_suffix(KEPT));
            let number = stem.and_then(|stem| stem.split('.').next()?.parse().ok());
            found.extend(number.map(|number| KeptLog {
                topic,
                partition: PartitionIndex(number),
                path: path.join(name),
            }));
        }
    }
    Ok(found)
}

impl<F: Clone> Core<F> {
    /// Others may need what only the journal has yet. Not if that could fail: nothing but this group is to suffer.
    pub(crate) fn settles_before_begin(&self, group: GroupId) -> bool {
        let state = self.groups.get(&group);
        state.is_some_and(|state| {
            state.is_forgetful && state.damage.is_empty() && !state.segments.unsure
        })
    }

    /// The group needs its former log no more. False if it has none.
    pub(crate) fn forget_former(&mut self, group: GroupId) -> bool {
        let state = self.groups.get_mut(&group);
        state.is_some_and(|state| std::mem::take(&mut state.segments.may_have_former))
    }
}

impl<R: Runtime> Log<R> {
    /// What is left of a former log that the group needs no more: the next one takes its place.
    pub(crate) async fn clear_former(&self, group: GroupId, folder: &Path) -> Result<(), Error> {
        let topic = self.with(|c| {
            let state = c.groups.get(&group);
            let state = state.filter(|state| !state.segments.may_have_former);
            state.map(|state| state.topic)
        });
        let Some(topic) = topic else {
            return Ok(());
        };
        let done = set_aside(&self.rt, &former(folder), folder).await;
        self.note_kept(topic);
        done
    }

    /// Sets aside a former log that the group has forgotten.
    pub(crate) fn drop_former(&self, group: GroupId) {
        if self.with(|c| c.disk.closing) {
            return;
        }
        let log = self.clone();
        self.start(async move {
            // A start that finds a part of it is to know that the replica is whole. A full disk may flush nothing
            // before there is the room that this makes.
            let _ = timeout(&log.rt, FLUSHED_WITHIN, log.flush()).await;
            let hold = log.hold(group).await;
            // The group may have begun anew once more.
            let found = log.with(|c| {
                let state = c.groups.get(&group)?;
                Some(folder(&c.options.dir, state.topic, state.partition))
            });
            let removed = match found {
                Some(folder) => log.clear_former(group, &folder).await,
                None => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!("set aside the log before the present one: {error}");
            }
            log.release_hold(hold);
        });
    }

    /// Room is short: former logs go as soon as a quorum has confirmed their records, and repair no others meanwhile.
    pub(crate) fn drop_formers(&self) {
        let dropped = self.with(|c| {
            let groups = c.groups.iter();
            let may_have = groups.filter(|(_, state)| state.segments.may_have_former);
            may_have.map(|(id, _)| *id).collect::<Vec<GroupId>>()
        });
        for group in dropped {
            self.with(|c| c.forget_former(group));
            self.drop_former(group);
        }
    }

    /// Batches from the one with the offset `from` on, whatever has become of the maps of this folder.
    ///
    /// # Errors
    /// `Io`; `Damaged` where something is missing or is no batch.
    pub(crate) async fn read_unmapped(
        &self,
        folder: &Path,
        from: Offset,
        cut: &mut Cut,
    ) -> Result<(), Error> {
        let files = newest(&list(&self.rt, folder).await?);
        let first = files.range(..=from).next_back();
        let first = first.map_or(from, |(base, _)| *base);
        let mut next = from;
        for (base, generation) in files.range(first..) {
            if cut.is_full() {
                break;
            }
            if *base > next {
                return Err(Error::new(Kind::Damaged, "find segment").at(folder));
            }
            let path = segment_path(folder, *base, *generation);
            // With what is left of it, nobody has to walk through all of the segment.
            let map = read_map(&self.rt, folder, *base).await.ok().flatten();
            let map = map.filter(|map| map.generation == *generation);
            let opened = self.rt.open(&path, OpenMode::Read).await;
            let opened = opened.map_err(|e| Error::io("open segment", &path, e))?;
            let known = self.with(|c| c.walked.before(&path, next));
            let bytes_max = self.with(|c| c.options.journal.entry_bytes_max());
            let walked = match Walk::new(opened, map, bytes_max).await {
                Ok(mut walk) => {
                    let taking = walk.take(known, &mut next, cut);
                    let walked = timeout(&self.rt, WALK_MAX, taking).await;
                    self.with(|c| c.walked.note(&path, walk.marks));
                    walked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                }
                Err(error) => Err(error),
            };
            let is_whole = walked.map_err(|e| Error::io("read segment", &path, e))?;
            if !is_whole {
                return Err(Error::new(Kind::Damaged, "read segment").at(&path));
            }
        }
        Ok(())
    }
}

/// The last record of a segment without a map. None if something in it is no batch, or it has none.
pub(crate) async fn end_of_batches<R: Runtime>(
    log: &Log<R>,
    path: &Path,
) -> Result<Option<LogEnd>, Error> {
    let failed = |e| Error::io("read segment", path, e);
    let opened = log.rt.open(path, OpenMode::Read).await.map_err(failed)?;
    let bytes_max = log.with(|c| c.options.journal.entry_bytes_max());
    let mut walk = Walk::new(opened, None, bytes_max).await.map_err(failed)?;
    let (mut at, mut end) = (0, None);
    let header_bytes = count(Framing::Kafka.header_bytes());
    while let Some(header) = walk.bytes(at, header_bytes).await.map_err(failed)? {
        let Ok(header) = BatchHeader::parse(&header) else {
            return Ok(end.filter(|_| header.iter().all(|byte| *byte == 0)));
        };
        at += u64::from(header.batch_bytes);
        end = Some(LogEnd {
            offset: header.next_offset(),
            term: Term(u64::try_from(header.leader_epoch.0).unwrap_or(0)),
        });
    }
    Ok(end)
}

/// Of each segment the newest file.
pub(crate) fn newest(entries: &[DirEntry]) -> BTreeMap<Offset, u32> {
    let plain = numbers(entries, ".log").map(|(base, _)| (base, 0));
    // Ascending: the last one of each counts.
    plain.chain(generations(entries)).collect()
}

/// Where batches begin in segments without a map, as far as somebody has walked through them: whoever asks for a hole
/// asks for the next one, too.
#[derive(Default)]
pub(crate) struct Walked(VecDeque<(PathBuf, Marks)>);

/// Ascending, about one for each window.
type Marks = BTreeMap<Offset, u64>;

impl Walked {
    /// The last place that is known at or before an offset.
    fn before(&self, path: &Path, offset: Offset) -> u64 {
        let marks = self.0.iter().find(|(known, _)| known == path);
        let mark = marks.and_then(|(_, marks)| marks.range(..=offset).next_back());
        mark.map_or(0, |(_, position)| *position)
    }

    fn note(&mut self, path: &Path, marks: Marks) {
        let at = self.0.iter().position(|(known, _)| known == path);
        let known = at.and_then(|at| self.0.remove(at));
        let mut all = known.map_or_else(Marks::new, |(_, marks)| marks);
        all.extend(marks);
        self.0.push_back((path.to_path_buf(), all));
        if self.0.len() > WALKED_MAX {
            self.0.pop_front();
        }
    }

    /// Files of the same names may be others now.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}

/// A segment's bytes, without their sums.
struct Walk<F> {
    file: F,
    /// Bytes of the file that are the segment's.
    end: u64,
    map: Option<SegmentMap>,
    /// What was read last, and where it lies.
    held: Bytes,
    position: u64,
    /// No batch is larger. What seems to be is damaged.
    bytes_max: u64,
    marks: Marks,
}

impl<F: File> Walk<F> {
    async fn new(file: F, map: Option<SegmentMap>, bytes_max: u64) -> io::Result<Self> {
        let end = match &map {
            Some(map) => map.bytes,
            None => file.bytes().await?,
        };
        Ok(Self {
            file,
            end,
            map,
            held: Bytes::new(),
            position: 0,
            bytes_max,
            marks: Marks::new(),
        })
    }

    /// Takes the batches from `next` on, which moves on; one begins at `known`. False at something that is no batch.
    async fn take(&mut self, known: u64, next: &mut Offset, cut: &mut Cut) -> io::Result<bool> {
        let mark = self.map.as_ref().and_then(|map| map.mark_for_offset(*next));
        let mut at = mark.map_or(known, |mark| mark.position);
        let framing = Framing::Kafka;
        while !cut.is_full() {
            let Some(header) = self.bytes(at, count(framing.header_bytes())).await? else {
                break;
            };
            let Some(unit) = framing.parse(&header) else {
                // Without a map, nobody knows where a segment ends that was still written to.
                return Ok(self.map.is_none() && header.iter().all(|byte| *byte == 0));
            };
            if unit.bytes > self.bytes_max {
                return Ok(false);
            }
            let last = self.marks.last_key_value();
            if last.is_none_or(|(_, last)| at >= last + WINDOW_BYTES) {
                self.marks.insert(unit.base_offset, at);
            }
            if unit.next_offset > *next {
                let batch = self.bytes(at, unit.bytes).await?;
                let Some(batch) = batch.filter(|batch| sound_batch(batch).is_some()) else {
                    return Ok(false);
                };
                cut.take(&batch);
                *next = unit.next_offset;
            }
            at += unit.bytes;
        }
        if let Some(map) = self.map.as_ref().filter(|_| !cut.is_full()) {
            // Compaction may have removed the last ones.
            *next = map.settled.next_offset.max(*next);
        }
        Ok(true)
    }

    /// So many bytes from there on; None behind the end.
    async fn bytes(&mut self, from: u64, length: u64) -> io::Result<Option<Bytes>> {
        let tail = self
            .map
            .as_ref()
            .map_or_else(Bytes::new, |map| map.tail.clone());
        let to = from + length;
        if to > self.end + count(tail.len()) {
            return Ok(None);
        }
        if from < self.position || to > self.position + count(self.held.len()) {
            let block = u64::from(self.file.alignment());
            let start = round_down(from.min(self.end), block);
            let room = round_up(to - start + WINDOW_BYTES, block);
            let (result, buf) = self
                .file
                .read(AlignedBuf::uncleared(index(room)), start)
                .await;
            result?;
            let mut held = buf.into_bytes();
            held.truncate(index(self.end - start));
            if start + count(held.len()) == self.end && !tail.is_empty() {
                held = [held, tail].concat().into();
            }
            (self.held, self.position) = (held, start);
        }
        let from = index(from - self.position);
        let found = from..from + index(length);
        Ok((found.end <= self.held.len()).then(|| self.held.slice(found)))
    }
}
