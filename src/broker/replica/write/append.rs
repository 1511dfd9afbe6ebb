//! The append path of a leader: it checks a batch, assigns its offsets, and proposes it to Raft. A
//! batch that can't be proposed yet is held or refused.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{EntryKind, LogIndex, MirrorRole, Offset, ProducerId, TimestampMs};
use corelog_coordinator::CoordinatorKind;
use corelog_log::{DiskFill, ErrorKind};
use corelog_partition::{AppendOrigin, BatchAdmission, BatchRefusal, CommitWaiters};
use corelog_record::{BatchHeader, stamp, stamp_append_time};

use super::commit::MIN_ISR_WAIT_MAX;
use super::uncommitted::UncommittedBacklog;
use crate::api::ProducedBatch;
use crate::api::items::MarkerItem;
use crate::replica::{Replica, ReplicaContext, ReplicaEvent};
use crate::step::job::{Job, SyncProducerIdsJob};
use crate::step::open_requests::RequestItemId;
use crate::{Error, MirrorRefusal, Result};

/// A request to append one record batch to a partition.
pub(crate) struct BatchAppend {
    pub(crate) appender: Appender,
    /// The kind of writer, which decides the checks that the batch must pass.
    pub(crate) origin: AppendOrigin,
    pub(crate) header: BatchHeader,
    /// The encoded batch, including its header.
    pub(crate) batch: BytesMut,
    /// Whether `min.insync.replicas` applies, as with `acks=all`. That many replicas must be in
    /// sync before the append, and must store the batch before it is acknowledged.
    pub(crate) needs_min_isr: bool,
}

/// The receiver of an append's outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Appender {
    /// One batch of a produce request.
    Produce(RequestItemId),
    /// One transaction marker of a request, which gets its reply once the markers are flushed.
    Marker(RequestItemId),
    /// The coordinator that the partition hosts, identified by its instance number.
    Coordinator(u64),
    /// The replica itself, which writes markers. The outcome is dropped.
    Internal,
}

/// The batches of one partition whose appenders still wait for an outcome. The listeners' limit on
/// requests in flight bounds their number.
#[derive(Default)]
pub(in crate::replica) struct PendingBatches {
    /// The appenders of proposed batches, which wait for the commit.
    pub(super) proposed: CommitWaiters<PendingAck>,
    /// Committed batches that wait for `min.insync.replicas` replicas, in log order.
    pub(super) awaiting_min_isr: VecDeque<AckAwaitingMinIsr>,
    /// The part of the log's memory budget that uncommitted batches use.
    pub(super) uncommitted: UncommittedBacklog,
    /// Batches that can't be proposed yet, in order of arrival. They wait for a new leader to
    /// become ready, for capacity in the log, for the next commit, for a jump of the offsets, or
    /// for the end of a leader transfer.
    held: Vec<BatchAppend>,
    /// Batches that failed the producer checks and are checked again once the leadership is
    /// confirmed, in order of arrival. Each waits for its own barrier entry, proposed after the
    /// batch arrived.
    awaiting_barrier: VecDeque<BatchAppend>,
    /// Batches with an unknown producer id and a sequence gap, in order of arrival.
    awaiting_producer_ids: VecDeque<BatchAwaitingProducerIds>,
    /// The ticket of the last batch that began to wait for the allocated producer ids.
    last_producer_ids_ticket: u64,
}

/// The acknowledgement of a committed batch that too few replicas store yet.
pub(super) struct AckAwaitingMinIsr {
    /// The index through which `min.insync.replicas` replicas must store the log.
    pub(super) index: LogIndex,
    pub(super) ack: PendingAck,
}

/// A batch that waits until the local metadata has all producer ids that were allocated before the
/// batch arrived.
struct BatchAwaitingProducerIds {
    /// The number of the job that this batch has started. That job or any later one ends the wait.
    ticket: u64,
    append: BatchAppend,
}

