//! The read-only requests of a replica: fetches, offset lookups, and queries of producer state.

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

/// Aborted transactions that were read from spill files, keyed by the offset that names each file.
pub(crate) type ReadAside/*>LoadedSpillFiles*/ = std::collections::BTreeMap<Offset, Vec<Aborted>>;

/// The result of looking up the aborted transactions that overlap fetched batches.
pub(crate) enum Named/*>FetchWithAborted*/ {
    /// The fetch result lists all aborted transactions that the consumer needs.
    All/*>Complete*/(Fetched),
    /// The spill files named by these offsets must be read first, because they list more aborted
    /// transactions.
    Missing/*>NeedsSpillFiles*/(Fetched, Vec<Offset>),
}

/// Read-only access to one replica, which serves fetches and other queries.
pub(crate) struct Reader/*>ReplicaReader*/<'a> {
    pub(crate) replica: &'a Replica,
    /// The id of the local node.
    pub(crate) node: NodeId,
    /// The core's clocks and log.
    pub(crate) outside/*>env*/: &'a dyn Outside,
}

/// The options of a fetch request as they apply to one of its partitions.
#[derive(Clone, Copy)]
pub(crate) struct Share/*>PartitionReadOptions*/ {
    /// Whether a follower may serve the fetch, and whether it may read hidden records.
    pub(crate) source: Source,
    pub(crate) isolation: Isolation,
    /// The part of the request's size limit that this partition may use.
    pub(crate) bytes_max: u64,
    /// Whether the first batch is returned even if it exceeds the size limit.
    pub(crate) is_first/*>min_one_batch*/: bool,
}

