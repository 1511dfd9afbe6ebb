//! Logs that a replica has no use for any more, and that may hold the last copy of some records.
//!
//! Apart from retention, DeleteRecords, compaction and deleted topics, committed records leave a replica only through
//! [`set_aside`]. It renames the log's folder to `PARTITION.kept` or `PARTITION.N.kept`. Records that only the journal
//! has go into such a folder of their own, as one segment without a map. `corelog log salvage` reads both.
//!
//! The log never decides to delete a kept log. The broker does, once a quorum has committed the same records.

use std::path::{Path, PathBuf};

use corelog_base::{GroupId, LogIndex, Offset, PartitionIndex, Term, TopicId};
use corelog_rt::Runtime;

use super::forked;
use super::unmapped::{end_behind_map, end_of_batches};
use crate::disk::folders::{flush_name, list, make_folder, remove_folder};
use crate::disk::layout::{FORMER, KEPT, folder, former, named, newest, segment_path};
use crate::segment::map_file::read_map;
use crate::settle::removal::remove_held_group;
use crate::state::holds::Hold;
use crate::{Error, Kind, Log, TermStart};

/// The last record of a log. Two logs that have a record of one term at one offset are the same up to there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogEnd {
    /// Behind that record; 0 if the log has none.
    pub offset: Offset,
    /// Of its leader; 0 if it is not known.
    pub term: Term,
}

impl LogEnd {
    fn at(offset: Offset, terms: &[TermStart]) -> Self {
        let start = terms.iter().rfind(|start| start.offset < offset);
        let term = start.map_or(Term(0), |start| start.term);
        Self { offset, term }
    }
}

/// A folder that was set aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptLog {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub path: PathBuf,
}

/// Creates, inspects and deletes the logs that are set aside in the data directory.
pub(crate) struct KeptLogs<'a> {
    log: &'a Log,
}

impl<'a> KeptLogs<'a> {
    pub(crate) fn new(log: &'a Log) -> Self {
        Self { log }
    }

    /// Returns the last record of a group's present log. See [`Log::end`].
    pub(crate) fn group_end(&self, group: GroupId) -> Option<LogEnd> {
        self.log.with(|c| {
            let state = c.groups.get(&group).filter(|g| g.corruption.is_empty())?;
            Some(LogEnd::at(state.last().next_offset, &state.terms))
        })
    }

    /// Whether a group has committed all records of a log that ends at `end`. See
    /// [`Log::has_committed`].
    pub(crate) fn has_committed(&self, group: GroupId, end: LogEnd) -> bool {
        self.log.with(|c| {
            c.groups.get(&group).is_some_and(|state| {
                let is_same = end.term != Term(0) && LogEnd::at(end.offset, &state.terms) == end;
                end.offset <= state.start.offset || is_same && end.offset <= state.committed_end()
            })
        })
    }

    /// Removes a group, and keeps its unconfirmed records on disk. See [`Log::set_group_aside`].
    pub(crate) async fn set_group_aside(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
        confirmed: Option<LogEnd>,
    ) -> Result<(), Error> {
        let hold = self.log.hold(group).await;
        let folder = self.log.with(|c| folder(&c.options.dir, topic, partition));
        let done = match self.set_held_aside(group, &folder, confirmed).await {
            Ok(()) => remove_held_group(self.log, &hold, topic, partition).await,
            failed => failed,
        };
        self.log.note_kept(topic);
        self.log.release_hold(hold);
        self.log.wake.release.notify();
        done
    }

    async fn set_held_aside(
        &self,
        group: GroupId,
        folder: &Path,
        confirmed: Option<LogEnd>,
    ) -> Result<(), Error> {
        if self.log.with(|c| c.disk.is_fenced()) {
            return Err(Error::new(Kind::Fenced, "set log aside").group(group));
        }
        set_aside(&self.log.rt, &former(folder), folder).await?;
        if confirmed.is_some()
            && !forked::is_marked(&self.log.rt, folder).await?
            && confirmed == self.group_end(group)
        {
            return Ok(());
        }
        // It writes to the segment by its name.
        self.log.end_bulk(group).await;
        self.keep_unsettled(group, folder, Offset(0)).await?;
        set_aside(&self.log.rt, folder, folder).await
    }

    /// Writes the group's records from an offset on into a kept log, as far as only the journal has them. Its name
    /// follows from the last entry, so a second try writes the same folder.
    pub(super) async fn keep_unsettled(
        &self,
        group: GroupId,
        folder: &Path,
        from: Offset,
    ) -> Result<(), Error> {
        let is_forked = forked::is_marked(&self.log.rt, folder).await?;
        let from = if is_forked { Offset(0) } else { from };
        let found = self.log.with(|c| {
            let state = c.groups.get(&group)?;
            Some((state.last(), state.unsettled(from)?))
        });
        let Some((last, (base, bytes))) = found else {
            return Ok(());
        };
        let LogIndex(index) = last.index;
        let Term(term) = last.term;
        let kept = named(folder, &format!(".{index}-{term}{KEPT}"));
        make_folder(&self.log.rt, &kept).await?;
        if is_forked {
            forked::mark(&self.log.rt, &kept).await?;
        }
        let path = segment_path(&kept, base, 0);
        let written = self.log.rt.write_small(&path, bytes).await;
        written.map_err(|e| Error::io("keep records of the journal", &path, e))
    }