/// An acknowledgement that is sent to an appender once its batch is committed.
pub(super) struct PendingAck {
    pub(super) appender: Appender,
    /// The offsets and the append time to report on success.
    pub(super) produced: ProducedBatch,
    /// Whether the acknowledgement also waits until `min.insync.replicas` replicas store the batch.
    pub(super) needs_min_isr: bool,
}

/// The facts that a leader has confirmed since a batch arrived. A refusal by producer state is
/// final, so it must not rest on stale state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConfirmedSinceArrival {
    /// Another leader may have been elected, and the local metadata may be stale.
    Nothing,
    /// This replica was still the leader after the batch arrived.
    Leadership,
    /// The leadership is confirmed, and the local metadata has all producer ids that were allocated
    /// before the batch arrived.
    LeadershipAndProducerIds,
}

/// Whether the log has the capacity for a batch now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AppendCapacity {
    Available,
    /// The batch must wait until the core's log accepts appends again.
    LogOverloaded,
    /// The batch must wait for the next commit: the log has capacity, but this partition has used
    /// its share.
    AfterCommit,
}

impl BatchAppend {
    fn is_marker(&self) -> bool {
        matches!(self.origin, AppendOrigin::Marker(..) | AppendOrigin::Abort(_))
    }

    fn is_mirrored(&self) -> bool {
        matches!(self.origin, AppendOrigin::Mirror { .. })
    }
}

impl PendingBatches {
    /// Removes all pending batches, and returns their appenders. Proposed batches may still commit.
    pub(in crate::replica) fn drain(&mut self) -> Vec<Appender> {
        self.uncommitted = UncommittedBacklog::default();

        let mut appenders: Vec<Appender> = self.proposed.drain().map(|ack| ack.appender).collect();
        appenders.extend(self.awaiting_min_isr.drain(..).map(|waiting| waiting.ack.appender));
        appenders.extend(self.held.drain(..).map(|held| held.appender));
        appenders.extend(self.awaiting_barrier.drain(..).map(|held| held.appender));
        appenders.extend(self.awaiting_producer_ids.drain(..).map(|held| held.append.appender));
        appenders
    }

    /// Returns whether no batch waits for its commit, for `min.insync.replicas`, or for a repeated
    /// producer check. Held batches don't count.
    pub(in crate::replica) fn has_none_in_flight(&self) -> bool {
        let are_all_checked =
            self.awaiting_barrier.is_empty() && self.awaiting_producer_ids.is_empty();
        self.proposed.is_empty() && self.awaiting_min_isr.is_empty() && are_all_checked
    }

    /// Returns whether any batch waits to be proposed.
    pub(in crate::replica) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns whether a transaction marker of `producer` waits to be proposed.
    pub(in crate::replica) fn has_held_marker(&self, producer: ProducerId) -> bool {
        self.held.iter().any(|held| held.is_marker() && held.header.producer_id == producer)
    }

    /// Returns the offset after the last mirrored batch that waits to be proposed.
    pub(in crate::replica) fn held_mirrored_end(&self) -> Option<Offset> {
        let last = self.held.iter().rfind(|held| held.is_mirrored())?;
        Some(last.header.next_offset())
    }

    /// Removes and returns the batches that wait to be proposed, so that the caller can append
    /// something before them.
    pub(in crate::replica) fn take_held(&mut self) -> Vec<BatchAppend> {
        std::mem::take(&mut self.held)
    }
}

impl Replica {
    /// Returns whether any batch waits to be proposed or committed.
    pub(crate) fn has_pending_appends(&self) -> bool {
        self.batches.has_held() || !self.batches.proposed.is_empty()
    }

    /// Fails the pending batches of expired produce requests with `TimedOut`.
    ///
    /// A held batch is dropped, or each retry would add another copy in memory. A proposed batch
    /// may still commit, but the reply frees its request's slot in the channel between two cores.
    pub(crate) fn expire_appends(
        &mut self,
        is_expired: &dyn Fn(RequestItemId) -> bool,
        cx: &mut ReplicaContext<'_>,
    ) {
        let has_expired =
            |appender| matches!(appender, Appender::Produce(item) if is_expired(item));
        let PendingBatches { proposed, held, .. } = &mut self.batches;

        for ack in proposed.take_if(|ack| has_expired(ack.appender)) {
            cx.fail_append(ack.appender, Error::TimedOut);
        }
        for append in held.extract_if(.., |append| has_expired(append.appender)) {
            cx.fail_append(append.appender, Error::TimedOut);
        }

        self.refuse_held_if_overdue(cx);
    }

