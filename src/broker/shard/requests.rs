//! Handles requests on the core that owns their partitions. Each item goes to its replica, and one
//! reply is sent once all items have an outcome.

use corelog_base::{GroupId, LeaderEpoch, LogIndex, Monotonic, Offset, TimestampMs};
use corelog_cluster::Durability;
use corelog_coordinator::transactions::TxnRequest;
use corelog_coordinator::{CoordinatorRequest, ProducerIdAndEpoch, groups};
use corelog_partition::AppendOrigin;

use super::fetches::handle_fetch;
use super::low_disk::handle_low_disk;
use super::repairs::run_repair_step;
use super::shard::Shard;
use crate::api::items::{ListOffsetItem, MarkerItem, TrimItem};
use crate::api::{Acks, PartitionSize, ProducedBatch};
use crate::remote::SegmentRequest;
use crate::repair::{force, scrub};
use crate::replica::{
    Appender, BatchAppend, ReplicaEvent, ReplicaReader, check_transactional_offsets,
};
use crate::status::tier_owner::OwnerCheck;
use crate::step::effects::Effects;
use crate::step::job::{Job, ListOffsetsJob, OffsetLookup, ServeSegmentJob};
use crate::step::message::{
    ReplyTo, ShardCoordinatorRequest, ShardMirrorRequest, ShardProduceRequest, ShardReply,
    ShardRequest,
};
use crate::step::open_requests::RequestItemId;
use crate::view::routing::build_witness_report;
use crate::{Error, Outcomes, Result};

/// Handles a request from a listener of any core. The reply is sent at once, or when the request's
/// work has finished.
pub(crate) fn handle_request(
    shard: &mut Shard,
    reply_to: ReplyTo,
    request: ShardRequest,
    effects: &mut Effects,
) {
    let reply = match request {
        ShardRequest::Produce(visit) => return produce(shard, reply_to, visit, effects),
        ShardRequest::Mirror(visit) => return append_mirrored(shard, reply_to, visit, effects),
        ShardRequest::Fetch(visit) => return handle_fetch(shard, reply_to, visit, effects),
        ShardRequest::ListOffsets(items) => return list_offsets(shard, reply_to, &items, effects),
        ShardRequest::Trim(items) => return delete_records(shard, reply_to, items, effects),
        ShardRequest::WriteMarkers(items) => return write_markers(shard, reply_to, items, effects),
        ShardRequest::Admin(request) => {
            return shard.handle_admin_request(reply_to, request, effects);
        }
        ShardRequest::Coordinate(visit) => return coordinate(shard, reply_to, visit, effects),
        ShardRequest::Segment(group, part) => return serve_segment(reply_to, group, part, effects),
        ShardRequest::AwaitMetadata(index, deadline) => {
            return await_metadata(shard, reply_to, index, deadline, effects);
        }
        ShardRequest::EpochEnds(items) => ShardReply::EpochEnds(query_each(
            shard,
            &items,
            |item| item.group,
            |reader, item| reader.epoch_end(item),
        )),
        ShardRequest::TransactionStatuses(items) => ShardReply::TransactionStatuses(query_each(
            shard,
            &items,
            |item| item.group,
            |reader, item| reader.transaction_status(item),
        )),
        ShardRequest::DescribeProducers(groups) => ShardReply::DescribeProducers(query_each(
            shard,
            &groups,
            |group| *group,
            |reader, _| reader.producers(),
        )),
        ShardRequest::MirrorStatuses(groups) => ShardReply::MirrorStatuses(query_each(
            shard,
            &groups,
            |group| *group,
            |reader, _| reader.mirror_status(),
        )),
        ShardRequest::Witness(lost) => {
            ShardReply::Witness(build_witness_report(&shard.view(), &lost))
        }
        ShardRequest::LowDisk(request) => handle_low_disk(shard, request, effects),
        ShardRequest::PartitionSizes => ShardReply::PartitionSizes(partition_sizes(shard)),
        ShardRequest::Health => return effects.jobs.push(Job::ReportHealth(reply_to)),
        ShardRequest::TierStatus => return effects.jobs.push(Job::ReportTierStatus(reply_to)),
        ShardRequest::TierCheck(check) => {
            return effects.jobs.push(Job::CheckTier(check, reply_to));
        }
        ShardRequest::Quorum => ShardReply::Quorum(shard.describe_quorum()),
        ShardRequest::TierOwnership(check) => tier_ownership(shard, check.as_deref()),
        ShardRequest::RemainingReplica(group) => ShardReply::RemainingReplica(
            force::remaining_replica(&shard.view(), &shard.site.log, group),
        ),
        ShardRequest::Inspect(group, inspection) => {
            return run_repair_step(shard, effects, |cx| {
                scrub::handle_inspection(cx, reply_to, group, inspection)
            });
        }
    };
    effects.reply(reply_to, reply);
}

/// Starts the job that reads a part of a replica's files, and sends the reply.
fn serve_segment(
    reply_to: ReplyTo,
    group: GroupId,
    request: SegmentRequest,
    effects: &mut Effects,
) {
    effects.jobs.push(Job::ServeSegment(ServeSegmentJob {
        reply_to,
        group,
        request,
    }));
}

