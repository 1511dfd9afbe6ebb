//! The state machine of one transactional id.

use std::ops::RangeInclusive;

use corelog_base::{Monotonic, ProducerEpoch, ProducerId, TimestampMs};

use super::{
    EndTxnParams, InitProducerParams, PendingMarkers, TxnOutcome, TxnPartitionSet, TxnProtocol,
};
use crate::{CoordinatorEnv, CopyNumbers, Error, ProducerIdAndEpoch, Result};

/// The highest epoch that a client gets. The next one is reserved for the marker that ends its
/// transaction, and a client that uses it is fenced.
pub(super) const CLIENT_EPOCH_MAX: i16 = i16::MAX - 1;

/// The state of a transactional id's latest transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TxnPhase {
    /// No transaction has begun since the producer was initialized.
    Empty,
    Ongoing,
    /// The outcome is decided, and the markers are being written.
    Prepared {
        committed: bool,
    },
    /// All markers are written.
    Complete {
        committed: bool,
    },
}

impl TxnPhase {
    /// Returns Kafka's name of the state.
    pub(super) fn name(self) -> &'static str {
        match self {
            TxnPhase::Empty => "Empty",
            TxnPhase::Ongoing => "Ongoing",
            TxnPhase::Prepared { committed: true } => "PrepareCommit",
            TxnPhase::Prepared { committed: false } => "PrepareAbort",
            TxnPhase::Complete { committed: true } => "CompleteCommit",
            TxnPhase::Complete { committed: false } => "CompleteAbort",
        }
    }
}

/// Kafka's names of all transaction states. This coordinator never reports the last two.
pub const TXN_STATE_NAMES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// The effect of a request on a transactional id, which determines what the coordinator does next.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TxnTransition {
    /// Nothing has changed, so reply at once.
    Unchanged,
    /// The state has changed: store it, then reply.
    Changed,
    /// The outcome is decided: store it, write the markers, and reply.
    Prepared,
    /// The request has aborted an open transaction: write the markers, then retry the request.
    Aborted,
    /// Markers are being written: retry the request once they are.
    Wait,
}

/// The state of one transactional id: its producer and its latest transaction.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct TxnMetadata {
    pub(super) producer: ProducerIdAndEpoch,
    /// The epoch before the last bump, if the producer may have missed the reply. It then retries
    /// with this epoch, and with the same or the previous producer id.
    pub(super) last_epoch: Option<ProducerEpoch>,
    /// The producer id that was replaced last.
    pub(super) previous_producer_id: Option<ProducerId>,
    /// The producer id that takes over when this transaction completes, if the current one can't
    /// continue.
    pub(super) next_producer_id: Option<ProducerId>,
    pub(super) timeout_ms: i32,
    pub(super) phase: TxnPhase,
    pub(super) protocol: TxnProtocol,
    pub(super) partitions: TxnPartitionSet,
    /// The start time of the transaction, or -1 if none is open.
    pub(super) started_at: TimestampMs,
    /// The time at which the state was last stored. The id's expiry counts from it.
    pub(super) updated_at: TimestampMs,
    /// The time at which the open transaction times out.
    pub(super) abort_at: Option<Monotonic>,
    /// The cluster's [`crate::CopyNumbers::latest`] when the producer last started afresh, by
    /// InitProducerId or by an abort. It is 0 if version 0.6 or earlier has stored the state.
    ///
    /// A begin doesn't count. The producer may have begun its transaction at the original of a
    /// copy, and may only add a partition here.
    pub(super) copy_number: u32,
    /// Whether the commit has been refused because the transaction was open in a copy.
    pub(super) is_commit_held: bool,
    /// The producer id and the epoch from whose start on no abort has completed. It is not
    /// stored, and so covers only the decisions since the coordinator was loaded.
    pub(super) only_commits_since: Option<ProducerIdAndEpoch>,
    /// The epochs that had only commits before an abort. They are not stored either.
    pub(super) earlier_commits: Option<CommittedEpochs>,
    /// The partitions that may lack the marker of a commit from before the coordinator's recovery.
    pub(super) unconfirmed_partitions: TxnPartitionSet,
    /// The producer id and epoch that the client had when the coordinator was loaded. It is not
    /// stored. See [`TxnMetadata::may_give`].
    pub(super) loaded_producer: Option<ProducerIdAndEpoch>,
    /// The producer id and epoch that last tried to commit before they had a partition. It is not
    /// stored.
    pub(super) early_committer: Option<ProducerIdAndEpoch>,
    /// Whether the producer id is retired once the prepared commit is complete. It is not stored.
    retires_on_completion: bool,
}

