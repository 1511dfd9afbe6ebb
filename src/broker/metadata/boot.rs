//! What is known while a core comes up, and what it waits for.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_base::{EntryKind, GroupId, LogIndex, Member, Monotonic, NodeId, TimestampMs, TopicId};
use corelog_cluster::{Durability, Image};
use corelog_consensus::Configuration;
use corelog_log::{Checkpoint, RestoredGroup};
use corelog_rt::Notify;

use super::start_case::{Case, Directory, Facts, Found};
use crate::api::PartitionKey;
use crate::replica::{Kept, Restored};
use crate::step::job::RemoveJob;

/// What the scan found of a group.
struct Stashed {
    found: RestoredGroup,
    /// What it says of producers, once the log has asked for it.
    checkpoint: Option<Checkpoint>,
}

/// Groups that an update waits for.
struct Starting {
    groups: BTreeSet<GroupId>,
    /// None waits for them however long it takes.
    until: Option<Monotonic>,
}

/// What this data directory may lack.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lost {
    /// The scan lost what may have named groups: one that it did not find counts as corrupt.
    pub(crate) names: bool,
    /// It took the place of one that was lost (see `Setup`), or is a restored backup.
    pub(crate) all_before: bool,
    /// It is a restored backup, so any core may have forked logs.
    pub(crate) is_restored: bool,
    /// Records that were not flushed: see `Setup`.
    pub(crate) power: bool,
}

pub(crate) struct Boot {
    pub(crate) metadata_voters: Vec<Member>,
    /// All other replicas of it, as far as this node knew when it started.
    pub(crate) metadata_learners: Vec<Member>,
    lost: Lost,
    /// What the scan found for this core, until the metadata says what it is.
    stashed: BTreeMap<GroupId, Stashed>,
    /// The logs that have lost their state and are marked as forked, until they are started or set aside.
    pub(crate) forked: BTreeSet<GroupId>,
    /// The metadata's log shows that there are other nodes.
    pub(crate) has_peers_by_log: bool,
    /// Topics that acknowledged before a flush at some time of the metadata that this start has read.
    unflushed: BTreeSet<TopicId>,
    /// Set once the metadata is known up to an entry of its present leader, and its replicas are started: the first
    /// replica id that was not given out then. What this directory has lost is no matter of later replicas.
    complete_at: Option<u64>,
    /// By the update's version.
    starting: BTreeMap<u64, Starting>,
    /// Set when the above two make the core ready.
    pub(crate) became_ready: Notify,
}

impl Boot {
    pub(crate) fn new(
        (metadata_voters, metadata_learners): (Vec<Member>, Vec<Member>),
        lost: Lost,
    ) -> Self {
        Self {
            metadata_voters,
            metadata_learners,
            lost,
            stashed: BTreeMap::new(),
            forked: BTreeSet::new(),
            has_peers_by_log: false,
            unflushed: BTreeSet::new(),
            complete_at: None,
            starting: BTreeMap::new(),
            became_ready: Notify::new(),
        }
    }

    /// What the scan found for this core, until the metadata says what it is.
    pub(crate) fn stash(&mut self, restored: Vec<RestoredGroup>) {
        let stashed = |found: RestoredGroup| {
            let checkpoint = None;
            (found.group, Stashed { found, checkpoint })
        };
        self.stashed.extend(restored.into_iter().map(stashed));
        self.stashed.remove(&GroupId::METADATA);
    }

    pub(crate) fn stashed(&self) -> impl Iterator<Item = &RestoredGroup> {
        self.stashed.values().map(|stashed| &stashed.found)
    }

    /// Whether a log has lost its state, at this start or at an earlier one.
    pub(crate) fn has_lost_state(&self, found: &RestoredGroup) -> bool {
        self.lost.all_before || found.has_lost_state
    }

    pub(crate) fn take_stashed(&mut self, id: GroupId) -> Option<RestoredGroup> {
        self.stashed.remove(&id).map(|stashed| stashed.found)
    }

    /// The producers' state of a group that the metadata has not named yet. The log may settle its
    /// committed entries already, and the next start reads nothing that is settled.
    pub(crate) fn checkpoint(&mut self, id: GroupId, now: TimestampMs) -> Option<Checkpoint> {
        let Stashed { found, checkpoint } = self.stashed.get_mut(&id)?;
        // If not all had been flushed, the next start says so itself.
        let kept = match replica_count_in_log(found) {
            Some(2..) => Kept::ByOthers,
            _ => Kept::Here,
        };
        let known = || Restored::of(found, kept, now).checkpoint();
        Some(checkpoint.get_or_insert_with(known).clone())
    }

