//! Requests at the core that owns the partitions: each item goes to its replica, and one reply goes
//! back once all have answered.

use corelog_base::{GroupId, LeaderEpoch, Offset, TimestampMs};
use corelog_cluster::Durability;
use corelog_coordinator::{Producer, Request as Asked, groups};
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

/// A request from a listener of this core or of another.
pub(crate) fn handle(shard: &mut Shard, to: ReplyTo, request: Request, fx: &mut Effects) {
    let reply = match request {
        Request::Produce(visit) => return produce(shard, to, visit, fx),
        Request::Mirror(visit) => return mirror(shard, to, visit, fx),
        Request::Fetch(visit) => return fetch(shard, to, visit, fx),
        Request::Offsets(items) => return offsets(shard, to, &items, fx),
        Request::Trim(items) => return trim(shard, to, items, fx),
        Request::Markers(items) => return markers(shard, to, items, fx),
        Request::Admin(request) => return shard.admin(to, request, fx),
        Request::Coordinate(visit) => return coordinate(shard, to, visit, fx),
        Request::Segment(group, part) => {
            return fx.jobs.push(Job::ServeSegment(ServeSegmentJob {
                reply_to: to,
                group,
                part,
            }));
        }
        Request::Follow(index, until) => match &mut shard.controller {
            Some(controller) => return controller.follow(to, (index, until), fx),
            None => unreachable!("only the metadata's core is asked for its entries"),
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
            |id| *id,
            |reader, _| reader.producers(),
        )),
        Request::Roles(groups) => Reply::Roles(each(
            shard,
            &groups,
            |id| *id,
            |reader, _| reader.mirror_standing(),
        )),
        Request::Witness(lost) => Reply::Testimony(testify(&shard.view(), &lost)),
        Request::Sizes => Reply::Sizes(sizes(shard)),
        Request::Report => return fx.jobs.push(Job::Report(to)),
        Request::Quorum => Reply::Quorum(shard.quorum()),
        Request::Remains(group) => {
            Reply::Remains(force::remains(&shard.view(), &shard.site.log, group))
        }
        Request::Inspect(group, asked) => {
            return repair(shard, fx, |cx| scrub::answer(cx, to, group, asked));
        }
    };
    fx.reply(to, reply);
}

/// What the replicas of these items tell.
fn each<I, T>(
    shard: &Shard,
    items: &[I],
    group: impl Fn(&I) -> GroupId,
    ask: impl Fn(Reader<'_>, &I) -> Result<T>,
) -> Outcomes<T> {
    let ask = |item| ask(shard.reader(group(item))?, item);
    items.iter().map(ask).collect()
}

fn count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("a visit's items fit its frame")
}

fn produce(shard: &mut Shard, to: ReplyTo, visit: ProduceVisit, fx: &mut Effects) {
    let id = shard.waiting.produces.open(to, count(&visit.items));
    shard.waiting.produces.limit(id, visit.wait);
    if let (Some(first), Some(timed)) = (visit.items.first(), visit.timed) {
        shard.meter.produced(first.group, *timed);
    }
    for (index, item) in (0u32..).zip(visit.items) {
        let append = Append {
            appender: Appender::Item(ItemId::new(id, index)),
            origin: Origin::Client(item.verified),
            header: item.header,
            batch: item.batch,
            in_sync: visit.acks == Acks::InSync,
        };
        shard.append(item.group, append, fx);
    }
}

fn mirror(shard: &mut Shard, to: ReplyTo, visit: MirrorVisit, fx: &mut Effects) {
    let all: usize = visit.items.iter().map(|(_, p)| p.outcome_count()).sum();
    let all = u32::try_from(all).expect("a visit's batches fit its frame");
    let id = shard.waiting.produces.open(to, all);
    shard.waiting.produces.limit(id, visit.wait);
    let mut items = (0..all).map(|index| ItemId::new(id, index));
    for (group, mut part) in visit.items {
        let own = items.by_ref().take(part.outcome_count());
        let ends = shard.with(group, fx, |replica, cx| {
            replica.admit_mirrored(&visit.holder, &mut part, cx)
        });
        let ends = ends.unwrap_or_else(|| Err(shard.no_replica(group)));
        if ends.is_err() || part.batches.is_empty() {
            let outcome = ends.map(|ends| Produced {
                base: ends.end,
                log_start: ends.log_start,
                append_time: TimestampMs::NONE,
            });
            for item in own {
                shard.waiting.produced(item, outcome.clone(), fx);
            }
            continue;
        }
        let generation = part.generation;
        for (item, (header, batch)) in own.zip(part.batches) {
            let append = Append {
                appender: Appender::Item(item),
                origin: Origin::Mirror { generation },
                header,
                batch,
                in_sync: true,
            };
            shard.append(group, append, fx);
        }
    }
}

/// The request is taken at once, and answered when its coordinator has an answer.
fn coordinate(shard: &mut Shard, to: ReplyTo, visit: CoordinateVisit, fx: &mut Effects) {
    fx.reply(to, Reply::Coordinating);
    let CoordinateVisit {
        group,
        answer,
        request,
        verified,
    } = visit;
    let room = if request.only_reads() {
        Ok(())
    } else {
        shard.check_room(group, fx)
    };
    if let Some(producer) = producer_of(&request)
        && shard.coordinators.serves(group)
        && let Some(replica) = shard.replicas.get(&group)
        && let Err(refusal) = judge_offsets(replica, producer, verified)
    {
        return fx.reply(answer, Reply::Coordinated(Err(refusal)));
    }
    let asked = shard.with_coordinator(group, fx, |hosted, cx| {
        hosted.ask(request, answer, room, cx);
    });
    if asked.is_none() {
        let refusal = Err(corelog_coordinator::Error::NotCoordinator);
        fx.reply(answer, Reply::Coordinated(refusal));
    }
}

