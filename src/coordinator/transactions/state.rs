//! The transaction coordinator of one partition of `__transaction_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Monotonic, PartitionIndex, ProducerEpoch, TimestampMs, TopicId};
use corelog_wire::kafka::internal::{TransactionLogKey, TransactionLogValue};

use super::transaction::{CLIENT_EPOCH_MAX, TxnMetadata, TxnPhase, TxnTransition};
use super::{
    DescribeTxnParams, EndTxnParams, InitProducerParams, ListTxnsFilter, TxnDescription,
    TxnOverview, TxnReply, TxnRequest, TxnResolution, WrittenMarkers, records,
};
use crate::pattern::{Alphabet, NameMatcher};
use crate::{
    Coordinator, CoordinatorEffect, CoordinatorEnv, CoordinatorEvent, CoordinatorMarker,
    CoordinatorRecord, CoordinatorReply, CoordinatorRequest, CoordinatorToken, CopyNumbers, Error,
    ProducerIdAndEpoch, ReplayedRecord, Result,
};

/// The most transactional ids per coordinator. Further ones are refused.
const TRANSACTIONAL_IDS_MAX: usize = 200_000;
/// The longest time that a request waits for markers before it fails with `ConcurrentTransactions`.
const MARKER_WAIT_MAX: Duration = Duration::from_millis(100);
/// The extra time that producers get to end their transactions after the coordinator was stalled.
const STALL_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The time between two scans for transactional ids that have expired.
const EXPIRY_SCAN_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The number of transactional ids that one step checks for expiry.
const EXPIRY_IDS_PER_STEP: usize = 1_000;
/// The most timers that one tick handles. The others stay due.
const TIMERS_PER_STEP_MAX: usize = 256;
/// The work after which ListTransactions refuses its pattern as too costly, in the units of
/// [`crate::work`]. A list can't be divided among steps.
const LIST_PATTERN_WORK_MAX: usize = 500_000;
/// The pause between two steps of a scan for expired ids.
const EXPIRY_STEP_PAUSE: Duration = Duration::from_millis(100);

/// A request that waits until the markers of its transactional id are written.
struct WaitingRequest {
    token: CoordinatorToken,
    request: TxnRequest,
    deadline: Monotonic,
}

/// The coordinator of the transactional ids that one partition of `__transaction_state` stores.
#[derive(Default)]
pub struct TransactionCoordinator {
    transactions: BTreeMap<String, TxnMetadata>,
    /// The deadlines of transactions and waiting requests, each with its transactional id. An
    /// outdated entry is harmless.
    timers: BTreeSet<(Monotonic, String)>,
    /// The requests that wait for markers, by transactional id.
    waiting: BTreeMap<String, Vec<WaitingRequest>>,
    expiry: ExpiryScan,
    /// The cluster's copies for which the timers were computed.
    timed_copies: CopyNumbers,
}

/// The progress of the periodic scan for expired transactional ids.
#[derive(Default)]
struct ExpiryScan {
    /// The time of the next step. `None` until the coordinator has loaded.
    next_step_at: Option<Monotonic>,
    /// The last id that the current scan has checked.
    last_id: Option<String>,
}

