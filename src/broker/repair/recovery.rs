//! A node goes on alone with what it has, because the majority of its cluster is lost for good.
//!
//! Nothing of this runs in a broker. Each log of a stopped node gets one more entry, which says that its group has no
//! other member. The metadata's log gets a record with everything that stood there, in a cluster with another id and
//! with one node. All of it is settled, so the next start finds nothing unusual. The term of these entries is higher
//! than any that the lost nodes can have reached: clients go by it.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::{
    CollectTree, Entry, EntryKind, GroupId, HardState, LogIndex, Member, NodeId, Offset,
    PartitionIndex, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_cluster::{ClusterId, Image, Partition, Record, core_of};
use corelog_consensus::Configuration;
use corelog_log::{
    AbortedRange, Checkpoint, Checkpoints, Entries, GroupConfig, JournalId, LastOf, Log, Options,
    Position, RestoredGroup, Share,
};
use corelog_rt::{BoxFuture, Runtime};

use crate::metadata::{Deleted, apply_entry, term_of_recovery};
use crate::replica::{Kept, Restored};

/// Of the metadata's log, at once.
const READ_BYTES: u32 = 4 << 20;

/// What a node has of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Left {
    pub topic: String,
    pub partition: PartitionIndex,
    /// None if it has no replica: the partition would start empty.
    pub offsets: Option<Range<Offset>>,
    /// Some of them are corrupt, and it would be read only. Without offsets: it has had a replica, which may be lost with a
    /// corrupt journal.
    pub is_corrupt: bool,
    /// Other nodes that have a replica.
    pub others: Vec<NodeId>,
}

/// What is left of a cluster on one stopped node.
#[derive(Clone, Debug)]
pub struct Remains {
    node: NodeId,
    image: Image,
    /// Of their entries only the last one is here, without its data.
    groups: BTreeMap<GroupId, RestoredGroup>,
    /// There may have been more groups, whose names are corrupt.
    is_incomplete: bool,
    /// Of entries that are in no segment yet.
    pub unsettled_bytes: u64,
    /// The metadata is a restored copy that was its own quorum. It may not know the other nodes.
    pub is_forked: bool,
}

