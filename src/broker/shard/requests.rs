//! Handles requests on the core that owns their partitions. Each item goes to its replica, and one
//! reply is sent once all items have an outcome.

use corelog_base::{GroupId, LeaderEpoch, Offset, TimestampMs};
use corelog_cluster::Durability;
use corelog_coordinator::{Producer, Request as CoordinatorRequest, groups};
use corelog_partition::Origin;

use super::repairs::repair;
use crate::api::{Acks, PartitionSize, Produced};
use super::shard::Shard;
use crate::api::items::{FetchItem, MarkerItem, OffsetItem, TrimItem};
use crate::repair::{force, scrub};
use crate::replica::{Append, Appender, News, Reader, Share, judge_offsets};
use crate::step::effects::Effects;
use crate::step::job::{FetchJob, Job, OffsetsJob, Part, ServeSegmentJob, Sought};
use crate::step::message::{
    CoordinateVisit, FetchReply, FetchVisit, MirrorVisit, ProduceVisit, Reply, ReplyTo, Request,
};
use crate::step::visits::ItemId;
use crate::view::routing::testify;
use crate::{Error, Outcomes, Result};

/// Handles a request from a listener of any core. The reply is sent at once, or when the request's
/// work has finished.
pub(crate) fn handle/*>handle_request*/(shard: &mut Shard, reply_to: ReplyTo, request: Request, effects: &mut Effects) {
    let reply = match request {
        Request::Produce(visit) => return produce(shard, reply_to, visit, effects),
        Request::Mirror(visit) => return mirror(shard, reply_to, visit, effects),
        Request::Fetch(visit) => return fetch(shard, reply_to, visit, effects),
        Request::Offsets(items) => return offsets(shard, reply_to, &items, effects),
        Request::Trim(items) => return trim(shard, reply_to, items, effects),
        Request::Markers(items) => return markers(shard, reply_to, items, effects),
        Request::Admin(request) => return shard.admin(reply_to, request, effects),
        Request::Coordinate(visit) => return coordinate(shard, reply_to, visit, effects),
        Request::Segment(group, part) => {
            return effects.jobs.push(Job::ServeSegment(ServeSegmentJob {
                reply_to,
                group,
                part,
            }));
        }
        Request::Follow(index, deadline) => match &mut shard.controller {
            Some(controller) => return controller.follow(reply_to, index, deadline, effects),
            None => unreachable!("only the metadata core receives this request"),
        },
        Request::Epochs(items) => Reply::Epochs(each(
            shard,
            &items,
            |item| item.group,
            |reader, item| reader.epoch_end(item),
        )),
        Request::Standings(items) => Reply::Standings(each(
            shard,
            &items,
            |item| item.group,
            |reader, item| reader.standing(item),
        )),
        Request::Producers(groups) => Reply::Producers(each(
            shard,
            &groups,
            |group| *group,
            |reader, _| reader.producers(),
        )),
        Request::Roles(groups) => Reply::Roles(each(
            shard,
            &groups,
            |group| *group,
            |reader, _| reader.mirror_standing(),
        )),
        Request::Witness(lost) => Reply::Testimony(testify(&shard.view(), &lost)),
        Request::Sizes => Reply::Sizes(sizes(shard)),
        Request::Report => return effects.jobs.push(Job::Report(reply_to)),
        Request::Quorum => Reply::Quorum(shard.quorum()),
        Request::Remains(group) => {
            Reply::Remains(force::remains(&shard.view(), &shard.site.log, group))
        }
        Request::Inspect(group, inspection) => {
            return repair(shard, effects, |cx| scrub::answer(cx, reply_to, group, inspection));
        }
    };
    effects.reply(reply_to, reply);
}

/// Runs a read-only `query` on the replica of each item, and returns one outcome per item.
fn each/*>query_each*/<I, T>(
    shard: &Shard,
    items: &[I],
    group_of: impl Fn(&I) -> GroupId,
    query: impl Fn(Reader<'_>, &I) -> Result<T>,
    ) -> Outcomes<T> {
    let query_item = |item| query(shard.reader(group_of(item))?, item);
    items.iter().map(query_item).collect()
}

fn count/*>item_count*/<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("a request's items fit its frame")
}

/// Appends each batch of a produce request to its replica. The reply is sent once all batches have
/// an outcome.
fn produce(shard: &mut Shard, reply_to: ReplyTo, visit: ProduceVisit, effects: &mut Effects) {
    let request_id = shard.waiting.produces.open(reply_to, count(&visit.items));
    shard.waiting.produces.limit(request_id, visit.wait);
    if let (Some(first), Some(timed)) = (visit.items.first(), visit.timed) {
        shard.meter.produced(first.group, *timed);
    }
    for (index, item) in (0u32..).zip(visit.items) {
        let append = Append {
            appender: Appender::Item(ItemId::new(request_id, index)),
            origin: Origin::Client(item.verified),
            header: item.header,
            batch: item.batch,
            in_sync: visit.acks == Acks::InSync,
        };
        shard.append(item.group, append, effects);
    }
}