    /// Fails with `Stalled` the client requests whose proposed batches wait for disk space, so that
    /// clients need not wait for their timeouts.
    ///
    /// The batches stay proposed, and may commit once there is space. A producer's retry is refused
    /// until then, and afterwards gets the batch's offset.
    pub(crate) fn fail_stalled_appends(&mut self, cx: &mut ReplicaContext<'_>) {
        let of_clients = self
            .batches
            .proposed
            .take_if(|ack| matches!(ack.appender, Appender::Produce(_) | Appender::Marker(_)));
        for ack in of_clients {
            cx.fail_append(ack.appender, Error::Stalled);
        }
    }

    /// Proposes a batch, or holds or refuses it. A duplicate waits for the commit of the original
    /// batch. The outcome is reported by [`ReplicaEvent::Appended`].
    pub(crate) fn append(&mut self, append: BatchAppend, cx: &mut ReplicaContext<'_>) {
        // A batch must not overtake those that are held already.
        if self.is_transferring || self.batches.has_held() {
            return self.batches.held.push(append);
        }

        let needs_min_isr = append.needs_min_isr;
        let bytes = append.batch.len() as u64;
        let capacity = if append.is_marker() {
            self.check_marker_capacity(needs_min_isr, bytes, cx)
        } else if matches!(append.appender, Appender::Coordinator(_)) {
            self.check_coordinator_capacity(needs_min_isr, bytes, cx)
        } else {
            self.check_capacity(needs_min_isr, bytes, cx)
        };

        match capacity {
            Ok(AppendCapacity::Available) => {
                self.check_and_propose(append, ConfirmedSinceArrival::Nothing, cx)
            }
            Ok(AppendCapacity::LogOverloaded) => {
                // Holding the batch keeps the order and refuses nothing. The queue stays bounded,
                // because a connection stops reading once it has many requests in flight.
                self.batches.held.push(append);
                cx.emit(ReplicaEvent::AwaitingLogCapacity);
            }
            Ok(AppendCapacity::AfterCommit) => {
                self.batches.held.push(append);
                self.retry_after_next_commit();
            }
            Err(error) => {
                self.refuse_append(append.appender, error, cx);
                self.refuse_held_if_overdue(cx);
            }
        }
    }

    /// Appends the commit or abort marker that ends a producer's transaction in this partition.
    pub(crate) fn append_marker(
        &mut self,
        item: &MarkerItem,
        appender: Appender,
        cx: &mut ReplicaContext<'_>,
    ) {
        // No other replica can repair this log. `ReadOnly` makes the coordinator give up its
        // marker, instead of retrying it for ever.
        if self.assignment.is_sole_replica()
            && let Err(error) = cx.env.admit(self.log_key, 0)
            && error.kind == ErrorKind::Corrupt
        {
            return cx.fail_append(appender, Error::ReadOnly(error.to_string()));
        }

        let wall = cx.env.wall();
        let batch = item.marker.to_batch(item.producer, item.epoch, wall);
        let append = BatchAppend {
            appender,
            origin: AppendOrigin::Marker(item.marker, item.epoch_rule),
            header: BatchHeader::parse(&batch).expect("a newly built marker has a valid header"),
            batch,
            needs_min_isr: true,
        };
        self.append(append, cx);
    }