impl Remains {
    /// Reads what these journals and the segments have, and changes nothing. What is not known to be committed
    /// counts, too: others may have acknowledged it.
    ///
    /// # Errors
    /// What is missing or could not be read, in words.
    pub fn look<'a>(
        rt: &'a Runtime,
        node: NodeId,
        options: Options,
        journals: &'a [JournalId],
    ) -> BoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let peeked = Log::peek(rt.clone(), options, journals).await;
            let (groups, log, is_incomplete) = peeked.map_err(|error| error.to_string())?;
            let metadata = groups.iter().find(|g| g.group == GroupId::METADATA);
            let image = image(&log, metadata).await?;
            let is_forked = log
                .is_forked(TopicId::METADATA, PartitionIndex(0))
                .await
                .map_err(|error| error.to_string())?;
            let entries = groups.iter().flat_map(|found| &found.entries);
            let unsettled_bytes = entries.map(|entry| entry.data.len() as u64).sum();
            let without_data = |mut found: RestoredGroup| {
                let before = found.entries.len().saturating_sub(1);
                found.entries = found.entries.split_off(before);
                found.entries.iter_mut().for_each(|last| last.data.clear());
                (found.group, found)
            };
            Ok(Self {
                node,
                image,
                groups: groups.into_iter().map(without_data).collect_tree(),
                is_incomplete,
                unsettled_bytes,
                is_forked,
            })
        })
    }

    /// All members by the metadata's log.
    pub fn members(&self) -> Vec<corelog_cluster::MetadataReplica> {
        self.image.metadata_replicas()
    }

    /// By topic and partition.
    pub fn list(&self) -> Vec<Left> {
        let topics = self.image.topics();
        let all = topics.flat_map(|topic| topic.partitions().iter().map(move |one| (topic, one)));
        let left = all.map(|(topic, partition)| {
            let copy = self.groups.get(&partition.group);
            let nodes = || partition.members().map(|member| member.node);
            let may_be_lost = || self.is_incomplete && nodes().any(|node| node == self.node);
            Left {
                topic: topic.name.clone(),
                partition: partition.index,
                offsets: copy.map(|found| found.start.offset..found.last().next_offset),
                is_corrupt: copy.map_or_else(may_be_lost, |found| !found.corruption.is_empty()),
                others: nodes().filter(|node| *node != self.node).collect(),
            }
        });
        left.collect()
    }

    /// From the next start on, this node has everything alone, in a cluster with this id. `me` is its replica of the
    /// metadata. `shares` are from a scan of the same files. Killed meanwhile, or failed, it can be done again;
    /// until then the node must not start.
    ///
    /// # Errors
    /// What failed, in words.
    pub fn go_on_alone<'a>(
        &'a self,
        rt: &'a Runtime,
        (cluster, me): (ClusterId, Member),
        options: Options,
        shares: Vec<Share>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut logs = Vec::new();
            for share in shares {
                let known = Known {
                    groups: share
                        .groups()
                        .iter()
                        .map(|g| (g.group, whole(g)))
                        .collect_tree(),
                    now: rt.wall(),
                };
                let log = Log::open(rt.clone(), options.clone(), share, Box::new(known)).await;
                logs.push(log.map_err(|error| error.to_string())?);
            }
            let written = self.write(&logs, (cluster, me), rt.wall()).await;
            for log in &logs {
                log.close().await.map_err(|error| error.to_string())?;
            }
            written.map_err(|error| error.to_string())
        })
    }

    async fn write(
        &self,
        logs: &[Log],
        (cluster, me): (ClusterId, Member),
        now: TimestampMs,
    ) -> Result<(), corelog_log::Error> {
        let rosters = self.groups.values().filter_map(|g| g.members.as_ref());
        let epochs = rosters.filter_map(|(_, members)| Some(Configuration::read(members)?.epoch));
        let replica_of = |group| Some(self.groups.get(&group)?.replica).filter(|id| *id != 0);
        let metadata = self
            .image
            .alone(cluster, me, epochs.max().unwrap_or(0), replica_of);
        let mut image = Image::default();
        let _ = image.apply(&metadata);
        let terms = self.groups.values().map(|found| found.hard_state.term.0);
        let alone = Alone {
            logs,
            groups: &self.groups,
            term: Term(term_of_recovery(now, Term(terms.max().unwrap_or(0))).0 + 1),
            epoch: image.members_epoch(),
        };
        alone.set_unknown_aside(&image).await?;
        let mut sound = Vec::new();
        for topic in image.topics() {
            for partition in topic.partitions() {
                if alone.groups.get(&partition.group).is_none() {
                    let log = alone.log(partition.group);
                    let config = GroupConfig::default();
                    log.create_group(partition.group, topic.id, partition.index, config)?;
                }
                alone
                    .log(partition.group)
                    .unmark_forked(topic.id, partition.index)
                    .await?;
                if alone.take(partition)? {
                    sound.push(partition.group);
                }
            }
        }
        alone.settle(&sound).await?;
        // Last: until it is there, a second try finds what the first one has found.
        let log = alone.log(GroupId::METADATA);
        log.set_lost_state(GroupId::METADATA, false);
        alone.append(GroupId::METADATA, me, Some(&metadata))?;
        alone.settle(&[GroupId::METADATA]).await?;
        log.unmark_forked(TopicId::METADATA, PartitionIndex(0))
            .await
    }
}

/// As the log has it, to its last entry.
async fn image(log: &Log, found: Option<&RestoredGroup>) -> Result<Image, String> {
    let lost = || {
        "this node's replica of the metadata is lost or corrupt: take another node that is left, or take the records out with \
         `corelog log salvage`"
            .to_owned()
    };
    let found = found.filter(|found| found.corruption.is_empty());
    let found = found.ok_or_else(lost)?;
    let mut image = Image::default();
    let mut deleted = Deleted::default();
    let end = found.last().index.next();
    let mut next = found.start.index;
    while next < end {
        let entries = log.entries(GroupId::METADATA, next, end, READ_BYTES);
        let entries = match entries.map_err(|error| error.to_string())? {
            Entries::Ready(entries) => entries,
            Entries::Disk(plan) => plan.run(log).await.map_err(|error| error.to_string())?,
        };
        next = entries.last().ok_or_else(lost)?.index.next();
        for entry in &entries {
            apply_entry(&mut image, &mut deleted, entry)?;
        }
    }
    // A corrupt log is rebuilt, and may have got nothing from the leader since.
    image.cluster_id().ok_or_else(lost)?;
    Ok(image)
}

/// The logs of a node, and what their groups are to get.
struct Alone<'a> {
    /// By core.
    logs: &'a [Log],
    groups: &'a BTreeMap<GroupId, RestoredGroup>,
    term: Term,
    /// No member follows an older target.
    epoch: u32,
}