impl TransactionCoordinator {
    /// Handles a request and replies, or lets it wait for markers until `deadline`.
    fn handle_request(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        token: CoordinatorToken,
        request: TxnRequest,
        deadline: Monotonic,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let (id, transition) = match &request {
            TxnRequest::List(list) => return push_reply(token, self.list(cx, list), effects),
            TxnRequest::Describe(DescribeTxnParams { transactional_id }) => {
                return push_reply(token, self.describe(transactional_id), effects);
            }
            TxnRequest::Verify(verify) => return push_reply(token, self.verify(verify), effects),
            TxnRequest::Resolve(producer) => {
                let resolution = self.resolve(cx, *producer, effects);
                return push_reply(token, Ok(TxnReply::Resolved(resolution)), effects);
            }
            TxnRequest::InitProducer(init) => {
                let transition = self.init_producer(cx, init);
                (init.transactional_id.clone(), transition)
            }
            TxnRequest::AddPartitions(add) => {
                let transition = self.with_transaction(&add.transactional_id, |transaction| {
                    transaction.add_partitions(add.producer, add.protocol, &add.partitions, cx.wall)
                });
                (add.transactional_id.clone(), transition)
            }
            TxnRequest::End(end) if self.must_hold(cx, end) => {
                self.hold_commit(cx, &end.transactional_id, effects);
                return push_reply(token, Err(Error::ConcurrentTransactions), effects);
            }
            TxnRequest::End(end) => {
                let transition = self.with_transaction(&end.transactional_id, |transaction| {
                    transaction.end_txn(end, cx.settings.transactions.copies)
                });
                (end.transactional_id.clone(), transition)
            }
        };

        match transition {
            Ok(TxnTransition::Unchanged) => {}
            Ok(TxnTransition::Changed) => self.store(cx, &id, effects),
            Ok(TxnTransition::Prepared) => self.store_and_write_markers(cx, &id, effects),
            Ok(TxnTransition::Aborted) => {
                self.store_and_write_markers(cx, &id, effects);
                return self.wait_for_markers(&id, token, request, deadline);
            }
            Ok(TxnTransition::Wait) => return self.wait_for_markers(&id, token, request, deadline),
            Err(error) => return push_reply(token, Err(error), effects),
        }

        let reply = self.success_reply(&id, &request);
        push_reply(token, Ok(reply), effects);
    }

    /// Returns whether `end` would commit a transaction that may span a restore. The original may
    /// have aborted that transaction, or may have had records of it that the backup lacks.
    fn must_hold(&self, cx: &CoordinatorEnv<'_>, end: &EndTxnParams) -> bool {
        let copies = cx.settings.transactions.copies;
        let copy_number = copies.unconfirmed.max(copies.restored);

        end.committed
            && self.transactions.get(&end.transactional_id).is_some_and(|transaction| {
                transaction.was_open_in(copy_number)
                    && transaction.check_producer(end.producer).is_ok()
            })
    }

    /// Stores that a transaction's commit waits, so that no coordinator lets it time out.
    fn hold_commit(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        id: &str,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let transaction = self.transactions.get_mut(id).expect("the transactional id exists");
        transaction.abort_at = None;
        if std::mem::replace(&mut transaction.is_commit_held, true) {
            self.set_timer(cx, id);
        } else {
            self.store(cx, id, effects);
        }
    }

    /// Computes the timers again that depend on the cluster's copies, if those have changed.
    fn apply_copies(&mut self, cx: &CoordinatorEnv<'_>) {
        let copies = cx.settings.transactions.copies;
        if std::mem::replace(&mut self.timed_copies, copies) == copies {
            return;
        }

        for (id, transaction) in &mut self.transactions {
            let is_held = transaction.is_open() && transaction.is_commit_held;
            if is_held || transaction.was_open_in(copies.restored) {
                transaction.abort_at = transaction.compute_abort_time(cx);
                self.timers.extend(transaction.abort_at.map(|abort_at| (abort_at, id.clone())));
            }
        }
    }

    /// Returns the reply to a request that has succeeded.
    fn success_reply(&self, id: &str, request: &TxnRequest) -> TxnReply {
        let transaction = self.transactions.get(id).expect("the transactional id exists");
        let producer = match request {
            TxnRequest::InitProducer(_) => transaction.producer,
            TxnRequest::End(_) => transaction.effective_producer(),
            _ => return TxnReply::Done,
        };

        assert!(
            producer.epoch.0 <= CLIENT_EPOCH_MAX,
            "no client gets the last epoch, because a marker may need it"
        );
        TxnReply::Producer(producer)
    }

    /// Runs `step` on the state of a transactional id. Fails with `UnknownProducer` if it has none.
    fn with_transaction(
        &mut self,
        id: &str,
        step: impl FnOnce(&mut TxnMetadata) -> Result<TxnTransition>,
    ) -> Result<TxnTransition> {
        let transaction = self.transactions.get_mut(id);
        step(transaction.ok_or(Error::UnknownProducer)?)
    }