    /// Checks whether this replica can append a batch of `bytes` now.
    ///
    /// # Errors
    /// If the replica is not a healthy leader, too few replicas are in sync or have disk space, the
    /// local disk is full, or the batch is too large.
    pub(crate) fn check_capacity(
        &self,
        needs_min_isr: bool,
        bytes: u64,
        cx: &ReplicaContext<'_>,
    ) -> Result<AppendCapacity> {
        let capacity = self.check_local_capacity(needs_min_isr, bytes, cx)?;

        // A follower with a full disk still stores what its quorum needs, from its reserve. So the
        // leader must refuse new records to protect that reserve.
        if !self.assignment.is_sole_replica()
            && cx.consensus.quorum_lacks_space(self.assignment.group)
        {
            return Err(Error::NotEnoughReplicas);
        }

        Ok(capacity)
    }

    /// Checks whether the hosted coordinator can append now. A transaction coordinator may use the
    /// disk's reserve, because each marker needs its decision first.
    pub(crate) fn check_coordinator_capacity(
        &self,
        needs_min_isr: bool,
        bytes: u64,
        cx: &ReplicaContext<'_>,
    ) -> Result<AppendCapacity> {
        // A quorum is enough for a coordinator, except after a recovery, when that is one disk.
        let needs_min_isr = needs_min_isr || self.recovery_factor(cx).is_some();

        match self.check_capacity(needs_min_isr, bytes, cx) {
            Err(Error::DiskFull | Error::NotEnoughReplicas) if self.is_transaction_log(cx) => {
                self.check_marker_capacity(needs_min_isr, bytes, cx)
            }
            capacity => capacity,
        }
    }

    /// Returns whether the partition belongs to the topic of the transaction coordinators.
    fn is_transaction_log(&self, cx: &ReplicaContext<'_>) -> bool {
        let topic = cx.image.topic(self.assignment.key.topic);
        topic.is_some_and(|topic| topic.name == CoordinatorKind::Transactions.topic())
    }

    /// Checks whether this replica can append a transaction marker now. A marker may use the disk's
    /// reserve, because an open transaction holds back consumers and compaction.
    pub(in crate::replica) fn check_marker_capacity(
        &self,
        needs_min_isr: bool,
        bytes: u64,
        cx: &ReplicaContext<'_>,
    ) -> Result<AppendCapacity> {
        match self.check_local_capacity(needs_min_isr, bytes, cx) {
            Err(Error::DiskFull) if cx.env.disk_fill() == DiskFill::Reserve => {
                self.check_backlog(bytes, cx)
            }
            capacity => capacity,
        }
    }

    /// Checks the leadership, the minimum ISR, and the capacity of the local log for a batch of
    /// `bytes`. Ignores the followers' disk space.
    fn check_local_capacity(
        &self,
        needs_min_isr: bool,
        bytes: u64,
        cx: &ReplicaContext<'_>,
    ) -> Result<AppendCapacity> {
        self.check_is_leader(cx.node)?;
        self.check_health()?;

        // Check the minimum ISR before the append. Otherwise each retry would add the record again.
        let lag_max = match self.assignment.settings.min_insync_replicas {
            ..=2 => cx.image.broker_settings().replica_lag_time_max,
            _ => MIN_ISR_WAIT_MAX,
        };
        if needs_min_isr && !self.has_min_isr(lag_max, cx) {
            return Err(Error::NotEnoughReplicas);
        }

        match cx.env.admit(self.log_key, bytes) {
            Ok(()) => self.check_backlog(bytes, cx),
            Err(error) => match error.kind {
                ErrorKind::Overloaded => Ok(AppendCapacity::LogOverloaded),
                ErrorKind::DiskFull => Err(Error::DiskFull),
                ErrorKind::TooLarge => Err(Error::TooLarge),
                _ => Err(Error::Storage(error.to_string())),
            },
        }
    }

    /// Tries again to append the batches that wait to be proposed, in their order of arrival.
    pub(crate) fn retry_held_batches(&mut self, cx: &mut ReplicaContext<'_>) {
        for held in self.batches.take_held() {
            self.append(held, cx);
        }
    }

