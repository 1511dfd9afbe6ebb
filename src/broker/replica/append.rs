//! The append path of a leader: it checks a batch, assigns its offsets, and proposes it to Raft. A
//! batch that can't be proposed yet is held or refused.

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

/// The size of the largest batch that is replicated while a node may still run version 0.1.
///
/// A batch travels between nodes in one frame, and version 0.1 accepts frames of 64 MiB at most. A
/// larger batch would never arrive, and would block all batches after it. Later versions accept any
/// size, so only the journal limits a batch.
const COPIED_BYTES_MAX/*>LEGACY_REPLICATED_BATCH_BYTES_MAX*/: u64 = 63 << 20;

/// A request to append one record batch to a partition.
pub(crate) struct Append/*>BatchAppend*/ {
    pub(crate) appender: Appender,
    /// The kind of writer, which decides the checks that the batch must pass.
    pub(crate) origin: Origin,
    pub(crate) header: BatchHeader,
    /// The encoded batch, including its header.
    pub(crate) batch: BytesMut,
    /// Whether `min.insync.replicas` applies, as with `acks=all`. That many replicas must be in
    /// sync before the append, and must store the batch before it is acknowledged.
    pub(crate) in_sync/*>needs_min_isr*/: bool,
}

/// The receiver of an append's outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Appender {
    /// One batch of a produce request.
    Item/*>Produce*/(ItemId),
    /// One transaction marker of a request, which gets its reply once the markers are flushed.
    Flushed/*>Marker*/(ItemId),
    /// The coordinator that the partition hosts, identified by its instance number.
    Coordinator(u64),
    /// The replica itself, which writes abort markers. The outcome is dropped.
    Nobody/*>Internal*/,
}

/// The batches of one partition whose appenders still wait for an outcome. The listeners' limit on
/// requests in flight bounds their number.
#[derive(Default)]
pub(super) struct Batches/*>PendingBatches*/ {
    /// The appenders of proposed batches, which wait for the commit.
    pub(super) proposed: CommitWaiters<CommitWait>,
    /// Committed batches that wait until `min.insync.replicas` replicas store the entry at the
    /// given index, in log order.
    pub(super) spreading/*>awaiting_min_isr*/: VecDeque<(LogIndex, CommitWait)>,
    /// The part of the log's memory budget that uncommitted batches use.
    pub(super) uncommitted: Uncommitted,
    /// Batches that can't be proposed yet, in order of arrival. They wait for a new leader to
    /// become ready, for capacity in the log, for the next commit, or for the end of a leader
    /// transfer.
    held: Vec<Append>,
    /// Batches that failed the producer checks and are checked again once the leadership is
    /// confirmed, in order of arrival. Each waits for its own barrier entry, proposed after the
    /// batch arrived.
    doubted/*>awaiting_barrier*/: VecDeque<Append>,
    /// Batches with an unknown producer id and a sequence gap, each with its ticket, in order of
    /// arrival. Each waits until the local metadata has all producer ids that were allocated before
    /// the batch arrived.
    unheard/*>awaiting_producer_ids*/: VecDeque<(u64, Append)>,
    /// The ticket of the last batch that began to wait for the allocated producer ids.
    last_unheard/*>last_producer_ids_ticket*/: u64,
}

/// An acknowledgement that is sent to an appender once its batch is committed.
pub(super) struct CommitWait/*>PendingAck*/ {
    pub(super) appender: Appender,
    /// The offsets and the append time to report on success.
    pub(super) produced: Produced,
    /// Whether the acknowledgement also waits until `min.insync.replicas` replicas store the batch.
    pub(super) in_sync/*>needs_min_isr*/: bool,
}

/// The facts that a leader has confirmed since a batch arrived. A refusal by producer state is
/// final, so it must not rest on stale state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sure/*>ConfirmedSinceArrival*/ {
    /// Another leader may have been elected, and the local metadata may be stale.
    Nothing,
    /// This replica was still the leader after the batch arrived.
    Leads/*>Leadership*/,
    /// The leadership is confirmed, and the local metadata has all producer ids that were allocated
    /// before the batch arrived.
    KnowsIds/*>LeadershipAndProducerIds*/,
}