    /// Validates an InitProducerId request, and creates or takes over its transactional id.
    fn init_producer(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        init: &InitProducerParams,
    ) -> Result<TxnTransition> {
        if init.transactional_id.is_empty() {
            return Err(Error::InvalidRequest);
        }
        let timeout = Duration::from_millis(u64::try_from(init.timeout_ms).unwrap_or(0));
        if timeout.is_zero() || timeout > cx.settings.transactions.timeout_max {
            return Err(Error::InvalidTransactionTimeout);
        }

        let copy_number = cx.settings.transactions.copies.latest;
        if let Some(transaction) = self.transactions.get_mut(&init.transactional_id) {
            let transition = transaction.init(init)?;
            if matches!(transition, TxnTransition::Changed) {
                transaction.copy_number = copy_number;
            }
            return Ok(transition);
        }
        if self.transactions.len() >= TRANSACTIONAL_IDS_MAX {
            return Err(Error::Unavailable);
        }

        let mut transaction =
            TxnMetadata::new(ProducerIdAndEpoch { id: init.spare_id, epoch: ProducerEpoch(0) });
        transaction.timeout_ms = init.timeout_ms;
        transaction.copy_number = copy_number;
        self.transactions.insert(init.transactional_id.clone(), transaction);
        Ok(TxnTransition::Changed)
    }

    /// Appends the state of a transactional id, and updates its timer.
    fn store(&mut self, cx: &CoordinatorEnv<'_>, id: &str, effects: &mut Vec<CoordinatorEffect>) {
        let transaction = self.transactions.get_mut(id).expect("the transactional id exists");
        transaction.updated_at = cx.wall;
        transaction.track_commits();

        push_append(records::encode_state(id, transaction), effects);
        self.set_timer(cx, id);
    }

    /// Schedules the timeout of an open transaction, or cancels that of one that has ended. A
    /// running timeout is not extended.
    fn set_timer(&mut self, cx: &CoordinatorEnv<'_>, id: &str) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };

        if !transaction.is_open() {
            if let Some(abort_at) = transaction.abort_at.take() {
                self.timers.remove(&(abort_at, id.to_owned()));
            }
            return;
        }

        if transaction.abort_at.is_none() {
            transaction.abort_at = transaction.compute_abort_time(cx);
            self.timers.extend(transaction.abort_at.map(|abort_at| (abort_at, id.to_owned())));
        }
    }

    /// Stores a prepared transaction, and requests its markers.
    fn store_and_write_markers(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        id: &str,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        self.store(cx, id, effects);

        // The markers wait for the record above, whose commit decides the outcome.
        let markers = self.transactions[id]
            .pending_markers(id)
            .expect("only a prepared transaction gets markers");
        effects.push(CoordinatorEffect::WriteMarkers(markers));
    }

    /// Parks a request until the markers of its transactional id are written, or until `deadline`.
    fn wait_for_markers(
        &mut self,
        id: &str,
        token: CoordinatorToken,
        request: TxnRequest,
        deadline: Monotonic,
    ) {
        self.timers.insert((deadline, id.to_owned()));
        let waiting = self.waiting.entry(id.to_owned()).or_default();
        waiting.push(WaitingRequest { token, request, deadline });
    }

    /// Completes a transaction whose markers are all written, and retries the requests that waited
    /// for it.
    fn on_markers_written(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        written: &WrittenMarkers,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let Some(transaction) = self.transactions.get_mut(&written.transactional_id) else {
            return;
        };
        // Ignore a late or duplicate report.
        if !transaction.is_prepared() || transaction.producer != written.producer {
            return;
        }

        transaction.complete();
        self.store(cx, &written.transactional_id, effects);

        let waiting = self.waiting.remove(&written.transactional_id);
        for waiter in waiting.unwrap_or_default() {
            self.handle_request(cx, waiter.token, waiter.request, waiter.deadline, effects);
        }
    }

