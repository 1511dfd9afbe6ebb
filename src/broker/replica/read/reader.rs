//! The read-only requests of a replica: fetches, offset lookups, and queries of producer state.

use corelog_base::{LeaderEpoch, MirrorPartitionStatus, MirrorRole, NodeId, Offset, TimestampMs};
use corelog_log::{BatchRead, Checkpoint, ReadPlan};
use corelog_partition::AbortedTransaction;

use crate::api::items::{EpochLookupItem, FetchItem, ListOffsetItem, TransactionStatusItem};
use crate::api::{
    EpochLookupResult, FetchSource, FetchedPartition, Isolation, OffsetLookupResult, OffsetQuery,
    ProducerInfo, ProducerTransactionStatus, RecordLocation,
};
use crate::replica::{ReadRange, Replica, ReplicaEnv};
use crate::step::job::{OffsetLookup, PartitionRead};
use crate::{Error, Result};

/// Aborted transactions that were read from spill files, keyed by the offset that names each file.
pub(crate) type LoadedSpillFiles = std::collections::BTreeMap<Offset, Vec<AbortedTransaction>>;

/// The result of looking up the aborted transactions that overlap fetched batches.
pub(crate) enum FetchWithAborted {
    /// The fetch result lists all aborted transactions that the consumer needs.
    Complete(FetchedPartition),
    /// Spill files must be read first, because they list more aborted transactions.
    NeedsSpillFiles {
        fetched: FetchedPartition,
        /// The offsets that name the files.
        files: Vec<Offset>,
    },
}

/// Read-only access to one replica, which serves fetches and other queries.
pub(crate) struct ReplicaReader<'a> {
    pub(crate) replica: &'a Replica,
    /// The id of the local node.
    pub(crate) node: NodeId,
    /// The core's clocks and log.
    pub(crate) env: &'a dyn ReplicaEnv,
}

/// The options of a fetch request as they apply to one of its partitions.
#[derive(Clone, Copy)]
pub(crate) struct PartitionReadOptions {
    /// Whether a follower may serve the fetch, and whether it may read hidden records.
    pub(crate) source: FetchSource,
    pub(crate) isolation: Isolation,
    /// Whether the first batch is returned even if it exceeds the size limit.
    pub(crate) min_one_batch: bool,
}

