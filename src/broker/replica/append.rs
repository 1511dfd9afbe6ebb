//! Appending: a batch is checked, gets its offsets, and is proposed. Or it waits, or is refused.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{EntryKind, LogIndex, Offset, ProducerId, Role, TimestampMs};
use corelog_cluster::LEVEL_OF_SAFETY_RULES;
use corelog_log::{Fill, Kind};
use corelog_partition::{Admission, CommitWaiters, Origin, Refusal};
use corelog_record::{BatchHeader, stamp, stamp_append_time};

use super::commit::{SPREADING_MAX, answer};
use super::cx::{Cx, News};
use super::replica::{Replica, check_leads};
use super::role::read_only;
use super::uncommitted::{self, Uncommitted};
use crate::api::Produced;
use crate::api::items::MarkerItem;
use crate::step::job::{IdsJob, Job};
use crate::step::visits::ItemId;
use crate::{Error, MirrorRefusal, Result};

/// Between nodes, a batch travels in one frame. Nodes of version 0.1 take 64 MiB at most: a longer batch would never get
/// to them, and keep all that follow it waiting. Later ones take any batch, so only the journal bounds it.
const COPIED_BYTES_MAX: u64 = 63 << 20;

/// A batch on its way into a partition.
pub(crate) struct Append {
    pub(crate) appender: Appender,
    pub(crate) origin: Origin,
    pub(crate) header: BatchHeader,
    pub(crate) batch: BytesMut,
    /// Asks for `min.insync.replicas`: so many members keep up now, and hold the batch before its producer
    /// is answered.
    pub(crate) in_sync: bool,
}

/// The party that is told what becomes of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Appender {
    /// A produce request.
    Item(ItemId),
    /// A request for markers, answered once they are flushed.
    Flushed(ItemId),
    /// The coordinator that lives in the partition; the number tells one instance from the next.
    Coordinator(u64),
    /// Nobody: the partition itself has written it.
    Nobody,
}

/// Batches of one partition that wait; bounded by the listeners' requests in flight.
#[derive(Default)]
pub(super) struct Batches {
    /// For their commit.
    pub(super) proposed: CommitWaiters<CommitWait>,
    /// Committed up to an entry that fewer members than `min.insync.replicas` hold, in log order.
    pub(super) spreading: VecDeque<(LogIndex, CommitWait)>,
    /// What is proposed takes of the log's budget.
    pub(super) uncommitted: Uncommitted,
    /// Until this replica, newly elected, knows what is committed, until the log has room, or until
    /// the next commit: in order of arrival.
    held: Vec<Append>,
    /// What is known of their producers refuses them, in order of arrival: each waits for a barrier
    /// of its own, proposed after it came.
    doubted: VecDeque<Append>,
    /// Nothing is known of their producers' ids, and something is missing before them, in order of
    /// arrival: each waits until this node has heard of all ids that were given out before it came.
    unheard: VecDeque<(u64, Append)>,
    /// The number of the last one that did so.
    last_unheard: u64,
}

pub(super) struct CommitWait {
    pub(super) appender: Appender,
    pub(super) produced: Produced,
    pub(super) in_sync: bool,
}

/// What this replica is sure of when it judges a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sure {
    /// It may have been replaced without knowing, and the metadata here may lag behind.
    Nothing,
    /// It has led after the batch came.
    Leads,
    /// And this node knows all producer ids that were given out before the batch came.
    KnowsIds,
}

/// Whether the log takes a batch now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    Some,
    None,
    /// The log has room, but this partition has taken its share.
    AfterCommit,
}

impl Append {
    fn is_marker(&self) -> bool {
        matches!(self.origin, Origin::Marker(..) | Origin::Abort(_))
    }

    fn is_mirrored(&self) -> bool {
        matches!(self.origin, Origin::Mirror { .. })
    }
}

impl Batches {
    /// Takes all: nobody knows what becomes of them.
    pub(super) fn drain(&mut self) -> Vec<Appender> {
        self.uncommitted = Uncommitted::default();
        let proposed = self.proposed.drain().map(|wait| wait.appender);
        let mut all: Vec<Appender> = proposed.collect();
        all.extend(self.spreading.drain(..).map(|(_, wait)| wait.appender));
        all.extend(self.held.drain(..).map(|held| held.appender));
        all.extend(self.doubted.drain(..).map(|held| held.appender));
        all.extend(self.unheard.drain(..).map(|(_, held)| held.appender));
        all
    }

    /// None was proposed that is not committed and held by as many as it asked for, or is in doubt.
    pub(super) fn are_settled(&self) -> bool {
        let are_known = self.doubted.is_empty() && self.unheard.is_empty();
        self.proposed.is_empty() && self.spreading.is_empty() && are_known
    }