    /// Checks for each partition whether it is part of the producer's open transaction.
    fn verify(&self, verify: &super::VerifyPartitionsParams) -> Result<TxnReply> {
        let Some(transaction) = self.transactions.get(&verify.transactional_id) else {
            return Err(Error::UnknownProducer);
        };
        transaction.check_producer(verify.producer)?;
        if transaction.is_prepared() {
            return Err(Error::ConcurrentTransactions);
        }

        let results = verify.partitions.iter().map(|(topic, partition)| {
            if transaction.has_partition(topic, *partition) {
                Ok(())
            } else {
                Err(Error::NotInTransaction)
            }
        });
        Ok(TxnReply::Partitions(results.collect()))
    }

    /// Returns the outcome of a transaction that is open in a recovered partition. A transaction
    /// that is ongoing in the same epoch is aborted first, because it may have lost records.
    fn resolve(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        producer: ProducerIdAndEpoch,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> TxnResolution {
        let found = self.transactions.iter_mut().find(|(_, transaction)| {
            transaction.producer.id == producer.id
                || transaction.previous_producer_id == Some(producer.id)
        });
        let Some((id, transaction)) = found else {
            return TxnResolution::default();
        };
        let id = id.clone();

        if transaction.is_open() && transaction.producer == producer {
            transaction.abort_and_fence();
            self.store_and_write_markers(cx, &id, effects);
        }

        TxnResolution {
            outcome: self.transactions[&id].proven_outcome(producer),
            transactional_id: Some(id),
        }
    }

    /// Aborts the ongoing transactions that include a recovered partition. Its leader can't request
    /// that for a transaction of which it has lost all batches.
    ///
    /// This runs whenever the partition's `OffsetFloor` changes.
    fn abort_in_partition(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        topic: TopicId,
        partition: PartitionIndex,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let Some((name, _)) = cx.topics.by_id(topic) else {
            return;
        };

        let mut aborted = Vec::new();
        for (id, transaction) in &mut self.transactions {
            if transaction.has_partition(name, partition.0) {
                transaction.abort_and_fence();
                aborted.push(id.clone());
            }
        }

        for id in aborted {
            self.store_and_write_markers(cx, &id, effects);
        }
    }

    /// Describes a transactional id for DescribeTransactions.
    fn describe(&self, id: &str) -> Result<TxnReply> {
        let Some(transaction) = self.transactions.get(id) else {
            return Err(Error::TransactionalIdNotFound);
        };

        Ok(TxnReply::Described(TxnDescription {
            producer: transaction.producer,
            state: transaction.phase.name(),
            timeout_ms: transaction.timeout_ms,
            started: transaction.started_at,
            partitions: transaction.partitions.clone(),
        }))
    }

    /// Lists the transactional ids that match all filters.
    fn list(&self, cx: &CoordinatorEnv<'_>, filter: &ListTxnsFilter) -> Result<TxnReply> {
        let mut pattern = match filter.pattern.as_deref() {
            None | Some("") => None,
            Some(pattern) => Some(NameMatcher::new(pattern, Alphabet::Unicode)?),
        };

        let mut pattern_work = 0;
        let mut listed = Vec::new();
        for (id, transaction) in &self.transactions {
            let state = transaction.phase.name();
            let producer = transaction.producer.id;
            let open_for_ms = match transaction.started_at {
                TimestampMs(..0) => -1,
                TimestampMs(started) => cx.wall.0.saturating_sub(started),
            };

            let has_state =
                filter.states.is_empty() || filter.states.iter().any(|name| name == state);
            let has_producer = filter.producers.is_empty() || filter.producers.contains(&producer);
            let is_old_enough = filter.open_for_ms.is_none_or(|min_ms| open_for_ms > min_ms);
            if has_state
                && has_producer
                && is_old_enough
                && pattern.as_mut().is_none_or(|pattern| pattern.matches(id))
            {
                listed.push(TxnOverview { transactional_id: id.clone(), producer, state });
            }

            pattern_work += pattern.as_mut().map_or(0, NameMatcher::take_work);
            if pattern_work > LIST_PATTERN_WORK_MAX {
                return Err(Error::InvalidRegularExpression);
            }
        }

        Ok(TxnReply::Listed(listed))
    }

    /// Aborts transactions that have timed out, fails requests that have waited too long, and
    /// continues the scan for expired ids.
    fn tick(&mut self, cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        let mut timer_count = 0;
        while timer_count < TIMERS_PER_STEP_MAX
            && let Some((due, id)) = self.timers.first().cloned()
            && due <= cx.now
        {
            timer_count += 1;
            self.timers.pop_first();
            self.abort_if_timed_out(cx, &id, effects);

            let Some(waiting) = self.waiting.get_mut(&id) else {
                continue;
            };
            for waiter in waiting.extract_if(.., |waiter| waiter.deadline <= cx.now) {
                push_reply(waiter.token, Err(Error::ConcurrentTransactions), effects);
            }
            if waiting.is_empty() {
                self.waiting.remove(&id);
            }
        }

        if self.expiry.next_step_at.is_some_and(|due| due <= cx.now) {
            self.expire_next_ids(cx, effects);
        }
    }

    /// Aborts an open transaction whose timeout has passed, or that was open in a restored backup.
    /// After a late tick, a timeout gets a grace period instead.
    fn abort_if_timed_out(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        id: &str,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        let Some(abort_at) = transaction.abort_at else {
            return;
        };
        if abort_at > cx.now || !transaction.is_open() {
            return;
        }

        if transaction.was_open_in(cx.settings.transactions.copies.restored) {
            transaction.abort_after_restore();
            return self.store_and_write_markers(cx, id, effects);
        }
        if cx.is_late(abort_at) {
            let grace_end = cx.now + STALL_GRACE_PERIOD;
            transaction.abort_at = Some(grace_end);
            self.timers.insert((grace_end, id.to_owned()));
            return;
        }

        transaction.abort_at = None;
        transaction.abort_and_fence();
        self.store_and_write_markers(cx, id, effects);
    }

    /// Runs one step of the scan that deletes the transactional ids that have been unused for too
    /// long.
    fn expire_next_ids(&mut self, cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        use std::ops::Bound::{Excluded, Unbounded};

        let after = self.expiry.last_id.take();
        let from = after.as_deref().map_or(Unbounded, Excluded);
        let expiration = cx.settings.transactions.id_expiration;
        let expiration_ms = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);

        let mut expired = Vec::new();
        let mut last_id = None;
        let mut count = 0;
        let entries = self.transactions.range::<str, _>((from, Unbounded));
        for (id, transaction) in entries.take(EXPIRY_IDS_PER_STEP) {
            let ended = matches!(transaction.phase, TxnPhase::Empty | TxnPhase::Complete { .. });
            let unused_ms = cx.deletion_time.0.saturating_sub(transaction.updated_at.0);
            if ended && unused_ms > expiration_ms {
                expired.push(id.clone());
            }
            last_id = Some(id.clone());
            count += 1;
        }

        for id in expired {
            self.transactions.remove(&id);
            push_append(records::tombstone(&id), effects);
        }

        // A short step ends the scan, and the next scan starts at the first id.
        if count < EXPIRY_IDS_PER_STEP {
            self.expiry.next_step_at = Some(cx.now + EXPIRY_SCAN_INTERVAL);
        } else {
            self.expiry.next_step_at = Some(cx.now + EXPIRY_STEP_PAUSE);
            self.expiry.last_id = last_id;
        }
    }
}