impl ReplicaReader<'_> {
    /// Fetches batches from this partition. Returns them if they are in memory, or else a plan for
    /// the disk. Below the local start it returns [`RecordLocation::Downloading`], and the shard
    /// adds the batches from its cache.
    ///
    /// A mirror's consumer may bring its offset and epoch from the source. So a mirror lets a fetch
    /// beyond its end wait.
    ///
    /// # Errors
    /// If this replica may not serve the fetch, the leader epoch doesn't match, the offset is out
    /// of range, or the log has failed.
    pub(crate) fn fetch(
        &self,
        item: &FetchItem,
        options: PartitionReadOptions,
    ) -> Result<PartitionRead> {
        let is_follower_read =
            options.source == FetchSource::AnyReplica && self.replica.is_follower();
        self.check_readable(item.leader_epoch, is_follower_read)?;

        let partition = &self.replica.partition;
        let start = match options.source {
            // A standby that follows deletions trims its log as soon as it has passed the records.
            FetchSource::ReverseMirror => {
                item.offset.clamp(partition.topic_start(), partition.visible_start())
            }
            FetchSource::Leader | FetchSource::AnyReplica => partition.visible_start(),
        };
        let end = partition.high_watermark();
        let fetched = FetchedPartition {
            high_watermark: end,
            last_stable: partition.last_stable().max(start),
            log_start: start,
            ..FetchedPartition::default()
        };

        // A new leader's high watermark is not current until an entry of its term commits. The same
        // holds just after a leader transfer. Both take milliseconds, and an error would make the
        // client back off for longer.
        if !partition.is_ready() && !is_follower_read {
            return Ok(PartitionRead::Done(Ok(FetchedPartition {
                unready_epoch: Some(self.replica.leadership.epoch),
                ..fetched
            })));
        }

        if is_follower_read && item.offset > end {
            // The follower may lag. Only the leader can decide that the offset is out of range.
            if item.offset > self.env.log_end(item.group) {
                return Err(Error::OffsetNotAvailable);
            }
            // Only the commit index is missing, which a follower with readers gets promptly. An
            // error would make the client back off, and return to the leader.
            return Ok(PartitionRead::Done(Ok(fetched)));
        }
        // A consumer that comes from the source may be ahead of its mirror, and waits.
        let is_beyond_end =
            item.offset > self.replica.next_record_offset() && !partition.role().uses_source_ids();
        if item.offset < start || is_beyond_end {
            return Err(Error::OffsetOutOfRange { start, end });
        }

        if item.offset < partition.local_start() {
            // Only the leader reads from the bucket.
            if is_follower_read {
                return Err(Error::OffsetNotAvailable);
            }
            return Ok(PartitionRead::Done(Ok(FetchedPartition {
                location: RecordLocation::Downloading,
                ..fetched
            })));
        }

        let read_end = fetched.read_end(options.isolation);
        if item.offset >= read_end {
            if read_end < end {
                // On a failed replica, the open transaction will never end. Report the failure
                // instead of letting the consumer wait.
                self.replica.check_health()?;
            }
            return Ok(PartitionRead::Done(Ok(fetched)));
        }

        let bytes_max = item.bytes_max;
        if bytes_max == 0 && !options.min_one_batch {
            let fetched = fetched.with_batches(Vec::new(), read_end, false);
            return Ok(PartitionRead::Done(Ok(fetched)));
        }

        let range = ReadRange {
            from: item.offset,
            end: read_end,
            // The log counts in 32 bits; more than that is left for the next fetch.
            bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            min_one_batch: options.min_one_batch,
        };
        self.read_batches(item, options.isolation, range, fetched)
    }

    /// Reads `range` into `fetched`. Returns a plan instead if the batches or their aborted
    /// transactions are on disk.
    fn read_batches(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        range: ReadRange,
        fetched: FetchedPartition,
    ) -> Result<PartitionRead> {
        let group = self.replica.assignment.group;
        let batches = match self.env.read(group, range) {
            Ok(BatchRead::Ready(batches)) => batches,
            Ok(BatchRead::Disk(plan)) => return Ok(PartitionRead::NeedsDisk { fetched, plan }),
            Err(error) => return Err(self.map_read_error(Some(item.offset), &error)),
        };

        let fetched = fetched.with_batches(batches, range.end, range.min_one_batch);
        match self.attach_aborted(item, isolation, fetched, &LoadedSpillFiles::new())? {
            FetchWithAborted::Complete(fetched) => Ok(PartitionRead::Done(Ok(fetched))),
            FetchWithAborted::NeedsSpillFiles { fetched, .. } => Ok(PartitionRead::NeedsAborted {
                fetched,
                compacted_end: self.env.compacted_end(group),
                plan: ReadPlan {
                    group,
                    from: range.from,
                    end: range.end,
                    bytes_max: range.bytes_max,
                    at_least_one: range.min_one_batch,
                },
            }),
        }
    }

    /// Checks that this replica may serve a fetch with the client's leader epoch, as leader or as
    /// follower.
    fn check_readable(&self, epoch: Option<LeaderEpoch>, is_follower_read: bool) -> Result<()> {
        if is_follower_read {
            // A failed follower receives no new records.
            self.replica.check_health()?;
        }

        // During a leader transfer, the fetch waits until it can be redirected to the new leader.
        if self.replica.awaits_new_leader() {
            return Ok(());
        }

        if !is_follower_read {
            self.replica.check_is_leader(self.node)?;
        }
        self.check_epoch(epoch)
    }

    /// Compares the client's leader epoch with the current one. An older epoch fails with
    /// `EpochFenced`, and a newer one with the retriable `EpochUnknown`.
    fn check_epoch(&self, client_epoch: Option<LeaderEpoch>) -> Result<()> {
        let leading = self.replica.partition.leading_epoch();
        let current = leading.unwrap_or(self.replica.leadership.epoch);
        match client_epoch {
            Some(client_epoch) if client_epoch < current => Err(Error::EpochFenced),
            Some(client_epoch) if client_epoch > current => Err(Error::EpochUnknown),
            _ => Ok(()),
        }
    }

    /// Whether `offset` lies between the topic start and the local start.
    pub(crate) fn is_only_in_bucket(&self, offset: Offset) -> bool {
        let partition = &self.replica.partition;
        (partition.topic_start()..partition.local_start()).contains(&offset)
    }

    /// Returns the error for a disk read from `offset`, if the local start has passed it meanwhile.
    /// Only deleted records are out of range, because consumers jump on that error.
    fn overtaken_error(&self, offset: Offset) -> Option<Error> {
        let partition = &self.replica.partition;
        if offset >= partition.local_start() {
            None
        } else if self.is_only_in_bucket(offset) {
            Some(Error::OffsetNotAvailable)
        } else {
            Some(Error::OffsetOutOfRange {
                start: partition.visible_start(),
                end: partition.high_watermark(),
            })
        }
    }

    /// Converts a log's read error into the client's error. That is `Storage` or `ReadFailed`,
    /// unless the local start has passed `from` meanwhile.
    pub(crate) fn map_read_error(&self, from: Option<Offset>, error: &corelog_log::Error) -> Error {
        if let Some(from) = from
            && let Some(overtaken) = self.overtaken_error(from)
        {
            return overtaken;
        }

        Error::from_read(error)
    }

    /// Adds to a `read_committed` fetch result the aborted transactions that overlap its batches.
    ///
    /// `loaded_files` has the spill files read so far. Compaction must not have reached the batches
    /// since they were read.
    ///
    /// # Errors
    /// If the local start passed the offset or the replica was rebuilt while the disk was read.
    /// The list of aborted transactions may be incomplete then.
    pub(crate) fn attach_aborted(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        mut fetched: FetchedPartition,
        loaded_files: &LoadedSpillFiles,
    ) -> Result<FetchWithAborted> {
        if isolation != Isolation::Committed {
            return Ok(FetchWithAborted::Complete(fetched));
        }
        let Some(end) = fetched.next_offset() else {
            return Ok(FetchWithAborted::Complete(fetched));
        };

        let partition = &self.replica.partition;
        if let Some(error) = self.overtaken_error(item.offset) {
            return Err(error);
        }
        if end > partition.last_stable() {
            // The replica was rebuilt while the disk was read, and has not applied these
            // transactions yet.
            return Err(Error::OffsetNotAvailable);
        }

        let aborted_index = partition.producers().aborted();
        let files: Vec<Offset> = aborted_index.overlapping_file_names(item.offset, end).collect();
        if files.iter().any(|name| !loaded_files.contains_key(name)) {
            return Ok(FetchWithAborted::NeedsSpillFiles { fetched, files });
        }

        fetched.aborted = partition.aborted_transactions(item.offset, end);
        let spilled = files.iter().filter_map(|name| loaded_files.get(name)).flatten();
        fetched.aborted.extend(spilled);
        fetched.aborted.sort_unstable_by_key(|aborted| aborted.first_offset);

        // Omit compacted transactions, whose records and markers are gone. Without the marker, a
        // consumer would treat the producer's later records as aborted too.
        let compacted = self.env.compacted_end(self.replica.assignment.group);
        fetched.aborted.retain(|aborted| aborted.marker_offset >= compacted);

        Ok(FetchWithAborted::Complete(fetched))
    }

    /// Handles ListOffsets for this partition. A query by timestamp returns a search to run on
    /// disk.
    pub(crate) fn list_offset(&self, item: &ListOffsetItem) -> Result<OffsetLookup> {
        self.check_ready_leader(item.leader_epoch)?;

        let group = item.group;
        let partition = &self.replica.partition;
        let start = partition.visible_start();
        let end = match item.isolation {
            Isolation::Uncommitted => partition.high_watermark(),
            Isolation::Committed => partition.last_stable().max(start),
        };

        let resolved = |offset: Offset, epoch: Option<LeaderEpoch>| {
            OffsetLookup::Done(Ok(OffsetLookupResult {
                offset,
                timestamp: TimestampMs::NONE,
                epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN),
            }))
        };
        // Only a footer has the epoch of a tiered offset, and these queries need no bucket.
        let with_local_epoch = |offset: Offset| {
            if offset < partition.local_start() {
                return resolved(offset, None);
            }
            let epoch = partition.epochs().epoch_at(offset);
            resolved(offset, epoch.or(partition.leading_epoch()))
        };

        let is_tiered = self.replica.assignment.settings.tiering.is_enabled;
        let tier_state = if is_tiered { partition.tier_state() } else { None };
        let no_match = OffsetLookup::Done(Ok(OffsetLookupResult::NONE));

        Ok(match item.query {
            OffsetQuery::Latest => resolved(end, partition.leading_epoch()),
            OffsetQuery::Earliest => with_local_epoch(start),
            OffsetQuery::EarliestLocal => with_local_epoch(partition.local_start().max(start)),
            OffsetQuery::LatestTiered => match tier_state.and_then(|state| state.rows().last()) {
                Some(row) => with_local_epoch(row.end.plus(-1)),
                None => no_match,
            },
            OffsetQuery::EarliestPendingUpload => match tier_state {
                Some(state) => with_local_epoch(state.uploaded_end().max(start)),
                None => no_match,
            },
            OffsetQuery::AtTime(time) => OffsetLookup::AtTime { group, time, offsets: start..end },
            OffsetQuery::MaxTimestamp => OffsetLookup::MaxTimestamp { group, offsets: start..end },
        })
    }

    /// Checks that this replica leads in the client's leader epoch, and that its high watermark is
    /// current.
    fn check_ready_leader(&self, leader_epoch: Option<LeaderEpoch>) -> Result<()> {
        self.replica.check_is_leader(self.node)?;
        self.check_epoch(leader_epoch)?;
        if self.replica.partition.is_ready() { Ok(()) } else { Err(Error::OffsetNotAvailable) }
    }

    /// Handles OffsetForLeaderEpoch: returns the end offset of the requested leader epoch.
    ///
    /// For any epoch, a mirror returns `i64::MAX`, and a promoted partition at least its promotion
    /// offset.
    pub(crate) fn epoch_end(&self, item: &EpochLookupItem) -> Result<EpochLookupResult> {
        self.check_ready_leader(item.current_epoch)?;

        let partition = &self.replica.partition;
        let current = partition.leading_epoch().unwrap_or(LeaderEpoch::UNKNOWN);
        let high_watermark = partition.high_watermark();
        let epoch_end =
            partition.epochs().end_offset_for(item.requested_epoch, current, high_watermark);

        // The epoch may be the source's. Its consumer must not conclude that mirrored records were
        // truncated.
        let end_min = match partition.role().role {
            MirrorRole::Mirror => Some(Offset(i64::MAX)),
            _ => partition.role().promotion_offset,
        };

        let no_offset = Offset(-1);
        let (epoch, end) = match (epoch_end, end_min) {
            (Some(found), _) => (found.epoch, found.end.max(end_min.unwrap_or(no_offset))),
            // This log doesn't know the epoch, which may still be one of the source's.
            (None, Some(end_min)) => (item.requested_epoch.min(current), end_min),
            (None, None) => (LeaderEpoch::UNKNOWN, no_offset),
        };
        Ok(EpochLookupResult { epoch, end })
    }

    /// Returns the partition's mirror status. Fails unless the replica is a ready leader.
    pub(crate) fn mirror_status(&self) -> Result<MirrorPartitionStatus> {
        self.check_ready_leader(None)?;
        Ok(self.replica.mirror_status(self.env))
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
            index: self.replica.applied_index.max(self.replica.checkpoint_index),
            data: self.replica.partition.producers().checkpoint(),
        }
    }

    /// Returns whether a producer has an open transaction in this partition, or is fenced.
    pub(crate) fn transaction_status(
        &self,
        item: &TransactionStatusItem,
    ) -> Result<ProducerTransactionStatus> {
        self.replica.check_is_leader(self.node)?;
        if !self.replica.partition.is_ready() {
            // The entries of earlier leaders may not be applied yet. They soon will be, so the
            // error is retriable.
            return Err(Error::NotLeader { leader: None, epoch: self.replica.leadership.epoch });
        }

        let partition = &self.replica.partition;
        let status = partition.transaction_status(item.producer, item.epoch);
        match (partition.role().role, status) {
            (MirrorRole::Writable, _)
            | (
                MirrorRole::Fenced,
                ProducerTransactionStatus::Open | ProducerTransactionStatus::Fenced,
            ) => Ok(status),
            // No transaction may start in a fenced partition. In a mirror, a producer of the source
            // may have the same id.
            _ => Err(self.replica.read_only_error()),
        }
    }
}
