//! The state machine of one transactional id.

use corelog_base::{Monotonic, ProducerEpoch, ProducerId, TimestampMs};

use super::{End, Init, Mark, Partitions, Protocol};
use crate::{At, Error, Producer, Result};

/// The highest epoch that a client gets. The next one is reserved for the marker that ends its
/// transaction, and a client that uses it is fenced.
pub(super) const EPOCH_MAX/*>CLIENT_EPOCH_MAX*/: i16 = i16::MAX - 1;

/// The state of a transactional id's latest transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase/*>TxnPhase*/ {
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

impl Phase {
    /// Returns Kafka's name of the state.
    pub(super) fn name(self) -> &'static str {
        match self {
            Phase::Empty => "Empty",
            Phase::Ongoing => "Ongoing",
            Phase::Prepared { committed: true } => "PrepareCommit",
            Phase::Prepared { committed: false } => "PrepareAbort",
            Phase::Complete { committed: true } => "CompleteCommit",
            Phase::Complete { committed: false } => "CompleteAbort",
        }
    }
}

/// Kafka's names of all transaction states. This coordinator never reports the last two.
pub const STATES/*>TXN_STATE_NAMES*/: [&str; 8] = [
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
pub(super) enum Step/*>TxnTransition*/ {
    /// Nothing has changed, so reply at once.
    Known/*>Unchanged*/,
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
pub(super) struct Transaction/*>TxnMetadata*/ {
    pub(super) producer: Producer,
    /// The epoch before the last bump, if the producer may have missed the reply. It then retries
    /// with this epoch, and with the same or the previous producer id.
    pub(super) last_epoch: Option<ProducerEpoch>,
    /// The producer id that was replaced when its epochs were exhausted.
    pub(super) previous/*>previous_producer_id*/: Option<ProducerId>,
    /// The producer id that takes over when this transaction completes, if the epochs are
    /// exhausted.
    pub(super) next/*>next_producer_id*/: Option<ProducerId>,
    pub(super) timeout_ms: i32,
    pub(super) phase: Phase,
    pub(super) protocol: Protocol,
    pub(super) partitions: Partitions,
    /// The start time of the transaction, or -1 if none is open.
    pub(super) started/*>started_at*/: TimestampMs,
    /// The time at which the state was last stored. The id's expiry counts from it.
    pub(super) updated/*>updated_at*/: TimestampMs,
    /// The time at which the open transaction times out.
    pub(super) due/*>abort_at*/: Option<Monotonic>,
}

impl Transaction {
    pub(super) fn new(producer: Producer) -> Self {
        Self {
            producer,
            last_epoch: None,
            previous: None,
            next: None,
            timeout_ms: 0,
            phase: Phase::Empty,
            protocol: Protocol::Classic,
            partitions: Partitions::new(),
            started: TimestampMs::NONE,
            updated: TimestampMs::NONE,
            due: None,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Ongoing
    }

    /// Returns when the open transaction times out. Called once, when it begins or is loaded.
    pub(super) fn due/*>compute_abort_time*/(&self, cx: &At<'_>) -> Monotonic {
        let end_ms = self.started.0.saturating_add(i64::from(self.timeout_ms));
        let remaining_ms = u64::try_from(end_ms.saturating_sub(cx.steady.0)).unwrap_or(0);
        // The wall clock may have gone back, so never wait longer than the timeout.
        let timeout_ms = u64::try_from(self.timeout_ms).unwrap_or(0);
        cx.now + std::time::Duration::from_millis(remaining_ms.min(timeout_ms))
    }

    pub(super) fn is_prepared(&self) -> bool {
        matches!(self.phase, Phase::Prepared { .. })
    }

    /// Returns whether the epoch is the highest one, which only markers may use.
    fn is_spent/*>is_epoch_exhausted*/(&self) -> bool {
        self.producer.epoch.0 > EPOCH_MAX
    }

    /// Checks that a request comes from the current owner of the transactional id. The owner may
    /// use its next producer id before the markers of its last transaction are written.
    pub(super) fn check/*>check_producer*/(&self, producer: Producer) -> Result<()> {
        let owner = self.after_end();
        if producer.id != owner.id {
            return Err(Error::UnknownProducer);
        }
        if producer.epoch != owner.epoch || producer.epoch.0 > EPOCH_MAX {
            return Err(Error::ProducerFenced);
        }
        Ok(())
    }

    /// Handles InitProducerId for an existing transactional id: aborts an open transaction, or else
    /// bumps the epoch.
    pub(super) fn init(&mut self, init: &Init) -> Result<Step> {
        if let Some(current) = init.current {
            self.check_current(current)?;
        }
        match self.phase {
            Phase::Prepared { .. } => return Ok(Step::Wait),
            Phase::Ongoing => {
                self.fence();
                // The request is retried with the epoch from before the abort.
                if let Some(current) = init.current {
                    self.last_epoch = Some(current.epoch);
                }
                return Ok(Step::Aborted);
            }
            Phase::Empty | Phase::Complete { .. } => {}
        }
        self.timeout_ms = init.timeout_ms;
        let is_repeat = init.current.is_some_and(|c| c != self.producer);
        // The epoch was bumped already, by the first attempt or by its abort.
        if is_repeat && !self.is_spent() {
            return Ok(Step::Changed);
        }
        self.last_epoch = init.current.map(|current| current.epoch);
        if self.producer.epoch.0 >= EPOCH_MAX {
            self.rotate(init.fresh);
        } else {
            self.producer.epoch.0 += 1;
        }
        self.end();
        Ok(Step::Changed)
    }

    /// Checks that the id and epoch in an InitProducerId request are the current ones, or those
    /// before the last bump.
    fn check_current(&self, current: Producer) -> Result<()> {
        if current == self.after_end() || self.was(current) {
            Ok(())
        } else {
            Err(Error::ProducerFenced)
        }
    }

    /// Returns whether the owner had this id and epoch before its last bump, whose reply it may
    /// have missed.
    fn was/*>matches_before_bump*/(&self, producer: Producer) -> bool {
        let rotated = Some(producer.id) == self.previous && self.producer.epoch.0 == 0;
        Some(producer.epoch) == self.last_epoch && (producer.id == self.producer.id || rotated)
    }

    /// Switches to a new producer id with epoch 0, and remembers the previous id.
    fn rotate/*>rotate_producer_id*/(&mut self, spare_id: ProducerId) {
        self.previous = Some(self.producer.id);
        self.producer = Producer {
            id: spare_id,
            epoch: ProducerEpoch(0),
        };
    }

    /// Resets the state to empty, without partitions.
    fn end/*>clear_transaction*/(&mut self) {
        self.phase = Phase::Empty;
        self.partitions.clear();
        self.started = TimestampMs::NONE;
        self.next = None;
    }

    /// Prepares the abort of the open transaction under a higher epoch, which fences its producer.
    ///
    /// Under KIP-890, the producer may still send its own abort and continue with the new epoch,
    /// unless another producer has taken the transactional id by then.
    pub(super) fn fence/*>abort_and_fence*/(&mut self) {
        assert!(self.is_open(), "only an open transaction is aborted");
        if self.is_spent() {
            // There is no higher epoch. Only the classic protocol accepts a marker with the same
            // epoch.
            self.protocol = Protocol::Classic;
        }
        self.last_epoch = match self.protocol {
            Protocol::Classic => None,
            Protocol::Epochs => Some(self.producer.epoch),
        };
        self.producer.epoch.0 = self.producer.epoch.0.saturating_add(1);
        self.phase = Phase::Prepared { committed: false };
    }

    /// Adds partitions to the transaction, and opens it if needed.
    pub(super) fn add/*>add_partitions*/(
        &mut self,
        producer: Producer,
        protocol: Protocol,
        partitions: &Partitions,
        now: TimestampMs,
    ) -> Result<Step> {
        self.check(producer)?;
        if self.is_prepared() {
            return Ok(Step::Wait);
        }
        let is_added = |(topic, indexes): (&String, &std::collections::BTreeSet<i32>)| {
            let added = self.partitions.get(topic);
            added.is_some_and(|added| indexes.is_subset(added))
        };
        if self.is_open() && partitions.iter().all(is_added) {
            return Ok(Step::Known);
        }
        if !self.is_open() {
            self.end();
            self.phase = Phase::Ongoing;
            self.started = now;
            self.protocol = protocol;
        }
        // Adding partitions never takes a transaction back to the classic protocol.
        self.protocol = self.protocol.max(protocol);
        for (topic, indexes) in partitions {
            let added = self.partitions.entry(topic.clone()).or_default();
            added.extend(indexes);
        }
        Ok(Step::Changed)
    }

    /// Returns whether a transaction is open and includes this partition.
    pub(super) fn has/*>has_partition*/(&self, topic: &str, partition: i32) -> bool {
        let added = self.partitions.get(topic);
        self.is_open() && added.is_some_and(|added| added.contains(&partition))
    }

    /// Handles EndTxn under the protocol of the request.
    pub(super) fn end_by_client/*>end_txn*/(&mut self, end: &End) -> Result<Step> {
        match end.protocol {
            Protocol::Classic => self.end_classic(end),
            Protocol::Epochs => self.end_with_epoch(end),
        }
    }

    /// Handles EndTxn under the classic protocol, which keeps the epoch. A retry with the same
    /// outcome succeeds.
    fn end_classic(&mut self, end: &End) -> Result<Step> {
        self.check(end.producer)?;
        match self.phase {
            Phase::Ongoing => {
                // The epoch stays, whichever protocol has added the partitions. Under KIP-890 they
                // would refuse a marker with this epoch.
                self.protocol = Protocol::Classic;
                self.phase = Phase::Prepared {
                    committed: end.committed,
                };
                Ok(Step::Prepared)
            }
            Phase::Complete { committed } if committed == end.committed => Ok(Step::Known),
            Phase::Prepared { committed } if committed == end.committed => Ok(Step::Wait),
            _ => Err(Error::InvalidTransactionState),
        }
    }

    /// Handles EndTxn under KIP-890, which bumps the epoch.
    ///
    /// A retry carries the epoch before the bump. A request with the current epoch concerns the
    /// next transaction, which may be aborted before it has any partition.
    fn end_with_epoch/*>end_with_epoch_bump*/(&mut self, end: &End) -> Result<Step> {
        if !self.is_repeated_end(end.producer) {
            self.check(end.producer)?;
            return match (self.phase, end.committed) {
                (Phase::Ongoing, committed) => self.prepare(committed, end.fresh),
                (Phase::Empty | Phase::Complete { .. }, false) => self.prepare(false, end.fresh),
                (Phase::Empty | Phase::Complete { .. }, true) => {
                    Err(Error::InvalidTransactionState)
                }
                // The Java client may end a transaction before its records arrive. Don't fence it:
                // it retries, and the records have arrived by then.
                (Phase::Prepared { .. }, _) => Err(Error::ConcurrentTransactions),
            };
        }
        match self.phase {
            Phase::Prepared { committed } if committed == end.committed => Ok(Step::Wait),
            Phase::Complete { committed } if committed == end.committed => {
                if !self.is_spent() {
                    return Ok(Step::Known);
                }
                // A timeout has aborted the transaction, and no spare producer id was available
                // then.
                self.rotate(end.fresh.ok_or(Error::Unavailable)?);
                Ok(Step::Changed)
            }
            // The coordinator has aborted the transaction. Clients can recover from this error.
            Phase::Prepared { committed: false } | Phase::Complete { committed: false } => {
                Err(Error::ProducerFenced)
            }
            _ => Err(Error::InvalidTransactionState),
        }
    }

    /// Returns whether an EndTxn from this producer concerns the transaction that has already
    /// ended.
    fn is_repeated_end(&self, producer: Producer) -> bool {
        let ended = matches!(self.phase, Phase::Prepared { .. } | Phase::Complete { .. });
        ended && self.was(producer)
    }

    /// Decides the outcome and bumps the epoch (KIP-890). If that exhausts the epochs, reserves
    /// `spare_id` for the next transaction.
    fn prepare(&mut self, committed: bool, spare_id: Option<ProducerId>) -> Result<Step> {
        if self.producer.epoch.0 >= EPOCH_MAX {
            self.next = Some(spare_id.ok_or(Error::Unavailable)?);
        }
        self.protocol = Protocol::Epochs;
        self.last_epoch = Some(self.producer.epoch);
        self.producer.epoch.0 += 1;
        self.phase = Phase::Prepared { committed };
        Ok(Step::Prepared)
    }

    /// Returns the id and the epoch with which the client writes from now on, including a new id
    /// that is not active yet.
    pub(super) fn after_end/*>effective_producer*/(&self) -> Producer {
        match self.next {
            Some(id) => Producer {
                id,
                epoch: ProducerEpoch(0),
            },
            None => self.producer,
        }
    }

    /// Completes a prepared transaction whose markers are all written, and switches to the next
    /// producer id if one is reserved.
    pub(super) fn complete(&mut self) {
        let Phase::Prepared { committed } = self.phase else {
            panic!("only a prepared transaction is completed");
        };
        let next = self.next;
        self.end();
        self.phase = Phase::Complete { committed };
        if let Some(next) = next {
            self.rotate(next);
        }
    }

    /// Returns the markers to write, or `None` if the transaction is not prepared.
    pub(super) fn mark/*>pending_markers*/(&self, id: &str) -> Option<Mark> {
        let Phase::Prepared { committed } = self.phase else {
            return None;
        };
        Some(Mark {
            id: id.to_owned(),
            producer: self.producer,
            protocol: self.protocol,
            committed,
            partitions: self.partitions.clone(),
        })
    }
}