#[cfg(test)]
impl TransactionCoordinator {
    /// Returns the stored state of each transactional id, without what is only in memory.
    pub(super) fn states(&self) -> BTreeMap<String, TxnMetadata> {
        let mut states = self.transactions.clone();
        for transaction in states.values_mut() {
            transaction.abort_at = None;
            transaction.loaded_producer = None;
            transaction.early_committer = None;
            transaction.only_commits_since = None;
            transaction.earlier_commits = None;
        }
        states
    }
}

fn push_reply(
    token: CoordinatorToken,
    reply: Result<TxnReply>,
    effects: &mut Vec<CoordinatorEffect>,
) {
    let reply = reply.map(CoordinatorReply::Transaction);
    effects.push(CoordinatorEffect::Reply { token, reply });
}

fn push_append(record: CoordinatorRecord, effects: &mut Vec<CoordinatorEffect>) {
    effects.push(CoordinatorEffect::Append { records: vec![record], producer: None });
}

impl Coordinator for TransactionCoordinator {
    fn replay(
        &mut self,
        _cx: &CoordinatorEnv<'_>,
        record: &ReplayedRecord<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let key = TransactionLogKey::decode(record.key)?;
        let id = key.transactional_id;
        let transaction = match record.value {
            Some(value) => records::decode_state(&TransactionLogValue::decode(value)?),
            None => None,
        };

        match transaction {
            Some(transaction) => drop(self.transactions.insert(id.to_owned(), transaction)),
            None => drop(self.transactions.remove(id)),
        }
        Ok(())
    }