/// Whether the log has the capacity for a batch now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room/*>AppendCapacity*/ {
    Some/*>Available*/,
    /// The batch must wait until the core's log accepts appends again.
    None/*>LogOverloaded*/,
    /// The batch must wait for the next commit: the log has capacity, but this partition has used
    /// its share.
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
    /// Removes all pending batches, and returns their appenders. Proposed batches may still commit.
    pub(super) fn drain(&mut self) -> Vec<Appender> {
        self.uncommitted = Uncommitted::default();
        let proposed = self.proposed.drain().map(|ack| ack.appender);
        let mut appenders: Vec<Appender> = proposed.collect();
        appenders.extend(self.spreading.drain(..).map(|(_, ack)| ack.appender));
        appenders.extend(self.held.drain(..).map(|held| held.appender));
        appenders.extend(self.doubted.drain(..).map(|held| held.appender));
        appenders.extend(self.unheard.drain(..).map(|(_, held)| held.appender));
        appenders
    }

    /// Returns whether no batch waits for its commit, for `min.insync.replicas`, or for a repeated
    /// producer check. Held batches don't count.
    pub(super) fn are_settled/*>has_none_in_flight*/(&self) -> bool {
        let are_all_checked = self.doubted.is_empty() && self.unheard.is_empty();
        self.proposed.is_empty() && self.spreading.is_empty() && are_all_checked
    }

    /// Returns whether any batch waits to be proposed.
    pub(super) fn are_held/*>has_held*/(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns whether a transaction marker of `producer` waits to be proposed.
    pub(super) fn hold_marker_of/*>has_held_marker*/(&self, producer: ProducerId) -> bool {
        let is_marker = |held: &&Append| held.is_marker();
        let mut markers = self.held.iter().filter(is_marker);
        markers.any(|marker| marker.header.producer_id == producer)
    }

    /// Returns the offset after the last mirrored batch that waits to be proposed.
    pub(super) fn mirrored_end/*>held_mirrored_end*/(&self) -> Option<Offset> {
        let last = self.held.iter().rfind(|held| held.is_mirrored());
        last.map(|last| last.header.next_offset())
    }

    /// Removes and returns the batches that wait to be proposed, so that the caller can append
    /// something before them.
    pub(super) fn take_held(&mut self) -> Vec<Append> {
        std::mem::take(&mut self.held)
    }
}

/// Returns whether any batch waits to be proposed or committed.
pub(crate) fn has_waits/*>has_pending_appends*/(replica: &Replica) -> bool {
    replica.batches.are_held() || !replica.batches.proposed.is_empty()
}

/// Fails the pending batches of expired produce requests with `TimedOut`.
///
/// A held batch is dropped, or each retry would add another copy in memory. A proposed batch may
/// still commit, but the reply frees its request's slot in the channel between two cores.
pub(crate) fn end_waits/*>expire_appends*/(replica: &mut Replica, is_expired: &dyn Fn(ItemId) -> bool, cx: &mut Cx<'_>) {
    let is_expired = |appender| matches!(appender, Appender::Item(item) if is_expired(item));
    for ack in replica
        .batches
        .proposed
        .take_if(|ack| is_expired(ack.appender))
    {
        cx.refuse(ack.appender, Error::TimedOut);
    }
    for held in replica
        .batches
        .held
        .extract_if(.., |held| is_expired(held.appender))
    {
        cx.refuse(held.appender, Error::TimedOut);
    }
    uncommitted::refuse_if_overdue(replica, cx);
}