    /// The directory is not the one that made this node's last promises.
    pub(crate) fn lose_state(&mut self) {
        self.lost.all_before = true;
        self.lost.is_restored = true;
    }

    /// Whether forked logs may still lie in the folders of other replicas.
    pub(crate) fn may_have_stray_forks(&self) -> bool {
        self.lost.is_restored && !self.is_complete()
    }

    /// The forked logs that no replica has taken.
    pub(crate) fn stray_forks(&self) -> impl Iterator<Item = GroupId> {
        self.forked
            .iter()
            .copied()
            .filter(|group| self.stashed.contains_key(group))
    }

    /// Other nodes have the metadata too.
    pub(crate) fn has_peers(&self) -> bool {
        self.has_peers_by_log || self.metadata_voters.len() + self.metadata_learners.len() > 1
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.complete_at.is_some()
    }

    /// The metadata is read, and these topics have the settings of this image at present.
    pub(crate) fn note_settings(&mut self, image: &Image, topics: impl Iterator<Item = TopicId>) {
        if self.lost.power {
            let is_unflushed = |id: &TopicId| image.settings(*id).durability != Durability::Disk;
            self.unflushed.extend(topics.filter(is_unflushed));
        }
    }

    /// What the log has of a group is of another replica, and its files go.
    pub(crate) fn put_back(&mut self, found: RestoredGroup) {
        self.stash(vec![found]);
    }

    /// What has happened to this directory while it had a replica of a topic.
    pub(crate) fn directory(&self, replica: u64, topic: TopicId) -> Directory {
        let is_unflushed = self.unflushed.contains(&topic);
        match self.lost {
            _ if self.complete_at.is_some_and(|next| replica >= next) => Directory::Intact,
            Lost {
                all_before: true, ..
            } => Directory::LostState,
            Lost { names: true, .. } if is_unflushed => Directory::UnflushedAndLostNames,
            Lost { names: true, .. } => Directory::LostNames,
            _ if is_unflushed => Directory::Unflushed,
            _ => Directory::Intact,
        }
    }

    /// How a replica starts, by what its log has. `copies` are all of its partition.
    pub(crate) fn case(
        &self,
        (replica, topic): (u64, TopicId),
        found: Option<&RestoredGroup>,
        copies: usize,
    ) -> Case {
        let facts = Facts {
            found: match found {
                None => Found::Nothing,
                Some(found) if !found.corruption.is_empty() => Found::Corrupt,
                Some(found) if found.has_lost_state => Found::Recovering,
                Some(_) => Found::Sound,
            },
            directory: self.directory(replica, topic),
            is_only: copies == 1,
        };
        facts.case()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_complete() && self.starting.is_empty()
    }

    pub(crate) fn check_ready(&self) {
        if self.is_ready() {
            self.became_ready.notify();
        }
    }

    /// The metadata is known to be complete. A group whose id was given out (below `next`) and that
    /// is not there was deleted, because ids are never reused, and its files go. What the metadata
    /// has never heard of is kept and reported.
    pub(crate) fn complete(&mut self, image: &Image) -> Vec<RemoveJob> {
        self.complete_at.get_or_insert(image.next_replica());
        // The cluster will give out the ids again that a fork has used.
        let goes = |(group, _): &(GroupId, Stashed)| {
            *group < image.next_group() || self.forked.contains(group)
        };
        let (deleted, unknown): (BTreeMap<_, _>, _) = std::mem::take(&mut self.stashed)
            .into_iter()
            .partition(goes);
        self.stashed = unknown;
        for Stashed { found, .. } in self.stashed.values() {
            tracing::warn!(
                topic_id = %found.topic,
                partition = %found.partition,
                "this partition is not in the metadata: its files are kept"
            );
        }
        let files = deleted
            .into_iter()
            .map(|(group, Stashed { found, .. })| RemoveJob {
                group,
                key: PartitionKey {
                    topic: found.topic,
                    partition: found.partition,
                },
            });
        files.collect()
    }

    /// An update waits until these groups are up, or until `until`. A start waits for its groups without
    /// an end: no other node has to do with them.
    pub(crate) fn wait_for(&mut self, version: u64, groups: BTreeSet<GroupId>, until: Monotonic) {
        let until = self.is_complete().then_some(until);
        self.starting.insert(version, Starting { groups, until });
    }

    /// Gives the updates that wait no longer, although some of their groups are not up.
    pub(crate) fn overdue(&mut self, now: Monotonic) -> Vec<u64> {
        let overdue = self.starting.iter();
        let overdue =
            overdue.filter(|(_, starting)| starting.until.is_some_and(|until| until <= now));
        let overdue: Vec<u64> = overdue.map(|(version, _)| *version).collect();
        self.starting
            .retain(|version, _| !overdue.contains(version));
        overdue
    }