/// Appends batches that a mirror has copied from another cluster. The reply is sent once all
/// batches have an outcome.
fn mirror/*>append_mirrored*/(shard: &mut Shard, reply_to: ReplyTo, visit: MirrorVisit, effects: &mut Effects) {
    let outcome_count: usize = visit.items.iter().map(|(_, part)| part.outcome_count()).sum();
    let outcome_count = u32::try_from(outcome_count).expect("a request's batches fit its frame");
    let request_id = shard.waiting.produces.open(reply_to, outcome_count);
    shard.waiting.produces.limit(request_id, visit.wait);
    let mut items = (0..outcome_count).map(|index| ItemId::new(request_id, index));
    for (group, mut part) in visit.items {
        let part_items = items.by_ref().take(part.outcome_count());
        let ends = shard.with(group, effects, |replica, cx| {
            replica.admit_mirrored(&visit.holder, &mut part, cx)
        });
        let ends = ends.unwrap_or_else(|| Err(shard.no_replica(group)));
        // Nothing is appended for this partition, so its outcome is known now.
        if ends.is_err() || part.batches.is_empty() {
            let outcome = ends.map(|ends| Produced {
                base: ends.end,
                log_start: ends.log_start,
                append_time: TimestampMs::NONE,
            });
            for item in part_items {
                shard.waiting.produced(item, outcome.clone(), effects);
            }
            continue;
        }
        let generation = part.generation;
        for (item, (header, batch)) in part_items.zip(part.batches) {
            let append = Append {
                appender: Appender::Item(item),
                origin: Origin::Mirror { generation },
                header,
                batch,
                in_sync: true,
            };
            shard.append(group, append, effects);
        }
    }
}

/// Passes a request to the coordinator of its partition. Acknowledges the receipt to `reply_to` at
/// once. The coordinator's response goes to the address in the request.
fn coordinate(shard: &mut Shard, reply_to: ReplyTo, visit: CoordinateVisit, effects: &mut Effects) {
    effects.reply(reply_to, Reply::Coordinating);
    let CoordinateVisit {
        group,
        answer: respond_to,
        request,
        verified,
    } = visit;
    let capacity = if request.only_reads() {
        Ok(())
    } else {
        shard.check_room(group, effects)
    };
    if let Some(producer) = producer_of(&request)
        && shard.coordinators.serves(group)
        && let Some(replica) = shard.replicas.get(&group)
        && let Err(refusal) = judge_offsets(replica, producer, verified)
    {
        return effects.reply(respond_to, Reply::Coordinated(Err(refusal)));
    }
    let delivered = shard.with_coordinator(group, effects, |hosted, cx| {
        hosted.ask(request, respond_to, capacity, cx);
    });
    if delivered.is_none() {
        let refusal = Err(corelog_coordinator::Error::NotCoordinator);
        effects.reply(respond_to, Reply::Coordinated(refusal));
    }
}

/// Returns the producer of a transactional offset commit, or `None` for any other request.
fn producer_of/*>transactional_producer*/(request: &CoordinatorRequest) -> Option<Producer> {
    match request {
        CoordinatorRequest::Group(groups::Request::TransactionalCommit(commit)) => Some(commit.producer),
        _ => None,
    }
}

/// Appends transaction markers. The reply is sent once they are committed and flushed, whatever the
/// durability of their partitions.
fn markers/*>write_markers*/(shard: &mut Shard, reply_to: ReplyTo, items: Vec<MarkerItem>, effects: &mut Effects) {
    let request_id = shard.waiting.produces.open(reply_to, count(&items));
    let commit_flushes = |item: &MarkerItem| {
        let replica = shard.replicas.get(&item.group);
        replica.is_none_or(|replica| replica.assigned.settings.durability == Durability::Disk)
    };
    let appender = if items.iter().all(commit_flushes) {
        Appender::Item
    } else {
        Appender::Flushed
    };
    for (index, item) in (0u32..).zip(items) {
        let appender = appender(ItemId::new(request_id, index));
        if shard.lacks_coordinator(item.group) {
            // The transaction's offsets may still be on their way into the partition's new log, and
            // the marker must not precede them. The sender retries.
            let error = Error::NotLeader {
                leader: None,
                epoch: shard.leadership(item.group).epoch,
            };
            shard.take_news(item.group, News::Appended(appender, Err(error)), effects);
            continue;
        }
        let ended = shard.with(item.group, effects, |replica, cx| {
            replica.end(&item, appender, cx)
        });
        if ended.is_none() {
            let error = shard.no_replica(item.group);
            shard.take_news(item.group, News::Appended(appender, Err(error)), effects);
        }
    }
}

