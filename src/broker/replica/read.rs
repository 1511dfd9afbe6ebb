//! Reading: what a replica tells without a change of its state.

use corelog_base::{LeaderEpoch, MirrorStanding, NodeId, Offset, Role, TimestampMs};
use corelog_log::{Checkpoint, Read, ReadPlan};
use corelog_partition::Aborted;

use super::cx::{Outside, ReadRange};
use super::replica::{Replica, check_leads, follows};
use super::role::read_only;
use super::transfer::awaits_leader;
use crate::api::items::{EpochItem, FetchItem, OffsetItem, StandingItem};
use crate::api::{
    EpochFound, Fetched, Isolation, OffsetFound, OffsetQuery, ProducerInfo, Source, Standing,
};
use crate::step::job::{Part, Sought};
use crate::{Error, Result};

/// What was read of some files of aborted transactions, by their names.
pub(crate) type ReadAside = std::collections::BTreeMap<Offset, Vec<Aborted>>;

/// A fetch whose aborted transactions were looked up.
pub(crate) enum Named {
    All(Fetched),
    /// These files tell of more.
    Missing(Fetched, Vec<Offset>),
}

/// One replica, as a reader sees it.
pub(crate) struct Reader<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) node: NodeId,
    pub(crate) outside: &'a dyn Outside,
}

/// How much a fetch takes of one partition.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    pub(crate) source: Source,
    pub(crate) isolation: Isolation,
    pub(crate) bytes_max: u64,
    /// It gives a batch whatever its size.
    pub(crate) is_first: bool,
}