/// Whose transaction a request's records would be part of.
fn producer_of(request: &Asked) -> Option<Producer> {
    match request {
        Asked::Group(groups::Request::TransactionalCommit(commit)) => Some(commit.producer),
        _ => None,
    }
}

/// Each marker is answered once it is committed, and flushed whatever its partition's durability.
fn markers(shard: &mut Shard, to: ReplyTo, items: Vec<MarkerItem>, fx: &mut Effects) {
    let id = shard.waiting.produces.open(to, count(&items));
    let is_flushed = |item: &MarkerItem| {
        let replica = shard.replicas.get(&item.group);
        replica.is_none_or(|replica| replica.assigned.settings.durability == Durability::Disk)
    };
    let appender = if items.iter().all(is_flushed) {
        Appender::Item
    } else {
        Appender::Flushed
    };
    for (index, item) in (0u32..).zip(items) {
        let appender = appender(ItemId::new(id, index));
        if shard.lacks_coordinator(item.group) {
            // Offsets of the transaction may be on their way into the partition's new log, and the
            // marker must not come before them. It comes again.
            let error = Error::NotLeader {
                leader: None,
                epoch: shard.leadership(item.group).epoch,
            };
            shard.take_news(item.group, News::Appended(appender, Err(error)), fx);
            continue;
        }
        let ended = shard.with(item.group, fx, |replica, cx| {
            replica.end(&item, appender, cx)
        });
        if ended.is_none() {
            let error = shard.no_replica(item.group);
            shard.take_news(item.group, News::Appended(appender, Err(error)), fx);
        }
    }
}

/// DeleteRecords.
fn trim(shard: &mut Shard, to: ReplyTo, items: Vec<TrimItem>, fx: &mut Effects) {
    let visit = shard.waiting.trims.open(to, count(&items));
    for (index, item) in (0u32..).zip(items) {
        let trim = ItemId::new(visit, index);
        let done = shard.with(item.group, fx, |replica, cx| {
            replica.trim(trim, item.before, cx)
        });
        if done.is_none() {
            let error = shard.no_replica(item.group);
            shard.take_news(item.group, News::Trimmed(trim, Err(error)), fx);
        }
    }
}

/// Reads what is there, or arms a wait, in one step: no record comes unnoticed between the two.
fn fetch(shard: &mut Shard, reply_to: ReplyTo, visit: FetchVisit, fx: &mut Effects) {
    let mut left = visit.bytes_max;
    let mut found = 0;
    let mut parts = Vec::with_capacity(visit.items.len());
    for item in &visit.items {
        let share = Share {
            source: visit.source,
            isolation: visit.isolation,
            bytes_max: left,
            is_first: found == 0,
        };
        let part = read(shard, item, share);
        found += part.bytes_max();
        left = left.saturating_sub(part.bytes_max());
        parts.push(part);
    }
    let in_memory: u64 = parts.iter().map(Part::bytes).sum();
    shard.counters.fetched_bytes += in_memory;
    // What is on disk may be too little: nobody knows before it is read.
    let has_failed = parts.iter().any(Part::has_failed);
    let is_cut = in_memory > 0 && parts.iter().any(Part::is_cut);
    let is_done = has_failed || is_cut || in_memory >= visit.bytes_min;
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
        fx.jobs.push(Job::Fetch(FetchJob {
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
    fx.reply(reply_to, Reply::Fetch(FetchReply { outcomes, armed }));
}

/// What there is of a partition.
pub(crate) fn read(shard: &mut Shard, item: &FetchItem, share: Share) -> Part {
    let read = shard.reader(item.group);
    let part = read.and_then(|reader| reader.fetch(item, share));
    if let Err(Error::OffsetOutOfRange { end, .. }) = part
        && item.offset > end
        && !shard.is_confirmed(item.group)
    {
        // Another node may lead by now, and have more. The consumer would conclude that the log has lost its end.
        return Part::Done(Err(Error::NotLeader {
            leader: None,
            epoch: shard.leadership(item.group).epoch,
        }));
    }
    part.unwrap_or_else(|error| Part::Done(Err(error)))
}

fn offsets(shard: &Shard, to: ReplyTo, items: &[OffsetItem], fx: &mut Effects) {
    let seek = |item: &OffsetItem| shard.reader(item.group)?.offset(item);
    let known = |item| seek(item).unwrap_or_else(|error| Sought::Known(Err(error)));
    let sought: Vec<Sought> = items.iter().map(known).collect();
    if sought.iter().all(|s| matches!(s, Sought::Known(_))) {
        let outcomes = sought.into_iter().map(Sought::known).collect();
        return fx.reply(to, Reply::Offsets(outcomes));
    }
    fx.jobs.push(Job::Offsets(OffsetsJob {
        reply_to: to,
        sought,
    }));
}

/// The epoch of a record, for an answer that was read from disk.
pub(crate) fn epoch_at(shard: &Shard, id: GroupId, offset: Offset) -> LeaderEpoch {
    let replica = shard.replicas.get(&id);
    let epoch = replica.and_then(|replica| replica.partition().epochs().at(offset));
    epoch.unwrap_or(LeaderEpoch::UNKNOWN)
}

fn sizes(shard: &Shard) -> Vec<PartitionSize> {
    let sizes = shard.replicas.iter().map(|(id, replica)| PartitionSize {
        key: replica.assigned.key,
        bytes: shard.site.log.stats(*id).map_or(0, |stats| stats.bytes),
    });
    sizes.collect()
}
