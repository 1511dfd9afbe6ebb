//! Reads partitions for fetches, and arms and changes their watches.

use std::sync::Arc;

use corelog_base::{GroupId, Monotonic};
use corelog_tier::TierCache;

use super::shard::Shard;
use crate::api::items::FetchItem;
use crate::api::{FetchSource, FetchedPartition, Isolation, RecordLocation};
use crate::fetch::UNRESERVED_RESPONSE_BYTES_MAX;
use crate::replica::core_env::CoreEnv;
use crate::replica::{PartitionReadOptions, ReplicaReader};
use crate::step::effects::Effects;
use crate::step::job::{FetchJob, Job, PartitionRead};
use crate::step::message::{ReplyTo, ShardFetchRequest, ShardReply};
use crate::step::watch::{
    CarriedRecords, NextRead, NoticeToFill, WatchChange, WatchId, WatchRequest,
};
use crate::{Error, Result};

/// The size at which the estimate of a partition's unread batches stops. A response is full there.
const BACKLOG_BYTES_MAX: u64 = 8 << 20;
/// The most reads for notices in one step. A commit may end the watches of thousands of consumers,
/// whose reads must not all hold the core at once.
const NOTICE_READS_PER_STEP_MAX: usize = 32;
/// The most notices of one core whose records are in transit. With 64 KiB each, they hold 4 MiB
/// while a consumer's core is stalled.
const CARRYING_NOTICES_IN_TRANSIT_MAX: usize = 64;

impl Shard {
    /// Reads the partitions of a fetch, and arms the requested watch of each that may be read to
    /// its end. Both happen in one step, so that no record can arrive unnoticed in between. Reads
    /// from disk go to a job.
    pub(super) fn handle_fetch(
        &mut self,
        reply_to: ReplyTo,
        request: ShardFetchRequest,
        effects: &mut Effects,
    ) {
        let mut parts = Vec::with_capacity(request.reads.len());
        for read in &request.reads {
            if request.source == FetchSource::AnyReplica {
                self.record_follower_read(read.item.group, effects);
            }

            let options = PartitionReadOptions {
                source: request.source,
                isolation: request.isolation,
                min_one_batch: read.min_one_batch,
            };
            let part = self.read_partition(&read.item, options);
            self.counters.fetched_bytes += part.bytes();

            if let Some(watch) = read.watch
                && part.may_reach_end()
            {
                let fetched = match &part {
                    PartitionRead::Done(outcome) => outcome.as_ref().ok(),
                    _ => None,
                };
                self.arm_watch(watch, &read.item, options, fetched);
            }
            parts.push(part);
        }

        let is_done = parts.iter().all(|part| matches!(part, PartitionRead::Done(_)));
        if !is_done {
            effects.jobs.push(Job::Fetch(FetchJob { reply_to, request, parts }));
            return;
        }

        let outcomes = parts
            .into_iter()
            .zip(&request.reads)
            .map(|(part, read)| {
                self.with_backlog(&read.item, request.isolation, part.into_result())
            })
            .collect();
        effects.reply(reply_to, ShardReply::Fetch(outcomes));
    }

    /// Arms the watch that follows the read of `item`. If the read is finished with the result
    /// `fetched`, the watch's notice may carry the next records.
    fn arm_watch(
        &mut self,
        watch: WatchRequest,
        item: &FetchItem,
        options: PartitionReadOptions,
        fetched: Option<&FetchedPartition>,
    ) {
        let next_read = fetched.and_then(|fetched| {
            Some(NextRead {
                carrying_notices_max: watch.carrying_notices_max.checked_sub(1)?,
                offset: fetched.next_offset().unwrap_or(item.offset),
                leader_epoch: item.leader_epoch,
                source: options.source,
            })
        });

        if let Some(replica) = self.replicas.get_mut(&item.group) {
            replica.arm_watch(watch, options.isolation, next_read);
        }
    }

    /// Adds the new records to the notices of this step that may carry them, where that is cheap.
    pub(super) fn fill_notices(&mut self, effects: &mut Effects) {
        let mut notices = std::mem::take(&mut effects.notices_to_fill);
        let mut reads_left = NOTICE_READS_PER_STEP_MAX;
        for mut to_fill in notices.drain(..) {
            if reads_left > 0
                && to_fill.notice.bytes <= UNRESERVED_RESPONSE_BYTES_MAX
                && Arc::strong_count(&self.carrying_notices) <= CARRYING_NOTICES_IN_TRANSIT_MAX
            {
                reads_left -= 1;
                to_fill.notice.carried = self.read_for_notice(&to_fill, effects);
                // A read that has found records has armed the watch again.
                to_fill.notice.has_ended = to_fill.notice.carried.is_none();
            }
            effects.watch_notices.push(to_fill.notice);
        }

        notices.shrink_to(NOTICE_READS_PER_STEP_MAX);
        effects.notices_to_fill = notices;
    }