    pub(super) fn are_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether a marker of this producer is among those that are held.
    pub(super) fn hold_marker_of(&self, producer: ProducerId) -> bool {
        let is_marker = |held: &&Append| held.is_marker();
        let mut markers = self.held.iter().filter(is_marker);
        markers.any(|marker| marker.header.producer_id == producer)
    }

    /// The offset after the last mirrored batch that is held.
    pub(super) fn mirrored_end(&self) -> Option<Offset> {
        let last = self.held.iter().rfind(|held| held.is_mirrored());
        last.map(|last| last.header.next_offset())
    }

    /// Takes those that were held, so that the caller can append something before them.
    pub(super) fn take_held(&mut self) -> Vec<Append> {
        std::mem::take(&mut self.held)
    }
}

/// Whether a batch is held here, or waits for its commit.
pub(crate) fn has_waits(replica: &Replica) -> bool {
    replica.batches.are_held() || !replica.batches.proposed.is_empty()
}

/// Answers the producers whose requests have timed out. A batch that is held leaves with its request, or each
/// retry would add one more to the memory. One that was proposed may still commit, but gives back its request's
/// place between two cores.
pub(crate) fn end_waits(replica: &mut Replica, is_over: &dyn Fn(ItemId) -> bool, cx: &mut Cx<'_>) {
    let is_over = |appender| matches!(appender, Appender::Item(item) if is_over(item));
    for wait in replica
        .batches
        .proposed
        .take_if(|wait| is_over(wait.appender))
    {
        cx.refuse(wait.appender, Error::TimedOut);
    }
    for held in replica
        .batches
        .held
        .extract_if(.., |held| is_over(held.appender))
    {
        cx.refuse(held.appender, Error::TimedOut);
    }
    uncommitted::refuse_if_overdue(replica, cx);
}

impl Replica {
    /// Proposes a batch, joins the wait of the batch that it repeats, holds it behind those that
    /// are held already, or refuses it.
    pub(crate) fn append(&mut self, append: Append, cx: &mut Cx<'_>) {
        if self.is_transferring || self.batches.are_held() {
            return self.batches.held.push(append);
        }
        let in_sync = append.in_sync;
        let bytes = append.batch.len() as u64;
        let room = if append.is_marker() {
            self.room_for_marker(in_sync, bytes, cx)
        } else {
            self.room(in_sync, bytes, cx)
        };
        match room {
            Ok(Room::Some) => admit(self, append, Sure::Nothing, cx),
            Ok(Room::None) => {
                // Connections that feed it stop reading once their requests in flight are many, so
                // nothing is refused and order is kept.
                self.batches.held.push(append);
                cx.tell(News::Blocked);
            }
            Ok(Room::AfterCommit) => {
                self.batches.held.push(append);
                uncommitted::await_commit(self);
            }
            Err(error) => {
                refuse(self, append.appender, error, cx);
                uncommitted::refuse_if_overdue(self, cx);
            }
        }
    }

    /// Ends a producer's transaction here, by a marker.
    pub(crate) fn end(&mut self, item: &MarkerItem, appender: Appender, cx: &mut Cx<'_>) {
        if self.assigned.is_lone()
            && let Err(error) = cx.outside.admit(self.log, 0)
            && error.kind == Kind::Corrupt
        {
            return cx.refuse(appender, Error::ReadOnly(error.to_string()));
        }
        let wall = cx.outside.wall();
        let batch = item.marker.batch(item.producer, item.epoch, wall);
        let append = Append {
            appender,
            origin: Origin::Marker(item.marker, item.rule),
            header: BatchHeader::parse(&batch).expect("it was just built"),
            batch,
            in_sync: true,
        };
        self.append(append, cx);
    }

    /// What is refused before anything is appended.
    pub(crate) fn room(&self, in_sync: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        let room = self.room_here(in_sync, bytes, cx)?;
        // Full followers store what their quorum needs, so the leader must keep new records from their reserve.
        if !self.assigned.is_lone() && cx.consensus.lacks_space(self.assigned.group) {
            Err(Error::NotEnoughReplicas)
        } else {
            Ok(room)
        }
    }

    /// A marker may use the reserve, because an open transaction holds back readers and compaction.
    fn room_for_marker(&self, in_sync: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        match self.room_here(in_sync, bytes, cx) {
            Err(Error::DiskFull) if cx.outside.fill() == Fill::Reserve => {
                uncommitted::room(self, bytes, cx)
            }
            room => room,
        }
    }