/// Records a check of the owner tokens, if any, and returns the node's ownership after it.
fn tier_ownership(shard: &mut Shard, check: Option<&OwnerCheck>) -> ShardReply {
    if let Some(check) = check {
        shard.tier_owner.record_check(check);
    }
    ShardReply::TierOwnership(shard.tier_owner.ownership())
}

/// Passes a wait for the metadata log's `index` to the controller, which sends the reply.
fn await_metadata(
    shard: &mut Shard,
    reply_to: ReplyTo,
    index: LogIndex,
    deadline: Monotonic,
    effects: &mut Effects,
) {
    let Some(controller) = &mut shard.controller else {
        unreachable!("only the metadata core receives this request");
    };
    controller.wait_for_index(reply_to, index, deadline, effects);
}

/// Runs a read-only `query` on the replica of each item, and returns one outcome per item.
fn query_each<I, T>(
    shard: &Shard,
    items: &[I],
    group_of: impl Fn(&I) -> GroupId,
    query: impl Fn(ReplicaReader<'_>, &I) -> Result<T>,
) -> Outcomes<T> {
    let query_item = |item| query(shard.reader(group_of(item))?, item);
    items.iter().map(query_item).collect()
}

fn item_count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("a request's items fit its frame")
}

/// Appends each batch of a produce request to its replica. The reply is sent once all batches have
/// an outcome.
fn produce(
    shard: &mut Shard,
    reply_to: ReplyTo,
    visit: ShardProduceRequest,
    effects: &mut Effects,
) {
    let request_id = shard
        .waiting
        .produces
        .open(reply_to, item_count(&visit.items));
    shard.waiting.produces.set_wait(request_id, visit.wait);
    if let (Some(first), Some(timed)) = (visit.items.first(), visit.timing) {
        shard.meter.start_probe(first.group, *timed);
    }
    for (index, item) in (0u32..).zip(visit.items) {
        let append = BatchAppend {
            appender: Appender::Produce(RequestItemId::new(request_id, index)),
            origin: AppendOrigin::Client(item.verified),
            header: item.header,
            batch: item.batch,
            needs_min_isr: visit.acks == Acks::InSync,
        };
        shard.append(item.group, append, effects);
    }
}

/// Appends batches that a mirror has copied from another cluster. The reply is sent once all
/// batches have an outcome.
fn append_mirrored(
    shard: &mut Shard,
    reply_to: ReplyTo,
    visit: ShardMirrorRequest,
    effects: &mut Effects,
) {
    let outcome_count: usize = visit
        .items
        .iter()
        .map(|(_, part)| part.outcome_count())
        .sum();
    let outcome_count = u32::try_from(outcome_count).expect("a request's batches fit its frame");
    let request_id = shard.waiting.produces.open(reply_to, outcome_count);
    shard.waiting.produces.set_wait(request_id, visit.wait);
    let mut items = (0..outcome_count).map(|index| RequestItemId::new(request_id, index));
    for (group, mut part) in visit.items {
        let part_items = items.by_ref().take(part.outcome_count());
        let ends = shard.with_replica(group, effects, |replica, cx| {
            replica.admit_mirrored(&visit.holder, &mut part, cx)
        });
        let ends = ends.unwrap_or_else(|| Err(shard.no_replica_error(group)));
        // Nothing is appended for this partition, so its outcome is known now.
        if ends.is_err() || part.batches.is_empty() {
            let outcome = ends.map(|ends| ProducedBatch {
                base_offset: ends.end,
                log_start: ends.log_start,
                append_time: TimestampMs::NONE,
            });
            for item in part_items {
                shard.waiting.complete_batch(item, outcome.clone(), effects);
            }
            continue;
        }
        let generation = part.generation;
        for (item, (header, batch)) in part_items.zip(part.batches) {
            let append = BatchAppend {
                appender: Appender::Produce(item),
                origin: AppendOrigin::Mirror { generation },
                header,
                batch,
                needs_min_isr: true,
            };
            shard.append(group, append, effects);
        }
    }
}

/// Passes a request to the coordinator of its partition. Acknowledges the receipt to `reply_to` at
/// once. The coordinator's response goes to the address in the request.
fn coordinate(
    shard: &mut Shard,
    reply_to: ReplyTo,
    visit: ShardCoordinatorRequest,
    effects: &mut Effects,
) {
    effects.reply(reply_to, ShardReply::CoordinatorAccepted);
    let ShardCoordinatorRequest {
        group,
        result_to: respond_to,
        request,
        verified,
    } = visit;
    let capacity = if request.is_read_only() {
        Ok(())
    } else if let CoordinatorRequest::Transaction(TxnRequest::AddPartitions(_)) = &request {
        // The disk's reserve may end a transaction, but not begin one.
        shard.check_capacity(group, effects)
    } else {
        shard.check_coordinator_capacity(group, effects)
    };
    if let Some(producer) = transactional_producer(&request)
        && shard.coordinators.is_loaded(group)
        && let Some(replica) = shard.replicas.get(&group)
        && let Err(refusal) = check_transactional_offsets(replica, producer, verified)
    {
        return effects.reply(respond_to, ShardReply::CoordinatorResult(Err(refusal)));
    }
    let delivered = shard.with_coordinator(group, effects, |hosted, cx| {
        hosted.handle_request(request, respond_to, capacity, cx);
    });
    if delivered.is_none() {
        let refusal = Err(corelog_coordinator::Error::NotCoordinator);
        effects.reply(respond_to, ShardReply::CoordinatorResult(refusal));
    }
}