    /// Returns the kept logs of one topic, or of all. See [`Log::kept_logs`].
    pub(crate) async fn list(&self, topic: Option<TopicId>) -> Result<Vec<KeptLog>, Error> {
        let dir = self.log.with(|c| c.options.dir.clone());
        let mut all = earlier_logs(&self.log.rt, &dir, topic).await?;
        all.retain(|log| log.path.as_os_str().to_string_lossy().ends_with(KEPT));
        Ok(all)
    }

    /// Returns the last record of a kept log. See [`Log::kept_end`].
    pub(crate) async fn kept_end(&self, kept: &KeptLog) -> Result<Option<LogEnd>, Error> {
        let is_forked = forked::is_marked(&self.log.rt, &kept.path).await?;
        let end = self.last_kept_record(kept).await?;
        Ok(end.filter(|end| !is_forked || *end == LogEnd::default()))
    }

    async fn last_kept_record(&self, kept: &KeptLog) -> Result<Option<LogEnd>, Error> {
        let files = newest(&list(&self.log.rt, &kept.path).await?);
        let (Some((first, _)), Some((base, generation))) =
            (files.first_key_value(), files.last_key_value())
        else {
            return Ok(Some(LogEnd::default()));
        };
        let path = segment_path(&kept.path, *base, *generation);
        if let Ok(Some(map)) = read_map(&self.log.rt, &kept.path, *base).await {
            if !map.sealed
                && let Some(end) = end_behind_map(self.log, &path, &map).await?
            {
                return Ok(Some(end));
            }
            let end = map.settled.next_offset;
            return Ok(Some(if end == *first {
                LogEnd::default()
            } else {
                LogEnd::at(end, &map.terms)
            }));
        }
        end_of_batches(self.log, &path).await
    }

    /// Deletes a kept log, unless it ends elsewhere than was confirmed. See [`Log::delete_kept`].
    pub(crate) async fn delete(
        &self,
        kept: &KeptLog,
        confirmed: Option<(GroupId, LogEnd)>,
    ) -> Result<(), Error> {
        let Some((group, end)) = confirmed else {
            return remove_folder(&self.log.rt, &kept.path).await;
        };
        let hold: Hold = self.log.hold(group).await;
        let removed = match self.kept_end(kept).await {
            Ok(Some(now)) if now == end => remove_folder(&self.log.rt, &kept.path).await,
            other => other.map(drop),
        };
        self.log.release_hold(hold);
        removed
    }
}

/// Renames the log in `from` to the next free kept log of the partition whose folder is `folder`, durably. A folder
/// without files is removed. The caller holds the group.
pub(super) async fn set_aside(rt: &Runtime, from: &Path, folder: &Path) -> Result<(), Error> {
    if list(rt, from).await?.is_empty() {
        return remove_folder(rt, from).await;
    }
    let mut kept = named(folder, KEPT);
    for number in 2u32.. {
        if list(rt, &kept).await?.is_empty() {
            break;
        }
        kept = named(folder, &format!(".{number}{KEPT}"));
    }
    // A kill may have left it empty.
    remove_folder(rt, &kept).await?;
    let renamed = rt.rename(from, &kept).await;
    renamed.map_err(|e| Error::io("set log aside", from, e))?;
    flush_name(rt, folder).await
}

/// For folders that have neither a map nor a record. No group would take a forked one out of its partition's way.
pub(crate) async fn set_forks_aside(rt: &Runtime, unknown: Vec<KeptLog>) -> Result<(), Error> {
    for KeptLog { path, .. } in unknown {
        if forked::is_marked(rt, &path).await? {
            set_aside(rt, &path, &path).await?;
        }
    }
    Ok(())
}

/// Whether the directory of a removed node still has logs. It has deleted those that a quorum has confirmed.
///
/// # Errors
/// `Io` if a folder cannot be listed.
pub async fn has_unconfirmed_logs(rt: &Runtime, dir: &Path) -> Result<bool, Error> {
    let topics = dir.join("topics");
    for topic in list(rt, &topics).await? {
        if topic.name != Path::new(&TopicId::METADATA.to_string())
            && !list(rt, &topics.join(&topic.name)).await?.is_empty()
        {
            return Ok(true);
        }
    }
    let metadata = folder(dir, TopicId::METADATA, PartitionIndex(0));
    Ok(forked::is_marked(rt, &metadata).await?
        || !earlier_logs(rt, dir, Some(TopicId::METADATA))
            .await?
            .is_empty())
}

/// Every earlier log that is still there, of one topic or of all, also of partitions that have moved to other nodes.
pub(crate) async fn earlier_logs(
    rt: &Runtime,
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