    fn room_here(&self, in_sync: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        check_leads(self, cx.node)?;
        self.check_health()?;
        // Check the minimum ISR before the append. Otherwise each retry would add the record again.
        let lag_max = match self.assigned.settings.min_insync_replicas {
            ..=2 => cx.image.broker_settings().replica_lag_time_max,
            _ => SPREADING_MAX,
        };
        if in_sync && !has_in_sync(self, lag_max, cx) {
            return Err(Error::NotEnoughReplicas);
        }
        let may_be_old = || cx.image.level() < LEVEL_OF_SAFETY_RULES;
        if bytes > COPIED_BYTES_MAX && may_be_old() && !self.assigned.is_lone() {
            return Err(Error::TooLarge);
        }
        match cx.outside.admit(self.log, bytes) {
            Ok(()) => uncommitted::room(self, bytes, cx),
            Err(error) => match error.kind {
                Kind::Overloaded => Ok(Room::None),
                Kind::DiskFull => Err(Error::DiskFull),
                Kind::TooLarge => Err(Error::TooLarge),
                _ => Err(Error::Storage(error.to_string())),
            },
        }
    }

    /// The log may have room: what was held goes on in its order.
    pub(crate) fn release(&mut self, cx: &mut Cx<'_>) {
        for held in self.batches.take_held() {
            self.append(held, cx);
        }
    }

    /// Another instance of the coordinator lives here, or none. What the last one had left and what
    /// is not proposed yet must not follow on what the next one reads.
    pub(crate) fn host(&mut self, instance: Option<u64>) {
        self.coordinator = instance;
        let others = |held: &Append| !matches!(held.appender, Appender::Coordinator(_));
        self.batches.held.retain(others);
    }
}

fn admit(replica: &mut Replica, append: Append, sure: Sure, cx: &mut Cx<'_>) {
    let appender = append.appender;
    let producer = append.header.producer_id;
    if let Appender::Coordinator(instance) = appender
        && replica.coordinator != Some(instance)
    {
        // Another instance reads the log: it would not know of this batch.
        return;
    }
    let is_unheard = producer.0 >= cx.image.next_producer();
    if is_unheard && sure == Sure::KnowsIds {
        // This cluster never gave out the id: the producer is older than the data directory, and
        // goes on where it was.
        let ids = producer..ProducerId(producer.0.saturating_add(1));
        replica.partition.producers_mut().assume_forgotten(ids);
    }
    let error = match replica.partition.admit(&append.header, append.origin) {
        Ok(Admission::Append { .. }) => return propose(replica, append, cx),
        Ok(Admission::Duplicate { base, last }) => {
            let wait = CommitWait {
                appender,
                produced: produced(replica, base, TimestampMs::NONE),
                in_sync: append.in_sync,
            };
            if replica.partition.high_watermark() <= last {
                return replica.batches.proposed.wait(last.plus(1), wait);
            }
            return answer(replica, wait, cx);
        }
        // Producer states of earlier leaders count only once they are known to be committed.
        Err(Refusal::NotReady) => return replica.batches.held.push(append),
        Err(Refusal::NotLeader) => replica.leadership.not_leader(cx.node),
        Err(Refusal::Misplaced) => Error::Mirror(MirrorRefusal::Offset {
            end: replica.partition.next_offset(),
        }),
        Err(Refusal::Role) if append.is_mirrored() => Error::Mirror(MirrorRefusal::Role),
        // Producers try again. A coordinator gives its marker up, so that refusal must be the truth.
        Err(Refusal::Role) if !matches!(append.origin, Origin::Marker(..)) => read_only(replica),
        // What else it says of producers may be outdated too.
        Err(_) if sure == Sure::Nothing && !replica.assigned.is_lone() => {
            return doubt(replica, append, cx);
        }
        Err(Refusal::Gap) if is_unheard && sure != Sure::KnowsIds => {
            return ask_for_ids(replica, append, cx);
        }
        // The marker has nothing to end here.
        Err(Refusal::Role) if replica.partition.role().role == Role::Fenced => {
            let end = replica.partition.high_watermark();
            return cx.appended(appender, Ok(produced(replica, end, TimestampMs::NONE)));
        }
        Err(Refusal::Role) => read_only(replica),
        Err(Refusal::Fenced) => Error::ProducerFenced,
        Err(Refusal::Gap) => Error::SequenceGap,
        Err(Refusal::Forgotten) => Error::SequenceForgotten,
        Err(Refusal::Unverified) => Error::NotInTransaction,
        Err(Refusal::OutsideTransaction) => Error::OutsideTransaction,
        Err(Refusal::TransactionsFull) => Error::TransactionsFull,
        Err(Refusal::CoordinatorFenced) => Error::CoordinatorFenced,
    };
    refuse(replica, appender, error, cx);
}

/// Nothing of a coordinator may follow a batch that it has lost: it hears of it after this step.
fn refuse(replica: &mut Replica, appender: Appender, error: Error, cx: &mut Cx<'_>) {
    if let Appender::Coordinator(instance) = appender
        && replica.coordinator == Some(instance)
    {
        replica.host(None);
    }
    cx.refuse(appender, error);
}