/// Returns the producer of a transactional offset commit, or `None` for any other request.
fn transactional_producer(request: &CoordinatorRequest) -> Option<ProducerIdAndEpoch> {
    match request {
        CoordinatorRequest::Group(groups::GroupRequest::TransactionalCommit(commit)) => {
            Some(commit.producer)
        }
        _ => None,
    }
}

/// Appends transaction markers. The reply is sent once they are committed and flushed, whatever the
/// durability of their partitions.
fn write_markers(
    shard: &mut Shard,
    reply_to: ReplyTo,
    items: Vec<MarkerItem>,
    effects: &mut Effects,
) {
    let request_id = shard.waiting.produces.open(reply_to, item_count(&items));
    let commit_flushes = |item: &MarkerItem| {
        let replica = shard.replicas.get(&item.group);
        replica.is_none_or(|replica| replica.assignment.settings.durability == Durability::Disk)
    };
    let appender = if items.iter().all(commit_flushes) {
        Appender::Produce
    } else {
        Appender::Marker
    };
    for (index, item) in (0u32..).zip(items) {
        let appender = appender(RequestItemId::new(request_id, index));
        if shard.lacks_coordinator(item.group) {
            // The transaction's offsets may still be on their way into the partition's new log, and
            // the marker must not precede them. The sender retries.
            let error = Error::NotLeader {
                leader: None,
                epoch: shard.leadership(item.group).epoch,
            };
            shard.handle_replica_event(
                item.group,
                ReplicaEvent::Appended(appender, Err(error)),
                effects,
            );
            continue;
        }
        let ended = shard.with_replica(item.group, effects, |replica, cx| {
            replica.append_marker(&item, appender, cx)
        });
        if ended.is_none() {
            let error = shard.no_replica_error(item.group);
            shard.handle_replica_event(
                item.group,
                ReplicaEvent::Appended(appender, Err(error)),
                effects,
            );
        }
    }
}

/// Handles DeleteRecords: advances the log start of each partition. The reply is sent once the new
/// starts are flushed.
fn delete_records(
    shard: &mut Shard,
    reply_to: ReplyTo,
    items: Vec<TrimItem>,
    effects: &mut Effects,
) {
    let request_id = shard.waiting.trims.open(reply_to, item_count(&items));
    for (index, item) in (0u32..).zip(items) {
        let item_id = RequestItemId::new(request_id, index);
        let accepted = shard.with_replica(item.group, effects, |replica, cx| {
            replica.delete_records(item_id, item.before, cx)
        });
        if accepted.is_none() {
            let error = shard.no_replica_error(item.group);
            shard.handle_replica_event(
                item.group,
                ReplicaEvent::Trimmed(item_id, Err(error)),
                effects,
            );
        }
    }
}

/// Handles ListOffsets. Replies at once if all offsets are known in memory, and otherwise queues a
/// job for the lookups.
fn list_offsets(shard: &Shard, reply_to: ReplyTo, items: &[ListOffsetItem], effects: &mut Effects) {
    let seek = |item: &ListOffsetItem| shard.reader(item.group)?.list_offset(item);
    let seek_or_error = |item| seek(item).unwrap_or_else(|error| OffsetLookup::Done(Err(error)));
    let lookups: Vec<OffsetLookup> = items.iter().map(seek_or_error).collect();
    if lookups
        .iter()
        .all(|lookup| matches!(lookup, OffsetLookup::Done(_)))
    {
        let outcomes = lookups.into_iter().map(OffsetLookup::into_result).collect();
        return effects.reply(reply_to, ShardReply::ListOffsets(outcomes));
    }
    effects
        .jobs
        .push(Job::ListOffsets(ListOffsetsJob { reply_to, lookups }));
}

/// Returns the leader epoch of the record at `offset`, or `UNKNOWN`. Used for offsets that were
/// looked up on disk.
pub(crate) fn epoch_at(shard: &Shard, group: GroupId, offset: Offset) -> LeaderEpoch {
    let replica = shard.replicas.get(&group);
    let epoch = replica.and_then(|replica| replica.partition().epochs().epoch_at(offset));
    epoch.unwrap_or(LeaderEpoch::UNKNOWN)
}

/// Returns the log size of each replica on this core.
fn partition_sizes(shard: &Shard) -> Vec<PartitionSize> {
    let sizes = shard.replicas.iter().map(|(group, replica)| PartitionSize {
        key: replica.assignment.key,
        bytes: shard
            .site
            .log
            .group_stats(*group)
            .map_or(0, |stats| stats.bytes),
    });
    sizes.collect()
}