    fn replay_recovered(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        record: &ReplayedRecord<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        self.replay(cx, record)?;

        let id = TransactionLogKey::decode(record.key)?.transactional_id;
        if let Some(transaction) = self.transactions.get_mut(id) {
            transaction.retire_producer_id();
        }
        Ok(())
    }

    fn replay_marker(&mut self, _marker: &CoordinatorMarker) {}

    fn loaded(&mut self, cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        let mut timers = Vec::new();
        for (id, transaction) in &mut self.transactions {
            transaction.loaded_producer = Some(transaction.effective_producer());
            if transaction.is_open() {
                transaction.abort_at = transaction.compute_abort_time(cx);
                timers.extend(transaction.abort_at.map(|abort_at| (abort_at, id.clone())));
            }
        }
        // Building the set at once is several times faster than inserting each timer.
        self.timers = BTreeSet::from_iter(timers);
        self.timed_copies = cx.settings.transactions.copies;

        // The previous coordinator may not have written all markers.
        for (id, transaction) in &self.transactions {
            if let Some(markers) = transaction.pending_markers(id) {
                effects.push(CoordinatorEffect::WriteMarkers(markers));
            }
        }

        self.expiry.next_step_at = Some(cx.now + EXPIRY_SCAN_INTERVAL);
    }

    fn recovery_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (id, transaction) in &self.transactions {
            let mut partitions = Vec::new();
            for (topic, indexes) in &transaction.unconfirmed_partitions {
                partitions.extend(indexes.iter().map(|index| format!("{topic}:{index}")));
            }

            if !partitions.is_empty() {
                warnings.push(format!(
                    "the transaction {id:?} is possibly torn: it had committed before the \
                     recovery, but may lack its marker in {}. If `corelog txn list --hanging` \
                     names it, save its records with `corelog consume --read-uncommitted` before you \
                     abort it",
                    partitions.join(", ")
                ));
            }
        }
        warnings
    }

    fn step(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        event: CoordinatorEvent,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        match event {
            CoordinatorEvent::Request { token, request } => match request {
                CoordinatorRequest::Transaction(request) => {
                    self.handle_request(cx, token, request, cx.now + MARKER_WAIT_MAX, effects);
                }
                CoordinatorRequest::Group(_) | CoordinatorRequest::Share(_) => {
                    push_reply(token, Err(Error::InvalidRequest), effects)
                }
            },
            CoordinatorEvent::Tick => self.tick(cx, effects),
            CoordinatorEvent::MarkersWritten(written) => {
                self.on_markers_written(cx, &written, effects)
            }
            CoordinatorEvent::PartitionRecovered(topic, partition) => {
                self.abort_in_partition(cx, topic, partition, effects);
            }
            CoordinatorEvent::TopicsChanged => self.apply_copies(cx),
            // A deleted partition needs no marker. The job that writes the markers detects that
            // itself.
            CoordinatorEvent::TopicsDeleted(_)
            | CoordinatorEvent::Marker(_)
            | CoordinatorEvent::DeadLettersWritten { .. } => {}
        }
    }

    fn snapshot(&mut self, _cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        effects.push(CoordinatorEffect::Append {
            records: self
                .transactions
                .iter()
                .map(|(id, transaction)| records::encode_state(id, transaction))
                .collect(),
            producer: None,
        });
    }

    fn deadline(&self) -> Option<Monotonic> {
        let timer = self.timers.first().map(|(due, _)| *due);
        timer.into_iter().chain(self.expiry.next_step_at).min()
    }
}