    /// Sets the instance number of the coordinator that the partition hosts, and drops the held
    /// batches of the previous instance. The new instance would miss them when it loads its state
    /// from the log.
    pub(crate) fn set_coordinator(&mut self, instance: Option<u64>) {
        self.coordinator_instance = instance;
        self.batches.held.retain(|held| !matches!(held.appender, Appender::Coordinator(_)));
    }

    /// Checks a batch against the producer state and the mirror role, and proposes it if it passes.
    /// If the reason for a refusal may be stale, the batch waits for a second check.
    fn check_and_propose(
        &mut self,
        append: BatchAppend,
        confirmed: ConfirmedSinceArrival,
        cx: &mut ReplicaContext<'_>,
    ) {
        let appender = append.appender;
        let producer = append.header.producer_id;

        if let Appender::Coordinator(instance) = appender
            && self.coordinator_instance != Some(instance)
        {
            // The coordinator was replaced. The next instance loads the log, and would miss this
            // batch.
            return;
        }
        if self.is_in_doubt(producer) && appender != Appender::Internal {
            // Producers and transaction coordinators retry this error.
            return self.refuse_append(appender, Error::TimedOut, cx);
        }

        let is_unknown_id = producer.0 >= cx.image.next_producer();
        if is_unknown_id && confirmed == ConfirmedSinceArrival::LeadershipAndProducerIds {
            // This cluster never allocated the id. The producer is older than the data directory,
            // and may continue with its sequence.
            let ids = producer..ProducerId(producer.0.saturating_add(1));
            self.partition.producers_mut().assume_forgotten(ids);
        }

        let error = match self.partition.admit(&append.header, append.origin) {
            Ok(BatchAdmission::Append { .. }) => return self.propose_batch(append, cx),
            Ok(BatchAdmission::Duplicate { base, last }) => {
                let ack = PendingAck {
                    appender,
                    produced: self.produce_result(base, TimestampMs::NONE),
                    needs_min_isr: append.needs_min_isr,
                };
                return self.acknowledge_duplicate(ack, last, cx);
            }
            // The producer state of earlier leaders is valid only once their entries are known to
            // be committed.
            Err(BatchRefusal::NotReady) => return self.batches.held.push(append),
            Err(BatchRefusal::NotLeader) => self.leadership.not_leader_error(cx.node),
            Err(BatchRefusal::OffsetMismatch) if !append.is_mirrored() => Error::SequenceGap,
            Err(BatchRefusal::OffsetMismatch) => {
                Error::Mirror(MirrorRefusal::OffsetMismatch { end: self.partition.next_offset() })
            }
            Err(BatchRefusal::WrongRole) if append.is_mirrored() => {
                Error::Mirror(MirrorRefusal::RoleMismatch)
            }
            // A producer retries this error. A coordinator abandons its marker instead, so a marker
            // is refused only once the leadership is confirmed.
            Err(BatchRefusal::WrongRole) if !matches!(append.origin, AppendOrigin::Marker(..)) => {
                self.read_only_error()
            }
            // All other refusals rest on state that is stale if another leader has been elected.
            Err(_)
                if confirmed == ConfirmedSinceArrival::Nothing
                    && !self.assignment.is_sole_replica() =>
            {
                return self.await_barrier(append, cx);
            }
            Err(BatchRefusal::SequenceGap)
                if is_unknown_id
                    && confirmed != ConfirmedSinceArrival::LeadershipAndProducerIds =>
            {
                return self.await_producer_ids(append, cx);
            }
            // The producer has no open transaction here, so the marker succeeds without an offset.
            Err(BatchRefusal::WrongRole) if self.partition.role().role == MirrorRole::Fenced => {
                let end = self.partition.high_watermark();
                let produced = self.produce_result(end, TimestampMs::NONE);
                return cx.complete_append(appender, Ok(produced));
            }
            Err(BatchRefusal::WrongRole) => self.read_only_error(),
            Err(BatchRefusal::ProducerFenced) => Error::ProducerFenced,
            Err(BatchRefusal::SequenceGap) => Error::SequenceGap,
            Err(BatchRefusal::OldDuplicate) => Error::SequenceForgotten,
            Err(BatchRefusal::Unverified) => Error::NotInTransaction,
            Err(BatchRefusal::OutsideTransaction) => Error::OutsideTransaction,
            Err(BatchRefusal::TransactionsFull) => Error::TransactionsFull,
            Err(BatchRefusal::CoordinatorFenced) => Error::CoordinatorFenced,
        };

        self.refuse_append(appender, error, cx);
    }