impl Replica {
    /// Proposes a batch, or holds or refuses it. A duplicate waits for the commit of the original
    /// batch. The outcome is reported by [`News::Appended`].
    pub(crate) fn append(&mut self, append: Append, cx: &mut Cx<'_>) {
        // A batch must not overtake those that are held already.
        if self.is_transferring || self.batches.are_held() {
            return self.batches.held.push(append);
        }
        let needs_min_isr = append.in_sync;
        let bytes = append.batch.len() as u64;
        let capacity = if append.is_marker() {
            self.room_for_marker(needs_min_isr, bytes, cx)
        } else {
            self.room(needs_min_isr, bytes, cx)
        };
        match capacity {
            Ok(Room::Some) => admit(self, append, Sure::Nothing, cx),
            Ok(Room::None) => {
                // Holding the batch keeps the order and refuses nothing. The queue stays bounded,
                // because a connection stops reading once it has many requests in flight.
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

    /// Appends the commit or abort marker that ends a producer's transaction in this partition.
    pub(crate) fn end/*>append_marker*/(&mut self, item: &MarkerItem, appender: Appender, cx: &mut Cx<'_>) {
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
            header: BatchHeader::parse(&batch).expect("a newly built marker has a valid header"),
            batch,
            in_sync: true,
        };
        self.append(append, cx);
    }

    /// Checks whether this replica can append a batch of `bytes` now.
    ///
    /// # Errors
    /// If the replica is not a healthy leader, too few replicas are in sync or have disk space, the
    /// local disk is full, or the batch is too large.
    pub(crate) fn room/*>check_capacity*/(&self, needs_min_isr: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        let capacity = self.room_here(needs_min_isr, bytes, cx)?;
        // A follower with a full disk still stores what its quorum needs, from its reserve. So the
        // leader must refuse new records to protect that reserve.
        if !self.assigned.is_lone() && cx.consensus.lacks_space(self.assigned.group) {
            Err(Error::NotEnoughReplicas)
        } else {
            Ok(capacity)
        }
    }

    /// Checks whether this replica can append a transaction marker now. A marker may use the disk's
    /// reserve, because an open transaction holds back consumers and compaction.
    fn room_for_marker/*>check_marker_capacity*/(&self, needs_min_isr: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        match self.room_here(needs_min_isr, bytes, cx) {
            Err(Error::DiskFull) if cx.outside.fill() == Fill::Reserve => {
                uncommitted::room(self, bytes, cx)
            }
            capacity => capacity,
        }
    }

    /// Checks the leadership, the minimum ISR, and the capacity of the local log for a batch of
    /// `bytes`. Ignores the followers' disk space.
    fn room_here/*>check_local_capacity*/(&self, needs_min_isr: bool, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
        check_leads(self, cx.node)?;
        self.check_health()?;
        // Check the minimum ISR before the append. Otherwise each retry would add the record again.
        let lag_max = match self.assigned.settings.min_insync_replicas {
            ..=2 => cx.image.broker_settings().replica_lag_time_max,
            _ => SPREADING_MAX,
        };
        if needs_min_isr && !has_in_sync(self, lag_max, cx) {
            return Err(Error::NotEnoughReplicas);
        }
        let may_have_old_nodes = || cx.image.level() < LEVEL_OF_SAFETY_RULES;
        if bytes > COPIED_BYTES_MAX && may_have_old_nodes() && !self.assigned.is_lone() {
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

    /// Tries again to append the batches that wait to be proposed, in their order of arrival.
    pub(crate) fn release/*>retry_held_batches*/(&mut self, cx: &mut Cx<'_>) {
        for held in self.batches.take_held() {
            self.append(held, cx);
        }
    }

    /// Sets the instance number of the coordinator that the partition hosts, and drops the held
    /// batches of the previous instance. The new instance would miss them when it loads its state
    /// from the log.
    pub(crate) fn host/*>set_coordinator*/(&mut self, instance: Option<u64>) {
        self.coordinator = instance;
        let is_from_others = |held: &Append| !matches!(held.appender, Appender::Coordinator(_));
        self.batches.held.retain(is_from_others);
    }
}

/// Checks a batch against the producer state and the mirror role, and proposes it if it passes. If
/// the reason for a refusal may be stale, the batch waits for a second check.
fn admit/*>check_and_propose*/(replica: &mut Replica, append: Append, confirmed: Sure, cx: &mut Cx<'_>) {
    let appender = append.appender;
    let producer = append.header.producer_id;
    if let Appender::Coordinator(instance) = appender
        && replica.coordinator != Some(instance)
    {
        // The coordinator was replaced. The next instance loads the log, and would miss this batch.
        return;
    }
    let is_unknown_id = producer.0 >= cx.image.next_producer();
    if is_unknown_id && confirmed == Sure::KnowsIds {
        // This cluster never allocated the id. The producer is older than the data directory, and
        // may continue with its sequence.
        let ids = producer..ProducerId(producer.0.saturating_add(1));
        replica.partition.producers_mut().assume_forgotten(ids);
    }
    let error = match replica.partition.admit(&append.header, append.origin) {
        Ok(Admission::Append { .. }) => return propose(replica, append, cx),
        Ok(Admission::Duplicate { base, last }) => {
            let ack = CommitWait {
                appender,
                produced: produced(replica, base, TimestampMs::NONE),
                in_sync: append.in_sync,
            };
            // A duplicate is not acknowledged before the original batch is committed.
            if replica.partition.high_watermark() <= last {
                return replica.batches.proposed.wait(last.plus(1), ack);
            }
            return answer(replica, ack, cx);
        }
        // The producer state of earlier leaders is valid only once their entries are known to be
        // committed.
        Err(Refusal::NotReady) => return replica.batches.held.push(append),
        Err(Refusal::NotLeader) => replica.leadership.not_leader(cx.node),
        Err(Refusal::Misplaced) => Error::Mirror(MirrorRefusal::Offset {
            end: replica.partition.next_offset(),
        }),
        Err(Refusal::Role) if append.is_mirrored() => Error::Mirror(MirrorRefusal::Role),
        // A producer retries this error. A coordinator abandons its marker instead, so a marker is
        // refused only once the leadership is confirmed.
        Err(Refusal::Role) if !matches!(append.origin, Origin::Marker(..)) => read_only(replica),
        // All other refusals rest on state that is stale if another leader has been elected.
        Err(_) if confirmed == Sure::Nothing && !replica.assigned.is_lone() => {
            return doubt(replica, append, cx);
        }
        Err(Refusal::Gap) if is_unknown_id && confirmed != Sure::KnowsIds => {
            return ask_for_ids(replica, append, cx);
        }
        // The producer has no open transaction here, so the marker succeeds without an offset.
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

/// Fails an append. If the hosted coordinator wrote the batch, the coordinator is detached at once.
/// It receives the error only after this step, and none of its later batches may follow the lost
/// one.
fn refuse/*>refuse_append*/(replica: &mut Replica, appender: Appender, error: Error, cx: &mut Cx<'_>) {
    if let Appender::Coordinator(instance) = appender
        && replica.coordinator == Some(instance)
    {
        replica.host(None);
    }
    cx.refuse(appender, error);
}

/// Defers the refusal of a batch until a barrier entry confirms that this replica still leads.
///
/// A refusal by producer state ends the producer's sequence, so it must be correct. A leader that
/// was partitioned or paused may have missed batches that a newer leader accepted. It then finds a
/// sequence gap for a producer that did nothing wrong. So it proposes an empty entry, and checks
/// the batch again once that entry commits. A deposed leader returns `NotLeader` instead.
fn doubt/*>await_barrier*/(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    // The batch uses memory until the next commit, as a proposed batch does.
    uncommitted::proposed(replica, append.batch.len() as u64, cx);
    replica.batches.doubted.push_back(append);
    let offset = replica.partition.next_offset();
    cx.propose(replica.assigned.group, EntryKind::Opening, offset, Bytes::new());
}

/// Checks again the oldest batch that waits for a barrier. A barrier is any empty entry of this
/// term after the first, and its commit proves that this replica led when the batch arrived.
pub(super) fn settle_doubt/*>handle_barrier_commit*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    if let Some(append) = replica.batches.doubted.pop_front() {
        admit(replica, append, Sure::Leads, cx);
    }
}

/// Defers a batch with a sequence gap and an unknown producer id, and starts a job that brings the
/// allocated ids up to date.
///
/// If the id is newly allocated, the producer's first batch was refused somewhere and will be
/// retried. The later batch must not be written before it.
fn ask_for_ids/*>await_producer_ids*/(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    let batches = &mut replica.batches;
    batches.last_unheard += 1;
    let ticket = batches.last_unheard;
    batches.unheard.push_back((ticket, append));
    cx.fx.jobs.push(Job::Ids(IdsJob {
        group: replica.assigned.group,
        epoch: replica.leadership.epoch,
        number: ticket,
    }));
}

/// Resumes the batches that waited for `job` to bring the allocated producer ids up to date.
///
/// On success, the job's batch and all earlier ones are checked again. On failure, only the job's
/// batch is refused, with the retriable `TimedOut`.
pub(crate) fn heard_of_ids/*>handle_producer_ids_result*/(replica: &mut Replica, job: &IdsJob, are_ids_current: bool, cx: &mut Cx<'_>) {
    // The batches of an earlier leader epoch were refused when it ended.
    if job.epoch != replica.leadership.epoch {
        return;
    }
    let waiting = &mut replica.batches.unheard;
    if !are_ids_current {
        let position = waiting.iter().position(|(ticket, _)| *ticket == job.number);
        if let Some((_, append)) = position.and_then(|position| waiting.remove(position)) {
            refuse(replica, append.appender, Error::TimedOut, cx);
        }
        return;
    }
    let ready_count = waiting.partition_point(|(ticket, _)| *ticket <= job.number);
    let ready: Vec<Append> = waiting.drain(..ready_count).map(|(_, append)| append).collect();
    for append in ready {
        admit(replica, append, Sure::KnowsIds, cx);
    }
}

/// Assigns offsets to a checked batch, stamps its header, and proposes it to Raft.
fn propose/*>propose_batch*/(replica: &mut Replica, append: Append, cx: &mut Cx<'_>) {
    let accepted = replica.partition.accept(&append.header, append.origin);
    // A mirrored batch keeps the timestamps of its source.
    let stamps_time = replica.assigned.settings.append_time && !append.is_mirrored();
    let mut batch = append.batch;
    let mut append_time = TimestampMs::NONE;
    if stamps_time {
        append_time = cx.outside.wall();
        stamp_append_time(&mut batch, append_time);
    }
    stamp(&mut batch, accepted.base, accepted.epoch);
    let ack = CommitWait {
        appender: append.appender,
        produced: produced(replica, accepted.base, append_time),
        in_sync: append.in_sync,
    };
    replica.batches.proposed.wait(accepted.next, ack);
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

/// Builds the successful outcome of a batch that starts at `base`.
fn produced/*>produce_result*/(replica: &Replica, base: Offset, append_time: TimestampMs) -> Produced {
    Produced {
        base,
        log_start: replica.partition.visible_start(),
        append_time,
    }
}

/// Returns whether `min.insync.replicas` voters, including the leader, have caught up within
/// `lag_max`.
///
/// The setting is capped at the number of voters. A replica that is being added is no voter until
/// it has caught up.
pub(super) fn has_in_sync/*>has_min_isr*/(replica: &Replica, lag_max: Duration, cx: &Cx<'_>) -> bool {
    let min_isr = replica.assigned.settings.min_insync_replicas;
    // A leader is in sync with itself.
    if min_isr <= 1 || replica.assigned.is_lone() {
        return true;
    }
    let voters = cx
        .consensus
        .standings(replica.assigned.group, cx.outside.now(), lag_max);
    let isr_size = voters.iter().filter(|voter| voter.behind_since.is_none()).count();
    // The ISR is empty if this replica no longer leads.
    isr_size > 0 && isr_size >= (min_isr as usize).min(voters.len())
}