impl Reader<'_> {
    pub(crate) fn fetch(&self, item: &FetchItem, share: Share) -> Result<Part> {
        let follows = share.source == Source::AnyCopy && follows(self.replica);
        self.may_read(item.leader_epoch, follows)?;
        let partition = &self.replica.partition;
        let start = match share.source {
            // A standby that follows deletions trims its log as soon as it has passed the records.
            Source::WayBack => item
                .offset
                .clamp(partition.log_start(), partition.visible_start()),
            Source::Leader | Source::AnyCopy => partition.visible_start(),
        };
        let end = partition.high_watermark();
        let fetched = Fetched {
            high_watermark: end,
            last_stable: partition.last_stable().max(start),
            log_start: start,
            ..Fetched::default()
        };
        // A new leader doesn't know what is committed until an entry of its own term is. Neither does a replica that has
        // just handed over. Both take milliseconds, and an error would make the client back off for longer.
        if !partition.is_ready() && !follows {
            let unready = Some(self.replica.leadership.epoch);
            return Ok(Part::Done(Ok(Fetched { unready, ..fetched })));
        }
        if follows && item.offset > end {
            // It may not have heard of that yet. The leader knows whether it is there.
            return Err(Error::OffsetNotAvailable);
        }
        // A consumer that comes from the source may be ahead of its mirror, and waits.
        let is_beyond = item.offset > partition.next_offset() && !partition.role().is_foreign();
        if item.offset < start || is_beyond {
            return Err(Error::OffsetOutOfRange { start, end });
        }
        let upto = match share.isolation {
            Isolation::Uncommitted => end,
            Isolation::Committed => fetched.last_stable,
        };
        if item.offset >= upto {
            if upto < end {
                // Where nothing is written any more, nobody ends the transaction that begins here.
                self.replica.check_health()?;
            }
            return Ok(Part::Done(Ok(fetched)));
        }
        let bytes_max = item.bytes_max.min(share.bytes_max);
        if bytes_max == 0 && !share.is_first {
            let fetched = fetched.filled(Vec::new(), upto, false);
            return Ok(Part::Done(Ok(fetched)));
        }
        let range = ReadRange {
            from: item.offset,
            upto,
            // The log counts in 32 bits; more than that is left for the next fetch.
            bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            first_whole: share.is_first,
        };
        self.read(item, share.isolation, range, fetched)
    }

    fn read(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        range: ReadRange,
        fetched: Fetched,
    ) -> Result<Part> {
        let group = self.replica.assigned.group;
        let upto = range.upto;
        let read = self.outside.read(group, range);
        match read.map_err(|error| self.failed(Some(item.offset), &error))? {
            Read::Disk(plan) => Ok(Part::Disk { fetched, plan }),
            Read::Ready(batches) => {
                let fetched = fetched.filled(batches, upto, range.first_whole);
                let named = self.name_aborted(item, isolation, fetched, &ReadAside::new())?;
                Ok(match named {
                    Named::All(fetched) => Part::Done(Ok(fetched)),
                    Named::Missing(fetched, _) => Part::Unnamed {
                        fetched,
                        compacted: self.outside.compacted_upto(group),
                        plan: ReadPlan {
                            group,
                            from: range.from,
                            upto,
                            bytes_max: range.bytes_max,
                            first_whole: range.first_whole,
                        },
                    },
                })
            }
        }
    }

    fn may_read(&self, epoch: Option<LeaderEpoch>, follows: bool) -> Result<()> {
        if follows {
            // It hears of nothing new any more.
            self.replica.check_health()?;
        }
        if awaits_leader(self.replica) {
            return Ok(());
        }
        if !follows {
            check_leads(self.replica, self.node)?;
        }
        self.check_epoch(epoch)
    }

    /// A caller that knows an older leader is fenced; one that knows a newer waits.
    fn check_epoch(&self, known: Option<LeaderEpoch>) -> Result<()> {
        let leading = self.replica.partition.leading();
        let current = leading.unwrap_or(self.replica.leadership.epoch);
        match known {
            Some(known) if known < current => Err(Error::EpochFenced),
            Some(known) if known > current => Err(Error::EpochUnknown),
            _ => Ok(()),
        }
    }

    /// What a failed read is to its reader: meanwhile the log may have begun to start behind the
    /// offset.
    pub(crate) fn failed(&self, from: Option<Offset>, error: &corelog_log::Error) -> Error {
        let partition = &self.replica.partition;
        let start = partition.visible_start();
        let end = partition.high_watermark();
        if from.is_some_and(|from| from < partition.log_start()) {
            Error::OffsetOutOfRange { start, end }
        } else {
            Error::Storage(error.to_string())
        }
    }

    /// Adds the aborted transactions that reach into what was read. If the log start has passed
    /// the offset while the disk was read, those may be forgotten, so the read does not count. `aside`
    /// has what was read of files for this part. Compaction must not have reached the batches since they were read.
    pub(crate) fn name_aborted(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        mut fetched: Fetched,
        aside: &ReadAside,
    ) -> Result<Named> {
        let Some(end) = fetched.end().filter(|_| isolation == Isolation::Committed) else {
            return Ok(Named::All(fetched));
        };
        let partition = &self.replica.partition;
        let start = partition.log_start();
        let high = partition.high_watermark();
        if item.offset < start {
            return Err(Error::OffsetOutOfRange { start, end: high });
        }
        if end > partition.last_stable() {
            // The replica was rebuilt while the disk was read, and doesn't know these transactions yet.
            return Err(Error::OffsetNotAvailable);
        }
        let files = partition.producers().aborted();
        let files: Vec<Offset> = files.aside_within(item.offset, end).collect();
        if files.iter().any(|name| !aside.contains_key(name)) {
            return Ok(Named::Missing(fetched, files));
        }
        fetched.aborted = partition.aborted(item.offset, end);
        let more = files.iter().filter_map(|name| aside.get(name)).flatten();
        fetched.aborted.extend(more);
        fetched
            .aborted
            .sort_unstable_by_key(|aborted| aborted.first);
        // Nothing is left of those, nor of their markers: a consumer that was told of them would take what
        // their producers wrote later for aborted, too.
        let compacted = self.outside.compacted_upto(self.replica.assigned.group);
        fetched.aborted.retain(|aborted| aborted.last >= compacted);
        Ok(Named::All(fetched))
    }

    /// ListOffsets. What asks for a time is looked up on disk.
    pub(crate) fn offset(&self, item: &OffsetItem) -> Result<Sought> {
        self.check_knows(item.leader_epoch)?;
        let group = item.group;
        let partition = &self.replica.partition;
        let start = partition.visible_start();
        let end = match item.isolation {
            Isolation::Uncommitted => partition.high_watermark(),
            Isolation::Committed => partition.last_stable().max(start),
        };
        let found = |offset: Offset, epoch: Option<LeaderEpoch>| {
            Sought::Known(Ok(OffsetFound {
                offset,
                timestamp: TimestampMs::NONE,
                epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN),
            }))
        };
        Ok(match item.query {
            OffsetQuery::Latest => found(end, partition.leading()),
            OffsetQuery::Earliest | OffsetQuery::EarliestLocal => {
                let epoch = partition.epochs().at(start).or(partition.leading());
                found(start, epoch)
            }
            OffsetQuery::LatestTiered => Sought::Known(Ok(OffsetFound::NONE)),
            OffsetQuery::AtTime(time) => Sought::AtTime {
                group,
                time,
                offsets: start..end,
            },
            OffsetQuery::MaxTimestamp => Sought::MaxTimestamp {
                group,
                offsets: start..end,
            },
        })
    }

    fn check_knows(&self, leader_epoch: Option<LeaderEpoch>) -> Result<()> {
        check_leads(self.replica, self.node)?;
        self.check_epoch(leader_epoch)?;
        if self.replica.partition.is_ready() {
            Ok(())
        } else {
            Err(Error::OffsetNotAvailable)
        }
    }

    pub(crate) fn epoch_end(&self, item: &EpochItem) -> Result<EpochFound> {
        self.check_knows(item.current)?;
        let partition = &self.replica.partition;
        let current = partition.leading().unwrap_or(LeaderEpoch::UNKNOWN);
        let end = partition.high_watermark();
        let found = partition.epochs().end_of(item.asked, current, end);
        // The epoch may be the source's. Its consumer must not conclude that mirrored records were truncated.
        let least = match partition.role().role {
            Role::Mirror => Some(Offset(i64::MAX)),
            _ => partition.role().promotion_offset,
        };
        let none = EpochFound {
            epoch: least.map_or(LeaderEpoch::UNKNOWN, |_| item.asked.min(current)),
            end: least.unwrap_or(Offset(-1)),
        };
        Ok(found.map_or(none, |found| EpochFound {
            epoch: found.epoch,
            end: found.end.max(none.end),
        }))
    }

    pub(crate) fn mirror_standing(&self) -> Result<MirrorStanding> {
        self.check_knows(None)?;
        Ok(self.replica.mirror_standing(self.outside))
    }

    /// The idempotent producers that the partition remembers. As in Kafka, a follower tells what it has applied.
    pub(crate) fn producers(&self) -> Result<Vec<ProducerInfo>> {
        Ok(self.replica.partition.producers().list().collect())
    }

    /// The committed producer state, for the log to keep beside the segments.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            // Right after a restart the state is ahead of what has been applied again.
            index: self.replica.applied.max(self.replica.checkpointed),
            data: self.replica.partition.producers().checkpoint(),
        }
    }

    /// Where a producer's transaction stands.
    pub(crate) fn standing(&self, item: &StandingItem) -> Result<Standing> {
        check_leads(self.replica, self.node)?;
        if !self.replica.partition.is_ready() {
            // What earlier leaders have committed is not known yet. Retriable: it will be soon.
            return Err(Error::NotLeader {
                leader: None,
                epoch: self.replica.leadership.epoch,
            });
        }
        let partition = &self.replica.partition;
        let standing = partition.standing(item.producer, item.epoch);
        match (partition.role().role, standing) {
            (Role::Writable, _) | (Role::Fenced, Standing::Open | Standing::Fenced) => Ok(standing),
            // No transaction starts behind a fence. In a mirror, a producer of the source may have the same id.
            _ => Err(read_only(self.replica)),
        }
    }
}