/// Handles DeleteRecords: advances the log start of each partition. The reply is sent once the new
/// starts are flushed.
fn trim/*>delete_records*/(shard: &mut Shard, reply_to: ReplyTo, items: Vec<TrimItem>, effects: &mut Effects) {
    let request_id = shard.waiting.trims.open(reply_to, count(&items));
    for (index, item) in (0u32..).zip(items) {
        let item_id = ItemId::new(request_id, index);
        let accepted = shard.with(item.group, effects, |replica, cx| {
            replica.trim(item_id, item.before, cx)
        });
        if accepted.is_none() {
            let error = shard.no_replica(item.group);
            shard.take_news(item.group, News::Trimmed(item_id, Err(error)), effects);
        }
    }
}

/// Reads the available records for a fetch, and registers a wait if they are too few. Both happen
/// in one step, so that no record can arrive unnoticed in between. Reads from disk go to a job.
fn fetch(shard: &mut Shard, reply_to: ReplyTo, visit: FetchVisit, effects: &mut Effects) {
    let mut bytes_left = visit.bytes_max;
    let mut bytes_planned = 0;
    let mut parts = Vec::with_capacity(visit.items.len());
    for item in &visit.items {
        let share = Share {
            source: visit.source,
            isolation: visit.isolation,
            bytes_max: bytes_left,
            is_first: bytes_planned == 0,
        };
        let part = read(shard, item, share);
        bytes_planned += part.bytes_max();
        bytes_left = bytes_left.saturating_sub(part.bytes_max());
        parts.push(part);
    }
    let bytes_in_memory: u64 = parts.iter().map(Part::bytes).sum();
    shard.counters.fetched_bytes += bytes_in_memory;
    // Only bytes in memory count towards the minimum, because the size of a disk read is not known
    // in advance.
    let has_failed = parts.iter().any(Part::has_failed);
    let is_cut = bytes_in_memory > 0 && parts.iter().any(Part::is_cut);
    let is_done = has_failed || is_cut || bytes_in_memory >= visit.bytes_min;
    let arm = visit.arm.filter(|_| !is_done);
    if let Some(arm) = arm {
        let replicas = &mut shard.replicas;
        shard
            .waiting
            .fetches
            .arm(arm, visit.isolation, &visit.items, replicas);
    }
    let armed = arm.is_some();
    if parts.iter().any(|part| !matches!(part, Part::Done(_))) {
        effects.jobs.push(Job::Fetch(FetchJob {
            reply_to,
            source: visit.source,
            isolation: visit.isolation,
            bytes_max: visit.bytes_max,
            items: visit.items.into_vec(),
            parts,
            armed,
        }));
        return;
    }
    let outcomes = parts.into_iter().map(Part::done).collect();
    effects.reply(reply_to, Reply::Fetch(FetchReply { outcomes, armed }));
}

/// Reads one partition of a fetch. Returns records from memory, a plan for a disk read, or an
/// error.
pub(crate) fn read/*>read_partition*/(shard: &mut Shard, item: &FetchItem, share: Share) -> Part {
    let part = shard.reader(item.group).and_then(|reader| reader.fetch(item, share));
    if let Err(Error::OffsetOutOfRange { end, .. }) = part
        && item.offset > end
        && !shard.is_confirmed(item.group)
    {
        // Another node may lead by now, and have more records. `OffsetOutOfRange` would make the
        // consumer conclude that the log was truncated.
        return Part::Done(Err(Error::NotLeader {
            leader: None,
            epoch: shard.leadership(item.group).epoch,
        }));
    }
    part.unwrap_or_else(|error| Part::Done(Err(error)))
}

/// Handles ListOffsets. Replies at once if all offsets are known in memory, and otherwise queues a
/// job for the lookups.
fn offsets/*>list_offsets*/(shard: &Shard, reply_to: ReplyTo, items: &[OffsetItem], effects: &mut Effects) {
    let seek = |item: &OffsetItem| shard.reader(item.group)?.offset(item);
    let seek_or_error = |item| seek(item).unwrap_or_else(|error| Sought::Known(Err(error)));
    let lookups: Vec<Sought> = items.iter().map(seek_or_error).collect();
    if lookups.iter().all(|lookup| matches!(lookup, Sought::Known(_))) {
        let outcomes = lookups.into_iter().map(Sought::known).collect();
        return effects.reply(reply_to, Reply::Offsets(outcomes));
    }
    effects.jobs.push(Job::Offsets(OffsetsJob {
        reply_to,
        sought: lookups,
    }));
}

/// Returns the leader epoch of the record at `offset`, or `UNKNOWN`. Used for offsets that were
/// looked up on disk.
pub(crate) fn epoch_at(shard: &Shard, group: GroupId, offset: Offset) -> LeaderEpoch {
    let replica = shard.replicas.get(&group);
    let epoch = replica.and_then(|replica| replica.partition().epochs().at(offset));
    epoch.unwrap_or(LeaderEpoch::UNKNOWN)
}

/// Returns the log size of each replica on this core.
fn sizes/*>partition_sizes*/(shard: &Shard) -> Vec<PartitionSize> {
    let sizes = shard.replicas.iter().map(|(group, replica)| PartitionSize {
        key: replica.assigned.key,
        bytes: shard.site.log.stats(*group).map_or(0, |stats| stats.bytes),
    });
    sizes.collect()
}