    /// Acknowledges a duplicate batch as soon as the original batch, whose last offset is `last`,
    /// is committed.
    fn acknowledge_duplicate(
        &mut self,
        ack: PendingAck,
        last: Offset,
        cx: &mut ReplicaContext<'_>,
    ) {
        if self.partition.high_watermark() <= last {
            self.batches.proposed.insert(last.plus(1), ack);
        } else {
            self.acknowledge_batch(ack, cx);
        }
    }

    /// Fails an append. If the hosted coordinator wrote the batch, the coordinator is detached at
    /// once. It receives the error only after this step, and none of its later batches may follow
    /// the lost one.
    fn refuse_append(&mut self, appender: Appender, error: Error, cx: &mut ReplicaContext<'_>) {
        if let Appender::Coordinator(instance) = appender
            && self.coordinator_instance == Some(instance)
        {
            self.set_coordinator(None);
        }
        cx.fail_append(appender, error);
    }

    /// Defers the refusal of a batch until a barrier entry confirms that this replica still leads.
    ///
    /// A refusal by producer state ends the producer's sequence, so it must be correct. A leader
    /// that was partitioned or paused may have missed batches that a newer leader accepted. It then
    /// finds a sequence gap for a producer that did nothing wrong. So it proposes an empty entry,
    /// and checks the batch again once that entry commits. A deposed leader returns `NotLeader`
    /// instead.
    fn await_barrier(&mut self, append: BatchAppend, cx: &mut ReplicaContext<'_>) {
        // The batch uses memory until the next commit, as a proposed batch does.
        self.add_to_backlog(append.batch.len() as u64, cx);
        self.batches.awaiting_barrier.push_back(append);

        let offset = self.partition.next_offset();
        cx.propose(self.assignment.group, EntryKind::Opening, offset, Bytes::new());
    }

    /// Checks again the oldest batch that waits for a barrier. A barrier is any empty entry of this
    /// term after the first, and its commit proves that this replica led when the batch arrived.
    pub(super) fn handle_barrier_commit(&mut self, cx: &mut ReplicaContext<'_>) {
        if let Some(append) = self.batches.awaiting_barrier.pop_front() {
            self.check_and_propose(append, ConfirmedSinceArrival::Leadership, cx);
        }
    }

    /// Defers a batch with a sequence gap and an unknown producer id, and starts a job that brings
    /// the allocated ids up to date.
    ///
    /// If the id is newly allocated, the producer's first batch was refused somewhere and will be
    /// retried. The later batch must not be written before it.
    fn await_producer_ids(&mut self, append: BatchAppend, cx: &mut ReplicaContext<'_>) {
        let batches = &mut self.batches;
        batches.last_producer_ids_ticket += 1;
        let ticket = batches.last_producer_ids_ticket;
        batches.awaiting_producer_ids.push_back(BatchAwaitingProducerIds { ticket, append });

        cx.effects.jobs.push(Job::SyncProducerIds(SyncProducerIdsJob {
            group: self.assignment.group,
            epoch: self.leadership.epoch,
            wait_id: ticket,
        }));
    }