impl Reader<'_> {
    /// Fetches batches from this partition. Returns them if they are in memory, or else a plan for
    /// the disk.
    ///
    /// # Errors
    /// If this replica may not serve the fetch, the leader epoch doesn't match, the offset is out
    /// of range, or the log has failed.
    pub(crate) fn fetch(&self, item: &FetchItem, options: Share) -> Result<Part> {
        let is_follower_read = options.source == Source::AnyCopy && follows(self.replica);
        self.may_read(item.leader_epoch, is_follower_read)?;
        let partition = &self.replica.partition;
        let start = match options.source {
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
        // A new leader's high watermark is not current until an entry of its term commits. The same
        // holds just after a leader transfer. Both take milliseconds, and an error would make the
        // client back off for longer.
        if !partition.is_ready() && !is_follower_read {
            let unready = Some(self.replica.leadership.epoch);
            return Ok(Part::Done(Ok(Fetched { unready, ..fetched })));
        }
        if is_follower_read && item.offset > end {
            // The follower may lag. Only the leader can decide that the offset is out of range.
            return Err(Error::OffsetNotAvailable);
        }
        // A consumer that comes from the source may be ahead of its mirror, and waits.
        let is_beyond_end = item.offset > partition.next_offset() && !partition.role().is_foreign();
        if item.offset < start || is_beyond_end {
            return Err(Error::OffsetOutOfRange { start, end });
        }
        let read_end = match options.isolation {
            Isolation::Uncommitted => end,
            Isolation::Committed => fetched.last_stable,
        };
        if item.offset >= read_end {
            if read_end < end {
                // On a failed replica, the open transaction will never end. Report the failure
                // instead of letting the consumer wait.
                self.replica.check_health()?;
            }
            return Ok(Part::Done(Ok(fetched)));
        }
        let bytes_max = item.bytes_max.min(options.bytes_max);
        if bytes_max == 0 && !options.is_first {
            let fetched = fetched.filled(Vec::new(), read_end, false);
            return Ok(Part::Done(Ok(fetched)));
        }
        let range = ReadRange {
            from: item.offset,
            upto: read_end,
            // The log counts in 32 bits; more than that is left for the next fetch.
            bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            first_whole: options.is_first,
        };
        self.read(item, options.isolation, range, fetched)
    }

    /// Reads `range` into `fetched`. Returns a plan instead if the batches or their aborted
    /// transactions are on disk.
    fn read/*>read_batches*/(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        range: ReadRange,
        fetched: Fetched,
    ) -> Result<Part> {
        let group = self.replica.assigned.group;
        let read_end = range.upto;
        let read = self.outside.read(group, range);
        match read.map_err(|error| self.failed(Some(item.offset), &error))? {
            Read::Disk(plan) => Ok(Part::Disk { fetched, plan }),
            Read::Ready(batches) => {
                let fetched = fetched.filled(batches, read_end, range.first_whole);
                let lookup = self.name_aborted(item, isolation, fetched, &ReadAside::new())?;
                Ok(match lookup {
                    Named::All(fetched) => Part::Done(Ok(fetched)),
                    Named::Missing(fetched, _) => Part::Unnamed {
                        fetched,
                        compacted: self.outside.compacted_upto(group),
                        plan: ReadPlan {
                            group,
                            from: range.from,
                            upto: read_end,
                            bytes_max: range.bytes_max,
                            first_whole: range.first_whole,
                        },
                    },
                })
            }
        }
    }

    /// Checks that this replica may serve a fetch with the client's leader epoch, as leader or as
    /// follower.
    fn may_read/*>check_readable*/(&self, epoch: Option<LeaderEpoch>, is_follower_read: bool) -> Result<()> {
        if is_follower_read {
            // A failed follower receives no new records.
            self.replica.check_health()?;
        }
        // During a leader transfer, the fetch waits until it can be redirected to the new leader.
        if awaits_leader(self.replica) {
            return Ok(());
        }
        if !is_follower_read {
            check_leads(self.replica, self.node)?;
        }
        self.check_epoch(epoch)
    }

    /// Compares the client's leader epoch with the current one. An older epoch fails with
    /// `EpochFenced`, and a newer one with the retriable `EpochUnknown`.
    fn check_epoch(&self, client_epoch: Option<LeaderEpoch>) -> Result<()> {
        let leading = self.replica.partition.leading();
        let current = leading.unwrap_or(self.replica.leadership.epoch);
        match client_epoch {
            Some(client_epoch) if client_epoch < current => Err(Error::EpochFenced),
            Some(client_epoch) if client_epoch > current => Err(Error::EpochUnknown),
            _ => Ok(()),
        }
    }

    /// Converts a log's read error into the client's error: `OffsetOutOfRange` if the log start has
    /// passed `from` meanwhile, or else `Storage`.
    pub(crate) fn failed/*>map_read_error*/(&self, from: Option<Offset>, error: &corelog_log::Error) -> Error {
        let partition = &self.replica.partition;
        let start = partition.visible_start();
        let end = partition.high_watermark();
        if from.is_some_and(|from| from < partition.log_start()) {
            Error::OffsetOutOfRange { start, end }
        } else {
            Error::Storage(error.to_string())
        }
    }

    /// Adds to a `read_committed` fetch result the aborted transactions that overlap its batches.
    ///
    /// `loaded_files` has the spill files read so far. Compaction must not have reached the batches
    /// since they were read.
    ///
    /// # Errors
    /// If the log start passed the offset or the replica was rebuilt while the disk was read. The
    /// list of aborted transactions may be incomplete then.
    pub(crate) fn name_aborted/*>attach_aborted*/(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        mut fetched: Fetched,
        loaded_files: &ReadAside,
    ) -> Result<Named> {
        let Some(end) = fetched.end().filter(|_| isolation == Isolation::Committed) else {
            return Ok(Named::All(fetched));
        };
        let partition = &self.replica.partition;
        let start = partition.log_start();
        let high_watermark = partition.high_watermark();
        if item.offset < start {
            return Err(Error::OffsetOutOfRange { start, end: high_watermark });
        }
        if end > partition.last_stable() {
            // The replica was rebuilt while the disk was read, and has not applied these
            // transactions yet.
            return Err(Error::OffsetNotAvailable);
        }
        let aborted_index = partition.producers().aborted();
        let files: Vec<Offset> = aborted_index.aside_within(item.offset, end).collect();
        if files.iter().any(|name| !loaded_files.contains_key(name)) {
            return Ok(Named::Missing(fetched, files));
        }
        fetched.aborted = partition.aborted(item.offset, end);
        let spilled = files.iter().filter_map(|name| loaded_files.get(name)).flatten();
        fetched.aborted.extend(spilled);
        fetched
            .aborted
            .sort_unstable_by_key(|aborted| aborted.first);
        // Omit compacted transactions, whose records and markers are gone. Without the marker, a
        // consumer would treat the producer's later records as aborted too.
        let compacted = self.outside.compacted_upto(self.replica.assigned.group);
        fetched.aborted.retain(|aborted| aborted.last >= compacted);
        Ok(Named::All(fetched))
    }

    /// Handles ListOffsets for this partition. A query by timestamp returns a search to run on
    /// disk.
    pub(crate) fn offset/*>list_offset*/(&self, item: &OffsetItem) -> Result<Sought> {
        self.check_knows(item.leader_epoch)?;
        let group = item.group;
        let partition = &self.replica.partition;
        let start = partition.visible_start();
        let end = match item.isolation {
            Isolation::Uncommitted => partition.high_watermark(),
            Isolation::Committed => partition.last_stable().max(start),
        };
        let resolved = |offset: Offset, epoch: Option<LeaderEpoch>| {
            Sought::Known(Ok(OffsetFound {
                offset,
                timestamp: TimestampMs::NONE,
                epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN),
            }))
        };
        Ok(match item.query {
            OffsetQuery::Latest => resolved(end, partition.leading()),
            OffsetQuery::Earliest | OffsetQuery::EarliestLocal => {
                let epoch = partition.epochs().at(start).or(partition.leading());
                resolved(start, epoch)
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

    /// Checks that this replica leads in the client's leader epoch, and that its high watermark is
    /// current.
    fn check_knows/*>check_ready_leader*/(&self, leader_epoch: Option<LeaderEpoch>) -> Result<()> {
        check_leads(self.replica, self.node)?;
        self.check_epoch(leader_epoch)?;
        if self.replica.partition.is_ready() {
            Ok(())
        } else {
            Err(Error::OffsetNotAvailable)
        }
    }

    /// Handles OffsetForLeaderEpoch: returns the end offset of the requested leader epoch.
    pub(crate) fn epoch_end(&self, item: &EpochItem) -> Result<EpochFound> {
        self.check_knows(item.current)?;
        let partition = &self.replica.partition;
        let current = partition.leading().unwrap_or(LeaderEpoch::UNKNOWN);
        let end = partition.high_watermark();
        let epoch_end = partition.epochs().end_of(item.asked, current, end);
        // The epoch may be the source's. Its consumer must not conclude that mirrored records were truncated.
        let end_min = match partition.role().role {
            Role::Mirror => Some(Offset(i64::MAX)),
            _ => partition.role().promotion_offset,
        };
        let fallback = EpochFound {
            epoch: end_min.map_or(LeaderEpoch::UNKNOWN, |_| item.asked.min(current)),
            end: end_min.unwrap_or(Offset(-1)),
        };
        Ok(epoch_end.map_or(fallback, |epoch_end| EpochFound {
            epoch: epoch_end.epoch,
            end: epoch_end.end.max(fallback.end),
        }))
    }

    /// Returns the partition's mirror status. Fails unless the replica is a ready leader.
    pub(crate) fn mirror_standing/*>mirror_status*/(&self) -> Result<MirrorStanding> {
        self.check_knows(None)?;
        Ok(self.replica.mirror_standing(self.outside))
    }

    /// Returns the partition's idempotent producers. As in Kafka, a follower reports the state that
    /// it has applied.
    pub(crate) fn producers(&self) -> Result<Vec<ProducerInfo>> {
        Ok(self.replica.partition.producers().list().collect())
    }

    /// Returns a checkpoint of the committed producer state, which the log stores beside the
    /// segments.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            // Right after a restart, the restored state is ahead of the entries that were applied
            // again.
            index: self.replica.applied.max(self.replica.checkpointed),
            data: self.replica.partition.producers().checkpoint(),
        }
    }

    /// Returns whether a producer has an open transaction in this partition, or is fenced.
    pub(crate) fn standing/*>transaction_status*/(&self, item: &StandingItem) -> Result<Standing> {
        check_leads(self.replica, self.node)?;
        if !self.replica.partition.is_ready() {
            // The entries of earlier leaders may not be applied yet. They soon will be, so the
            // error is retriable.
            return Err(Error::NotLeader {
                leader: None,
                epoch: self.replica.leadership.epoch,
            });
        }
        let partition = &self.replica.partition;
        let status = partition.standing(item.producer, item.epoch);
        match (partition.role().role, status) {
            (Role::Writable, _) | (Role::Fenced, Standing::Open | Standing::Fenced) => Ok(status),
            // No transaction may start in a fenced partition. In a mirror, a producer of the source
            // may have the same id.
            _ => Err(read_only(self.replica)),
        }
    }
}