/// Epochs of one producer id in which no transaction was aborted.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct CommittedEpochs {
    id: ProducerId,
    epochs: RangeInclusive<ProducerEpoch>,
}

impl TxnMetadata {
    pub(super) fn new(producer: ProducerIdAndEpoch) -> Self {
        Self {
            producer,
            last_epoch: None,
            previous_producer_id: None,
            next_producer_id: None,
            timeout_ms: 0,
            phase: TxnPhase::Empty,
            protocol: TxnProtocol::Classic,
            partitions: TxnPartitionSet::new(),
            started_at: TimestampMs::NONE,
            updated_at: TimestampMs::NONE,
            abort_at: None,
            copy_number: 0,
            is_commit_held: false,
            only_commits_since: None,
            earlier_commits: None,
            unconfirmed_partitions: TxnPartitionSet::new(),
            loaded_producer: None,
            early_committer: None,
            retires_on_completion: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == TxnPhase::Ongoing
    }

    /// Returns whether the producer has run since before the copy with this number.
    pub(super) fn predates(&self, copy_number: u32) -> bool {
        self.copy_number < copy_number
    }

    /// Returns whether the transaction is open, and may have been so in the copy with this number
    /// or in its original.
    pub(super) fn was_open_in(&self, copy_number: u32) -> bool {
        self.is_open() && self.predates(copy_number)
    }

    /// Returns when the open transaction is aborted, or `None` while its commit waits for the
    /// operator. Called when it begins or is loaded, and when the cluster's copies change.
    pub(super) fn compute_abort_time(&self, cx: &CoordinatorEnv<'_>) -> Option<Monotonic> {
        let copies = cx.settings.transactions.copies;
        if self.was_open_in(copies.restored) {
            return Some(cx.now);
        }
        if self.is_commit_held && self.was_open_in(copies.unconfirmed) {
            return None;
        }

        // After a held commit, the producer gets its whole timeout to repeat the request.
        let started_at = if self.is_commit_held { cx.steady } else { self.started_at };
        let end_ms = started_at.0.saturating_add(i64::from(self.timeout_ms));
        let remaining_ms = u64::try_from(end_ms.saturating_sub(cx.steady.0)).unwrap_or(0);

        // The wall clock may have gone back, so never wait longer than the timeout.
        let timeout_ms = u64::try_from(self.timeout_ms).unwrap_or(0);
        Some(cx.now + std::time::Duration::from_millis(remaining_ms.min(timeout_ms)))
    }

    pub(super) fn is_prepared(&self) -> bool {
        matches!(self.phase, TxnPhase::Prepared { .. })
    }

    /// Returns whether the epoch is the highest one, which only markers may use.
    fn is_epoch_exhausted(&self) -> bool {
        self.producer.epoch.0 > CLIENT_EPOCH_MAX
    }

    /// Returns whether a client may get `epoch` with the current producer id. Otherwise it needs a
    /// new id.
    ///
    /// The loaded state may come from a backup or a snapshot. A producer that still runs may then
    /// have any later epoch of the loaded id. If another one got that epoch too, partitions would
    /// drop the batches of one as duplicates of the other's.
    fn may_give(&self, epoch: i16) -> bool {
        let epoch_max = match self.loaded_producer {
            Some(loaded) if loaded.id == self.producer.id => loaded.epoch.0.min(CLIENT_EPOCH_MAX),
            _ => CLIENT_EPOCH_MAX,
        };
        epoch <= epoch_max
    }

    /// Checks that a request comes from the current owner of the transactional id. The owner may
    /// use its next producer id before the markers of its last transaction are written.
    pub(super) fn check_producer(&self, producer: ProducerIdAndEpoch) -> Result<()> {
        let owner = self.effective_producer();
        if producer.id != owner.id {
            // Only the last replaced id is known, so any other may be an earlier owner's. Flink
            // passes over a fenced commit of its checkpoint, but restarts forever on other errors.
            let was_replaced = self.previous_producer_id.or(self.next_producer_id).is_some();
            return Err(if was_replaced { Error::ProducerFenced } else { Error::UnknownProducer });
        }
        if producer.epoch != owner.epoch || producer.epoch.0 > CLIENT_EPOCH_MAX {
            return Err(Error::ProducerFenced);
        }
        Ok(())
    }

    /// Handles InitProducerId for an existing transactional id: aborts an open transaction, or else
    /// bumps the epoch.
    pub(super) fn init(&mut self, init: &InitProducerParams) -> Result<TxnTransition> {
        if let Some(current) = init.current {
            self.check_current(current)?;
        }

        match self.phase {
            TxnPhase::Prepared { .. } => return Ok(TxnTransition::Wait),
            TxnPhase::Ongoing => {
                self.abort_and_fence();
                // The request is retried with the epoch from before the abort.
                if let Some(current) = init.current {
                    self.last_epoch = Some(current.epoch);
                }
                return Ok(TxnTransition::Aborted);
            }
            TxnPhase::Empty | TxnPhase::Complete { .. } => {}
        }

        self.timeout_ms = init.timeout_ms;
        let is_repeat = init.current.is_some_and(|c| c != self.producer);
        // The epoch was bumped already, by the first attempt or by its abort.
        if is_repeat && self.may_give(self.producer.epoch.0) {
            return Ok(TxnTransition::Changed);
        }

        self.last_epoch = init.current.map(|current| current.epoch);
        let next_epoch = self.producer.epoch.0.saturating_add(1);
        if self.may_give(next_epoch) {
            self.producer.epoch.0 = next_epoch;
        } else {
            self.rotate_producer_id(init.spare_id);
            // To Flink, epoch 0 means an unused transactional id, at which it stops looking for
            // transactions to abort.
            if init.current.is_none() && next_epoch <= CLIENT_EPOCH_MAX {
                self.producer.epoch.0 = next_epoch;
            }
        }
        self.clear_transaction();
        Ok(TxnTransition::Changed)
    }

    /// Checks that the id and epoch in an InitProducerId request are the current ones, or those
    /// before the last bump.
    fn check_current(&self, current: ProducerIdAndEpoch) -> Result<()> {
        if current == self.effective_producer() || self.matches_before_bump(current) {
            Ok(())
        } else {
            Err(Error::ProducerFenced)
        }
    }

    /// Returns whether the owner had this id and epoch before its last bump, whose reply it may
    /// have missed.
    fn matches_before_bump(&self, producer: ProducerIdAndEpoch) -> bool {
        let was_rotated = self.producer.epoch.0 == 0;
        let last_id = if was_rotated { self.previous_producer_id } else { Some(self.producer.id) };
        (Some(producer.id), Some(producer.epoch)) == (last_id, self.last_epoch)
    }

    /// Switches to a new producer id with epoch 0, and remembers the previous id.
    fn rotate_producer_id(&mut self, spare_id: ProducerId) {
        self.previous_producer_id = Some(self.producer.id);
        self.producer = ProducerIdAndEpoch { id: spare_id, epoch: ProducerEpoch(0) };
    }

    /// Resets the state to empty, without partitions.
    fn clear_transaction(&mut self) {
        self.phase = TxnPhase::Empty;
        self.partitions.clear();
        self.started_at = TimestampMs::NONE;
        self.is_commit_held = false;
        self.next_producer_id = None;
    }

    /// Prepares the abort of the open transaction under a higher epoch, which fences its producer.
    ///
    /// Under KIP-890, the producer may still send its own abort and continue with the new epoch,
    /// unless another producer has taken the transactional id by then.
    pub(super) fn abort_and_fence(&mut self) {
        assert!(self.is_open(), "only an open transaction is aborted");

        if self.is_epoch_exhausted() {
            // There is no higher epoch. Only the classic protocol accepts a marker with the same
            // epoch.
            self.protocol = TxnProtocol::Classic;
        }

        self.last_epoch = match self.protocol {
            TxnProtocol::Classic => None,
            TxnProtocol::EpochPerTransaction => Some(self.producer.epoch),
        };
        self.producer.epoch.0 = self.producer.epoch.0.saturating_add(1);
        self.phase = TxnPhase::Prepared { committed: false };
    }

    /// Prepares the abort of a transaction that was open in a restored backup. The original may
    /// have raised the epoch any number of times since, so the producer id is retired.
    pub(super) fn abort_after_restore(&mut self) {
        self.only_commits_since = None;
        self.retire_producer_id();
    }

    /// Retires a producer id whose later states may be lost, by exhausting its epochs. The next
    /// InitProducerId then assigns a new id.
    ///
    /// The lost states may have used any epoch, and left a transaction open in any partition.
    /// Another commit under this id could cover its records. Nothing needs to be stored, because
    /// each load repeats this.
    pub(super) fn retire_producer_id(&mut self) {
        let has_own_epoch = self.protocol == TxnProtocol::EpochPerTransaction;
        match self.phase {
            // These markers must keep their epoch, with which they end no later transaction.
            TxnPhase::Prepared { committed: true } if has_own_epoch => {
                self.retires_on_completion = true;
                return;
            }
            // These markers could commit a later transaction of the same epoch, so none is written.
            TxnPhase::Prepared { committed: true } => {
                self.unconfirmed_partitions = self.partitions.clone();
                self.complete();
            }
            TxnPhase::Ongoing => self.phase = TxnPhase::Prepared { committed: false },
            TxnPhase::Empty
            | TxnPhase::Prepared { committed: false }
            | TxnPhase::Complete { .. } => {}
        }

        // Only a commit remains a proof, because an abort may replace a lost commit. At epoch 0,
        // the last epoch is that of the previous producer id.
        let is_committed = self.phase == TxnPhase::Complete { committed: true };
        if !has_own_epoch || !is_committed || self.producer.epoch.0 == 0 {
            self.protocol = TxnProtocol::Classic;
            self.last_epoch = None;
        }

        self.next_producer_id = None;
        self.producer.epoch = ProducerEpoch(i16::MAX);
    }

    /// Adds partitions to the transaction, and opens it if needed.
    pub(super) fn add_partitions(
        &mut self,
        producer: ProducerIdAndEpoch,
        protocol: TxnProtocol,
        partitions: &TxnPartitionSet,
        now: TimestampMs,
    ) -> Result<TxnTransition> {
        self.check_producer(producer)?;
        if self.is_prepared() {
            return Ok(TxnTransition::Wait);
        }

        if self.is_open() {
            let are_all_added = partitions.iter().all(|(topic, indexes)| {
                let added = self.partitions.get(topic);
                added.is_some_and(|added| indexes.is_subset(added))
            });
            if are_all_added {
                return Ok(TxnTransition::Unchanged);
            }
        } else {
            self.clear_transaction();
            self.phase = TxnPhase::Ongoing;
            self.started_at = now;
            self.protocol = protocol;
        }

        // Adding partitions never takes a transaction back to the classic protocol.
        self.protocol = self.protocol.max(protocol);
        for (topic, indexes) in partitions {
            let added = self.partitions.entry(topic.clone()).or_default();
            added.extend(indexes);
        }
        Ok(TxnTransition::Changed)
    }

    /// Returns whether a transaction is open and includes this partition.
    pub(super) fn has_partition(&self, topic: &str, partition: i32) -> bool {
        let added = self.partitions.get(topic);
        self.is_open() && added.is_some_and(|added| added.contains(&partition))
    }

    /// Handles EndTxn under the protocol of the request.
    pub(super) fn end_txn(
        &mut self,
        end: &EndTxnParams,
        copies: CopyNumbers,
    ) -> Result<TxnTransition> {
        let transition = match end.protocol {
            TxnProtocol::Classic => self.end_classic(end)?,
            TxnProtocol::EpochPerTransaction => self.end_with_epoch_bump(end)?,
        };

        match transition {
            TxnTransition::Prepared | TxnTransition::Changed if !end.committed => {
                self.copy_number = copies.latest;
            }
            // Under the classic protocol, the commit of a transaction that only the original has
            // seen looks like a retry of the last commit in its backup.
            TxnTransition::Unchanged if end.committed && end.protocol == TxnProtocol::Classic => {
                if self.predates(copies.restored) {
                    return Err(Error::ProducerFenced);
                }
                if self.predates(copies.unconfirmed) {
                    return Err(Error::ConcurrentTransactions);
                }
            }
            _ => {}
        }
        Ok(transition)
    }

    /// Handles EndTxn under the classic protocol, which keeps the epoch. A retry with the same
    /// outcome succeeds.
    fn end_classic(&mut self, end: &EndTxnParams) -> Result<TxnTransition> {
        self.check_producer(end.producer)?;

        match self.phase {
            TxnPhase::Ongoing => {
                // The epoch stays, whichever protocol has added the partitions. Under KIP-890 they
                // would refuse a marker with this epoch.
                self.protocol = TxnProtocol::Classic;
                self.phase = TxnPhase::Prepared { committed: end.committed };
                Ok(TxnTransition::Prepared)
            }
            TxnPhase::Complete { committed } if committed == end.committed => {
                Ok(TxnTransition::Unchanged)
            }
            TxnPhase::Prepared { committed } if committed == end.committed => {
                Ok(TxnTransition::Wait)
            }
            TxnPhase::Empty | TxnPhase::Prepared { .. } | TxnPhase::Complete { .. } => {
                Err(Error::InvalidTransactionState)
            }
        }
    }

    /// Handles EndTxn under KIP-890, which bumps the epoch.
    ///
    /// A retry carries the epoch before the bump. A request with the current epoch concerns the
    /// next transaction, which may be aborted before it has any partition.
    fn end_with_epoch_bump(&mut self, end: &EndTxnParams) -> Result<TxnTransition> {
        if self.is_repeated_end(end.producer) {
            return self.handle_repeated_end(end);
        }
        self.check_producer(end.producer)?;

        match self.phase {
            // The Java client may commit before it has sent the transaction's records. It can't
            // recover from an invalid state, but it sends them before a retry.
            TxnPhase::Empty | TxnPhase::Complete { .. } if end.committed => {
                let is_retry = self.early_committer.replace(end.producer) == Some(end.producer);
                Err(if is_retry {
                    Error::InvalidTransactionState
                } else {
                    Error::ConcurrentTransactions
                })
            }
            TxnPhase::Empty | TxnPhase::Complete { .. } | TxnPhase::Ongoing => {
                self.prepare(end.committed, end.spare_id)
            }
            // Such an early end may also arrive while the previous markers are being written.
            TxnPhase::Prepared { .. } => Err(Error::ConcurrentTransactions),
        }
    }

    /// Handles an EndTxn under KIP-890 that concerns the transaction that has already ended.
    fn handle_repeated_end(&mut self, end: &EndTxnParams) -> Result<TxnTransition> {
        match self.phase {
            TxnPhase::Prepared { committed } if committed == end.committed => {
                Ok(TxnTransition::Wait)
            }
            TxnPhase::Complete { committed } if committed == end.committed => {
                if self.may_give(self.producer.epoch.0) {
                    return Ok(TxnTransition::Unchanged);
                }
                if committed {
                    // A recovery has retired the producer id.
                    return Err(Error::ProducerFenced);
                }

                // A timeout has aborted the transaction, and no spare producer id was available
                // then.
                self.rotate_producer_id(end.spare_id.ok_or(Error::Unavailable)?);
                Ok(TxnTransition::Changed)
            }
            // The coordinator has aborted the transaction. Clients can recover from this error.
            TxnPhase::Prepared { committed: false } | TxnPhase::Complete { committed: false } => {
                Err(Error::ProducerFenced)
            }
            _ => Err(Error::InvalidTransactionState),
        }
    }

    /// Returns whether an EndTxn from this producer concerns the transaction that has already
    /// ended.
    fn is_repeated_end(&self, producer: ProducerIdAndEpoch) -> bool {
        let ended = matches!(self.phase, TxnPhase::Prepared { .. } | TxnPhase::Complete { .. });
        ended && self.matches_before_bump(producer)
    }

    /// Decides the outcome and bumps the epoch (KIP-890). If the client may not get that epoch,
    /// reserves `spare_id` for the next transaction.
    fn prepare(&mut self, committed: bool, spare_id: Option<ProducerId>) -> Result<TxnTransition> {
        if !self.may_give(self.producer.epoch.0 + 1) {
            self.next_producer_id = Some(spare_id.ok_or(Error::Unavailable)?);
        }

        self.protocol = TxnProtocol::EpochPerTransaction;
        self.last_epoch = Some(self.producer.epoch);
        self.producer.epoch.0 += 1;
        self.phase = TxnPhase::Prepared { committed };
        Ok(TxnTransition::Prepared)
    }

    /// Returns the id and the epoch with which the client writes from now on, including a new id
    /// that is not active yet.
    pub(super) fn effective_producer(&self) -> ProducerIdAndEpoch {
        match self.next_producer_id {
            Some(id) => ProducerIdAndEpoch { id, epoch: ProducerEpoch(0) },
            None => self.producer,
        }
    }

    /// Completes a prepared transaction whose markers are all written, and switches to the next
    /// producer id if one is reserved.
    pub(super) fn complete(&mut self) {
        let TxnPhase::Prepared { committed } = self.phase else {
            panic!("only a prepared transaction is completed");
        };

        let next = self.next_producer_id;
        self.clear_transaction();
        self.phase = TxnPhase::Complete { committed };
        if let Some(next) = next {
            self.rotate_producer_id(next);
        }

        if std::mem::take(&mut self.retires_on_completion) {
            self.retire_producer_id();
        }
    }

    /// Updates the proofs of commits. Must be called after each change of the state.
    pub(super) fn track_commits(&mut self) {
        let has_own_epoch = self.protocol == TxnProtocol::EpochPerTransaction;
        let starts_epoch = self.phase == TxnPhase::Empty || self.is_open() && has_own_epoch;
        let is_tracking = self.only_commits_since.is_some_and(|since| since.id == self.producer.id);

        if self.phase == (TxnPhase::Complete { committed: false }) {
            self.only_commits_since = None;
        } else if starts_epoch && !is_tracking {
            self.only_commits_since = Some(self.producer);
        }

        // A commit that has replaced the producer id remains a proof beside those of the new id.
        let id = self.producer.id;
        if self.phase == (TxnPhase::Complete { committed: true })
            && let Some(last_epoch) = self.last_epoch
            && let Some(since) = self.only_commits_since.take_if(|since| since.id != id)
        {
            let epochs = since.epoch..=last_epoch;
            self.earlier_commits = Some(CommittedEpochs { id: since.id, epochs });
        }

        // A recovery aborts the ongoing transaction, and may need the proof only afterwards.
        if self.phase == (TxnPhase::Prepared { committed: false })
            && let Some(commits) = self.latest_commits()
            && !commits.epochs.is_empty()
        {
            self.earlier_commits = Some(commits);
        }
    }

    /// Returns the epochs without an abort since the last completed one.
    fn latest_commits(&self) -> Option<CommittedEpochs> {
        let since = self.only_commits_since?;

        // A pending abort concerns the current epoch, or the previous one if it has raised it.
        let mut epoch_max = self.producer.epoch;
        if self.phase == (TxnPhase::Prepared { committed: false }) {
            epoch_max.0 -= 2;
        }

        Some(CommittedEpochs { id: since.id, epochs: since.epoch..=epoch_max })
    }

    /// Returns what this state proves about a transaction whose epoch has none ongoing.
    ///
    /// The latest outcome proves nothing under the classic protocol. The partition may have lost an
    /// abort marker, and then a whole committed transaction of the same epoch.
    pub(super) fn proven_outcome(&self, producer: ProducerIdAndEpoch) -> TxnOutcome {
        let has_only_commits =
            self.latest_commits().iter().chain(&self.earlier_commits).any(|commits| {
                commits.id == producer.id && commits.epochs.contains(&producer.epoch)
            });
        let is_latest =
            self.protocol == TxnProtocol::EpochPerTransaction && self.is_repeated_end(producer);
        let is_commit = matches!(
            self.phase,
            TxnPhase::Prepared { committed: true } | TxnPhase::Complete { committed: true }
        );

        if has_only_commits || is_latest && is_commit {
            TxnOutcome::Committed
        } else if is_latest {
            TxnOutcome::Aborted
        } else {
            TxnOutcome::Unknown
        }
    }

    /// Returns the markers to write, or `None` if the transaction is not prepared.
    pub(super) fn pending_markers(&self, id: &str) -> Option<PendingMarkers> {
        let TxnPhase::Prepared { committed } = self.phase else {
            return None;
        };

        Some(PendingMarkers {
            transactional_id: id.to_owned(),
            producer: self.producer,
            protocol: self.protocol,
            committed,
            partitions: self.partitions.clone(),
        })
    }
}