    /// Resumes the batches that waited for `job` to bring the allocated producer ids up to date.
    ///
    /// On success, the job's batch and all earlier ones are checked again. On failure, only the
    /// job's batch is refused, with the retriable `TimedOut`.
    pub(crate) fn handle_producer_ids_result(
        &mut self,
        job: &SyncProducerIdsJob,
        are_ids_current: bool,
        cx: &mut ReplicaContext<'_>,
    ) {
        // The batches of an earlier leader epoch were refused when it ended.
        if job.epoch != self.leadership.epoch {
            return;
        }

        let waiting = &mut self.batches.awaiting_producer_ids;
        if !are_ids_current {
            let position = waiting.iter().position(|held| held.ticket == job.wait_id);
            if let Some(position) = position
                && let Some(held) = waiting.remove(position)
            {
                self.refuse_append(held.append.appender, Error::TimedOut, cx);
            }
            return;
        }

        let ready_count = waiting.partition_point(|held| held.ticket <= job.wait_id);
        let ready: Vec<BatchAppend> =
            waiting.drain(..ready_count).map(|held| held.append).collect();
        for append in ready {
            self.check_and_propose(append, ConfirmedSinceArrival::LeadershipAndProducerIds, cx);
        }
    }

    /// Assigns offsets to a checked batch, stamps its header, and proposes it to Raft.
    fn propose_batch(&mut self, append: BatchAppend, cx: &mut ReplicaContext<'_>) {
        if self.offsets_to_skip() > 0 {
            self.propose_offset_jump(cx);
            if self.offsets_to_skip() > 0 {
                // The next round of maintenance continues the jump.
                return self.batches.held.push(append);
            }
        }

        let accepted = self.partition.accept(&append.header, append.origin);

        // A mirrored batch keeps the timestamps of its source.
        let stamps_time = self.assignment.settings.uses_log_append_time && !append.is_mirrored();
        let mut batch = append.batch;
        let mut append_time = TimestampMs::NONE;
        if stamps_time {
            append_time = cx.env.wall();
            stamp_append_time(&mut batch, append_time);
        }
        stamp(&mut batch, accepted.base, accepted.epoch);

        let ack = PendingAck {
            appender: append.appender,
            produced: self.produce_result(accepted.base, append_time),
            needs_min_isr: append.needs_min_isr,
        };
        self.batches.proposed.insert(accepted.next, ack);
        self.add_to_backlog(batch.len() as u64, cx);

        if !append.header.attributes.is_control() {
            self.traffic.in_batches += 1;
            self.traffic.in_bytes += batch.len() as u64;
            self.traffic.in_records += u64::from(append.header.record_count.unsigned_abs());
        }
        cx.counters.produced_batches += 1;
        cx.counters.produced_bytes += batch.len() as u64;

        cx.propose(self.assignment.group, EntryKind::Batch, accepted.base, batch.freeze());
    }

    /// Builds the successful outcome of a batch that starts at `base`.
    fn produce_result(&self, base: Offset, append_time: TimestampMs) -> ProducedBatch {
        ProducedBatch { base_offset: base, log_start: self.partition.visible_start(), append_time }
    }

    /// Returns whether `min.insync.replicas` voters, including the leader, have caught up within
    /// `lag_max`.
    ///
    /// The setting is capped at the number of voters. A replica that is being added is no voter
    /// until it has caught up, so raising the replication factor stops no producer. After a
    /// recovery, the cap is the number of replicas that the partition is getting back.
    pub(super) fn has_min_isr(&self, lag_max: Duration, cx: &ReplicaContext<'_>) -> bool {
        let min_isr = self.assignment.settings.min_insync_replicas as usize;
        // A leader is in sync with itself.
        if min_isr <= 1 {
            return true;
        }

        let (isr_size, voter_count) = if self.assignment.is_sole_replica() {
            (1, 1)
        } else {
            let voters = cx.consensus.voter_statuses(self.assignment.group, cx.env.now(), lag_max);
            (voters.iter().filter(|voter| voter.out_of_sync_since.is_none()).count(), voters.len())
        };

        // The ISR is empty if this replica no longer leads, so at least one replica is required.
        isr_size >= min_isr || isr_size >= voter_count.max(self.recovery_factor(cx).unwrap_or(1))
    }

    /// Returns the number of replicas that the partition is getting back after a recovery, if any.
    fn recovery_factor(&self, cx: &ReplicaContext<'_>) -> Option<usize> {
        let key = self.assignment.key;
        cx.image.topic(key.topic)?.partition(key.partition)?.recovery_factor()
    }
}