/// A refusal by what is known of a producer ends its sequence, so it must be the truth. A replica
/// that was cut off or stood still may believe that it leads while a newer leader has taken batches:
/// it finds a gap before the next one of a producer that did nothing wrong. So an empty entry is
/// proposed, and the batch is judged again once that has committed; a replica that leads no more
/// tells the producer so instead.
fn doubt(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    // It takes memory until the next commit, as a proposed batch does.
    uncommitted::proposed(replica, append.batch.len() as u64, cx);
    replica.batches.doubted.push_back(append);
    let at = replica.partition.next_offset();
    cx.propose(replica.assigned.group, EntryKind::Opening, at, Bytes::new());
}

/// An empty entry of this leadership has committed after its first: it is the barrier of the batch
/// that has waited longest. This replica led when that batch came.
pub(super) fn settle_doubt(replica: &mut Replica, cx: &mut Cx<'_>) {
    if let Some(append) = replica.batches.doubted.pop_front() {
        admit(replica, append, Sure::Leads, cx);
    }
}

/// A producer's later batch came first, and this node has not heard of its id. If the id is new, the
/// first batch was refused somewhere and comes again; it must not find the later one written.
fn ask_for_ids(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    let batches = &mut replica.batches;
    batches.last_unheard += 1;
    let number = batches.last_unheard;
    batches.unheard.push_back((number, append));
    cx.fx.jobs.push(Job::Ids(IdsJob {
        group: replica.assigned.group,
        epoch: replica.leadership.epoch,
        number,
    }));
}

/// This node knows all producer ids that were given out before a batch began to wait for them: it is judged
/// again, and those that came before it. If nobody could tell, its producer is asked to come again.
pub(crate) fn heard_of_ids(replica: &mut Replica, job: &IdsJob, are_known: bool, cx: &mut Cx<'_>) {
    // The batches of an earlier leadership were turned away.
    if job.epoch != replica.leadership.epoch {
        return;
    }
    let unheard = &mut replica.batches.unheard;
    if !are_known {
        let at = unheard.iter().position(|(number, _)| *number == job.number);
        if let Some((_, append)) = at.and_then(|at| unheard.remove(at)) {
            refuse(replica, append.appender, Error::TimedOut, cx);
        }
        return;
    }
    let known = unheard.partition_point(|(number, _)| *number <= job.number);
    let known: Vec<Append> = unheard.drain(..known).map(|(_, append)| append).collect();
    for append in known {
        admit(replica, append, Sure::KnowsIds, cx);
    }
}

fn propose(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    let accepted = replica.partition.accept(&append.header, append.origin);
    let stamps_time = replica.assigned.settings.append_time && !append.is_mirrored();
    let mut batch = append.batch;
    let mut append_time = TimestampMs::NONE;
    if stamps_time {
        append_time = cx.outside.wall();
        stamp_append_time(&mut batch, append_time);
    }
    stamp(&mut batch, accepted.base, accepted.epoch);
    let wait = CommitWait {
        appender: append.appender,
        produced: produced(replica, accepted.base, append_time),
        in_sync: append.in_sync,
    };
    replica.batches.proposed.wait(accepted.next, wait);
    uncommitted::proposed(replica, batch.len() as u64, cx);
    if !append.header.attributes.is_control() {
        replica.traffic.in_batches += 1;
        replica.traffic.in_bytes += batch.len() as u64;
        replica.traffic.in_records += u64::from(append.header.record_count.unsigned_abs());
    }
    cx.counters.produced_batches += 1;
    cx.counters.produced_bytes += batch.len() as u64;
    cx.propose(
        replica.assigned.group,
        EntryKind::Batch,
        accepted.base,
        batch.freeze(),
    );
}

fn produced(replica: &Replica, base: Offset, append_time: TimestampMs) -> Produced {
    Produced {
        base,
        log_start: replica.partition.visible_start(),
        append_time,
    }
}

/// Whether `min.insync.replicas` voters have kept up within `lag_max`, this one included. All are enough,
/// however many are asked for. Replicas that are being added have no vote until they have caught up.
pub(super) fn has_in_sync(replica: &Replica, lag_max: Duration, cx: &Cx<'_>) -> bool {
    let least = replica.assigned.settings.min_insync_replicas;
    // A leader is in sync with itself.
    if least <= 1 || replica.assigned.is_lone() {
        return true;
    }
    let voters = cx
        .consensus
        .standings(replica.assigned.group, cx.outside.now(), lag_max);
    let in_sync = voters.iter().filter(|voter| voter.behind_since.is_none());
    let in_sync = in_sync.count();
    // Nobody is, if this replica leads no more.
    in_sync > 0 && in_sync >= (least as usize).min(voters.len())
}