    /// A group is up: gives the updates that wait for no other.
    pub(crate) fn started(&mut self, id: GroupId) -> Vec<u64> {
        let mut done = Vec::new();
        self.starting.retain(|version, starting| {
            starting.groups.remove(&id);
            if starting.groups.is_empty() {
                done.push(*version);
            }
            !starting.groups.is_empty()
        });
        done
    }
}

/// The last members that a log names up to an index. None if they have never changed.
pub(crate) fn configuration_in_log(found: &RestoredGroup, upto: LogIndex) -> Option<Configuration> {
    let changes = found
        .entries
        .iter()
        .filter(|entry| entry.kind == EntryKind::Members && entry.index <= upto);
    let known = found.members.iter().map(|(index, data)| (*index, data));
    let (_, last) = changes
        .map(|entry| (entry.index, &entry.data))
        .chain(known)
        .max_by_key(|(index, _)| *index)?;
    Configuration::read(last)
}

/// How many members a group has by its log, if that says it. Of changes that may not have been committed, any may
/// count.
pub(crate) fn replica_count_in_log(found: &RestoredGroup) -> Option<usize> {
    most_said(found, |said| said.members().len())
}

/// How many replicas on other nodes may have a vote; 0 if the log doesn't say it.
pub(crate) fn voters_elsewhere(found: &RestoredGroup, node: NodeId) -> usize {
    let is_other = |member: &&Member| member.node != node;
    let voters = |said: &Configuration| {
        said.voters
            .iter()
            .chain(&said.before)
            .filter(is_other)
            .count()
    };
    most_said(found, voters).unwrap_or(0)
}

fn most_said(found: &RestoredGroup, count: impl Fn(&Configuration) -> usize) -> Option<usize> {
    let size = |members: &Bytes| Configuration::read(members).map(|said| count(&said));
    let mut most = found.members.as_ref().and_then(|(_, all)| size(all));
    let changes = found.entries.iter();
    for change in changes.filter(|entry| entry.kind == EntryKind::Members) {
        most = if change.index <= found.hard_state.commit {
            size(&change.data)
        } else {
            most.max(size(&change.data))
        };
    }
    most
}

#[cfg(test)]
mod tests {
    use corelog_base::{Entry, LogIndex, Offset, PartitionIndex, Term};

    use super::*;
    use crate::metadata::empty_log;

    /// A log that is read for minutes is no reason to serve without it.
    #[test]
    fn a_start_waits_for_its_groups_and_a_change_only_for_a_while() {
        let mut boot = Boot::new(Default::default(), Lost::default());
        let soon = Monotonic(10);
        let late = Monotonic(u64::MAX);
        let wait = |boot: &mut Boot, version, group| {
            boot.wait_for(version, BTreeSet::from([GroupId(group)]), soon);
        };
        wait(&mut boot, 1, 7);
        boot.complete(&Image::default());
        wait(&mut boot, 2, 8);
        assert_eq!(boot.overdue(late), [2]);
        assert!(!boot.is_ready());
        assert_eq!(boot.started(GroupId(7)), [1]);
        assert!(boot.is_ready());
    }

    /// A partition that was alone here may have got others just before this node was killed.
    #[test]
    fn a_log_says_how_many_copies_there_may_be() {
        let member = |id| Member {
            node: NodeId(1),
            id,
        };
        let change = |index, count| Entry {
            index: LogIndex(index),
            kind: EntryKind::Members,
            data: Configuration {
                voters: (1..=count).map(member).collect(),
                ..Configuration::default()
            }
            .encode(),
            term: Term(1),
            base_offset: Offset(0),
            next_offset: Offset(0),
        };
        let check = |commit, settled: Option<u64>, changes: &[Entry], expected| {
            let key = PartitionKey {
                topic: TopicId([7; 16]),
                partition: PartitionIndex(0),
            };
            let mut found = empty_log(GroupId(7), key, Term(1));
            found.members = settled.map(|count| (LogIndex(1), change(1, count).data));
            found.entries = changes.to_vec();
            found.hard_state.commit = LogIndex(commit);
            assert_eq!(replica_count_in_log(&found), expected);
        };
        check(0, None, &[], None);
        check(0, Some(2), &[], Some(2));
        check(3, None, &[change(5, 3)], Some(3));
        check(3, Some(1), &[change(5, 3), change(6, 2)], Some(3));
        check(6, Some(3), &[change(5, 3), change(6, 1)], Some(1));
        check(5, Some(3), &[change(5, 1), change(6, 2)], Some(2));
    }
}