    /// Runs a consumer's next read, and arms its watch again. Returns `None` and arms nothing,
    /// unless the read finds records in memory and reaches the end of the partition.
    fn read_for_notice(
        &mut self,
        to_fill: &NoticeToFill,
        effects: &mut Effects,
    ) -> Option<CarriedRecords> {
        let NoticeToFill { ref notice, group, isolation, limits, read } = *to_fill;
        let NextRead { offset, leader_epoch, source, carrying_notices_max } = read;
        let item =
            FetchItem { group, offset, leader_epoch, bytes_max: UNRESERVED_RESPONSE_BYTES_MAX };
        let options = PartitionReadOptions { source, isolation, min_one_batch: false };

        let Ok(PartitionRead::Done(Ok(fetched))) = self.reader(group).ok()?.fetch(&item, options)
        else {
            return None;
        };
        if fetched.batches.is_empty() || fetched.has_more {
            return None;
        }

        let watch = WatchRequest {
            id: notice.id,
            generation: notice.generation,
            limits,
            carrying_notices_max,
        };
        self.arm_watch(watch, &item, options, Some(&fetched));
        if source == FetchSource::AnyReplica {
            self.record_follower_read(group, effects);
        }
        Some(CarriedRecords { offset, fetched, _in_transit: Arc::clone(&self.carrying_notices) })
    }

    /// Counts the records of a notice that a fetch of this core has taken.
    pub(crate) fn count_carried_records(&mut self, bytes: u64) {
        self.counters.fetched_bytes += bytes;
    }

    /// Reads one partition of a fetch. Returns records from memory, a plan for a disk read, or an
    /// error.
    pub(crate) fn read_partition(
        &mut self,
        item: &FetchItem,
        options: PartitionReadOptions,
    ) -> PartitionRead {
        let part = self.reader(item.group).and_then(|reader| reader.fetch(item, options));
        if let Err(Error::OffsetOutOfRange { end, .. }) = part
            && item.offset > end
            && !self.has_leader_lease(item.group)
        {
            // Another node may lead by now, and have more records. `OffsetOutOfRange` would make
            // the consumer conclude that the log was truncated.
            return PartitionRead::Done(Err(Error::NotLeader {
                leader: None,
                epoch: self.leadership(item.group).epoch,
            }));
        }

        let outcome = match part {
            Ok(PartitionRead::Done(Ok(fetched))) if fetched.is_downloading() => {
                let cache = self.tier_cache.get_or_insert_with(|| new_tier_cache(&self.env));
                let replica = &self.replicas[&item.group];
                let reader = ReplicaReader { replica, node: self.env.node, env: &self.env };
                reader.fetch_from_cache(cache, item, options, fetched)
            }
            local => local,
        };
        outcome.unwrap_or_else(|error| PartitionRead::Done(Err(error)))
    }

    /// Adds to a finished read the estimated size of the batches that it has left unread, and the
    /// exact size of the first if that is in memory.
    pub(crate) fn with_backlog(
        &self,
        item: &FetchItem,
        isolation: Isolation,
        outcome: Result<FetchedPartition>,
    ) -> Result<FetchedPartition> {
        let mut fetched = outcome?;
        if !fetched.has_more && !fetched.is_downloading() {
            return Ok(fetched);
        }

        if fetched.location != RecordLocation::Local {
            fetched.backlog_bytes = BACKLOG_BYTES_MAX;
            return Ok(fetched);
        }

        let log = &self.env.log;
        let from = fetched.next_offset().unwrap_or(item.offset);
        fetched.backlog_bytes = log.estimate_bytes_from(item.group, from, BACKLOG_BYTES_MAX);
        if fetched.next_batch_bytes.is_none() {
            let unread = from..fetched.read_end(isolation);
            fetched.next_batch_bytes = log.first_batch_bytes(item.group, unread);
        }
        Ok(fetched)
    }

    /// Narrows or cancels watches on the partitions of this core.
    pub(crate) fn change_watches(
        &mut self,
        watches: &[(GroupId, WatchId)],
        change: WatchChange,
        effects: &mut Effects,
    ) {
        for (group, id) in watches {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.change_watch(*id, change, effects);
            }
        }
    }

    /// Makes all fetches that watch a partition read it again.
    pub(crate) fn end_watches(&mut self, group: GroupId, effects: &mut Effects) {
        if let Some(replica) = self.replicas.get_mut(&group) {
            replica.end_watches(effects);
        }
    }

    /// Returns the cache of downloads, and creates it at the first call.
    pub(crate) fn tier_cache(&mut self) -> &mut TierCache {
        self.tier_cache.get_or_insert_with(|| new_tier_cache(&self.env))
    }

    /// Frees the cached ranges that have expired or can no longer be read, and wakes the
    /// fetches that wait for memory.
    pub(crate) fn tick_tier_cache(&mut self, now: Monotonic, effects: &mut Effects) {
        let Some(cache) = &mut self.tier_cache else {
            return;
        };

        let waiting_groups = cache.tick(now, |source| {
            let partition = self.replicas.get(&source.group)?.partition();
            if partition.leading_epoch() != Some(source.epoch) {
                return None;
            }
            Some(partition.topic_start())
        });

        for group in waiting_groups {
            self.end_watches(group, effects);
        }
    }
}

#[cold]
fn new_tier_cache(env: &CoreEnv) -> Box<TierCache> {
    Box::new(TierCache::new(&env.tier_options))
}