impl Alone<'_> {
    fn log(&self, group: GroupId) -> &Log {
        let cores = u16::try_from(self.logs.len()).expect("cores are counted so");
        &self.logs[usize::from(core_of(group, cores).0)]
    }

    /// The metadata here may end before a partition was created: it was being rebuilt, or its end was not flushed. That
    /// group's id will be given out again. A new topic would then get the old log, or a start would delete it.
    async fn set_unknown_aside(&self, image: &Image) -> Result<(), corelog_log::Error> {
        for (group, found) in self.groups.range(image.next_group()..) {
            let log = self.log(*group);
            log.set_group_aside(*group, found.topic, found.partition, None)
                .await?;
        }
        Ok(())
    }

    /// False if its log is corrupt: it is read only then.
    fn take(&self, partition: &Partition) -> Result<bool, corelog_log::Error> {
        let group = partition.group;
        let me = partition.replicas[0];
        let log = self.log(group);
        log.set_replica(group, me.id);
        log.set_lost_state(group, false);
        let found = self.groups.get(&group);
        if let Some(found) = found.filter(|found| !found.corruption.is_empty()) {
            let members = self.configuration(me).encode();
            log.amend(group, self.term, (behind_members(found), members));
            return Ok(false);
        }
        self.append(group, me, None).map(|()| true)
    }

    fn configuration(&self, me: Member) -> Configuration {
        Configuration {
            voters: vec![me],
            epoch: self.epoch,
            is_final: true,
            ..Configuration::default()
        }
    }

    /// The group's only member is this one from here on.
    fn append(
        &self,
        group: GroupId,
        me: Member,
        metadata: Option<&Record>,
    ) -> Result<(), corelog_log::Error> {
        let found = self.groups.get(&group);
        let last = found.map_or(Position::default(), RestoredGroup::last);
        let members = Entry {
            index: last.index.next(),
            term: self.term,
            kind: EntryKind::Members,
            base_offset: last.next_offset,
            next_offset: last.next_offset,
            data: self.configuration(me).encode(),
        };
        let records = metadata.map(|record| Entry {
            index: members.index.next(),
            kind: EntryKind::Metadata,
            next_offset: last.next_offset.plus(1),
            data: corelog_cluster::encode(std::slice::from_ref(record)),
            ..members.clone()
        });
        let entries: Vec<Entry> = [members].into_iter().chain(records).collect();
        let end = last.index.0 + entries.len() as u64;
        let hard_state = HardState {
            term: self.term,
            vote: 0,
            commit: LogIndex(end),
        };
        let log = self.log(group);
        log.backdate_members(group, |_| true);
        log.set_members(group, Some((entries[0].index, entries[0].data.clone())));
        log.append(group, entries, Some(hard_state))?;
        log.commit(group, hard_state.commit);
        Ok(())
    }

    async fn settle(&self, groups: &[GroupId]) -> Result<(), corelog_log::Error> {
        for log in self.logs {
            if !log.flush().await {
                return Err(corelog_log::Error::new(corelog_log::Kind::Fenced, "flush"));
            }
        }
        for group in groups {
            self.log(*group).settle_all(*group).await?;
        }
        Ok(())
    }
}

/// From here on, other members count than those that the log knows. It may know of a change that it has lost.
fn behind_members(found: &RestoredGroup) -> LogIndex {
    let known = found.members.as_ref().map(|(index, _)| *index);
    found.last().index.max(known.unwrap_or_default()).next()
}

/// All that a log has counts as committed, because nobody could say anything else.
fn whole(found: &RestoredGroup) -> RestoredGroup {
    let mut whole = found.clone();
    whole.hard_state.commit = found.last().index;
    whole
}

/// What is settled takes the state of producers along.
struct Known {
    groups: BTreeMap<GroupId, RestoredGroup>,
    now: TimestampMs,
}

impl Checkpoints for Known {
    fn checkpoint(&self, group: GroupId) -> Option<Checkpoint> {
        let found = self.groups.get(&group);
        let found = found.filter(|_| group != GroupId::METADATA)?;
        // Producers may have written more, which others had.
        Some(Restored::of(found, Kept::Unsure, self.now).checkpoint())
    }

    /// Only compaction asks, which no group is configured for.
    fn aborted(&self, _group: GroupId, _from: Offset, _upto: Offset) -> Vec<AbortedRange> {
        Vec::new()
    }

    fn last_of(&self, _group: GroupId, _producer: ProducerId) -> Option<LastOf> {
        None
    }
}

#[cfg(test)]
#[path = "recovery_test.rs"]
mod tests;
