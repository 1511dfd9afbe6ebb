//! The transaction coordinator of one partition of `__transaction_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Monotonic, ProducerEpoch, TimestampMs};
use corelog_wire::kafka::internal::{TransactionLogKey, TransactionLogValue};

use super::transaction::{Phase, Step, Transaction};
use super::{Describe, Described, Init, List, Listed, Marked, Reply, Request, records};
use crate::{
    At, Coordinator, Effect, Error, Event, Marker, Producer, Replayed, Reply as AnyReply,
    Request as AnyRequest, Result, Stored, Token,
};

/// The most transactional ids per coordinator. Further ones are refused.
const IDS_MAX/*>TRANSACTIONAL_IDS_MAX*/: usize = 200_000;
/// The longest time that a request waits for markers before it fails with `ConcurrentTransactions`.
const WAIT_MAX/*>MARKER_WAIT_MAX*/: Duration = Duration::from_millis(100);
/// The extra time that producers get to end their transactions after the coordinator was stalled.
const GRACE/*>STALL_GRACE_PERIOD*/: Duration = Duration::from_secs(10);
/// The time between two scans for transactional ids that have expired.
const EXPIRY/*>EXPIRY_SCAN_INTERVAL*/: Duration = Duration::from_secs(60 * 60);
/// The number of transactional ids that one step checks for expiry.
const EXPIRY_IDS/*>EXPIRY_IDS_PER_STEP*/: usize = 1_000;
/// The pause between two steps of a scan for expired ids.
const EXPIRY_PAUSE/*>EXPIRY_STEP_PAUSE*/: Duration = Duration::from_millis(100);

/// A request that waits until the markers of its transactional id are written.
struct Waiter/*>WaitingRequest*/ {
    token: Token,
    request: Request,
    due/*>deadline*/: Monotonic,
}

/// The coordinator of the transactional ids that one partition of `__transaction_state` stores.
#[derive(Default)]
pub struct Transactions/*>TransactionCoordinator*/ {
    transactions: BTreeMap<String, Transaction>,
    /// The deadlines of transactions and waiting requests, each with its transactional id. An
    /// outdated entry is harmless.
    timers: BTreeSet<(Monotonic, String)>,
    /// The requests that wait for markers, by transactional id.
    waiting: BTreeMap<String, Vec<Waiter>>,
    expiry: Expiry,
}

/// The progress of the periodic scan for expired transactional ids.
#[derive(Default)]
struct Expiry/*>ExpiryScan*/ {
    /// The time of the next step. `None` until the coordinator has loaded.
    at/*>next_step_at*/: Option<Monotonic>,
    /// The last id that the current scan has checked.
    after/*>last_id*/: Option<String>,
}

impl Transactions {
    /// Handles a request and replies, or lets it wait for markers until `due`.
    fn request/*>handle_request*/(
        &mut self,
        cx: &At<'_>,
        token: Token,
        request: Request,
        due: Monotonic,
        effects: &mut Vec<Effect>,
    ) {
        let step = match &request {
            Request::List(list) => return answer(token, self.list(cx, list), effects),
            Request::Describe(Describe { id }) => return answer(token, self.describe(id), effects),
            Request::Verify(verify) => return answer(token, self.verify(verify), effects),
            Request::Init(init) => self.init(cx, init),
            Request::Add(add) => self.with(&add.id, |transaction| {
                transaction.add(add.producer, add.protocol, &add.partitions, cx.wall)
            }),
            Request::End(end) => self.with(&end.id, |transaction| transaction.end_by_client(end)),
        };
        let id = match &request {
            Request::Init(Init { id, .. }) => id.clone(),
            Request::Add(add) => add.id.clone(),
            Request::End(end) => end.id.clone(),
            Request::List(_) | Request::Describe(_) | Request::Verify(_) => return,
        };
        match step {
            Ok(Step::Known) => {}
            Ok(Step::Changed) => self.store(cx, &id, effects),
            Ok(Step::Prepared) => self.prepared(cx, &id, effects),
            Ok(Step::Aborted) => {
                self.prepared(cx, &id, effects);
                return self.wait(&id, token, request, due);
            }
            Ok(Step::Wait) => return self.wait(&id, token, request, due),
            Err(error) => return answer(token, Err(error), effects),
        }
        let reply = self.told(&id, &request);
        answer(token, Ok(reply), effects);
    }

    /// Returns the reply to a request that has succeeded.
    fn told/*>success_reply*/(&self, id: &str, request: &Request) -> Reply {
        let transaction = self.transactions.get(id).expect("the transactional id exists");
        match request {
            Request::Init(_) => Reply::Producer(transaction.producer),
            Request::End(_) => Reply::Producer(transaction.after_end()),
            _ => Reply::Done,
        }
    }

    /// Runs `step` on the state of a transactional id. Fails with `UnknownProducer` if it has none.
    fn with/*>with_transaction*/(
        &mut self,
        id: &str,
        step: impl FnOnce(&mut Transaction) -> Result<Step>,
    ) -> Result<Step> {
        let transaction = self.transactions.get_mut(id);
        step(transaction.ok_or(Error::UnknownProducer)?)
    }

    /// Validates an InitProducerId request, and creates or takes over its transactional id.
    fn init/*>init_producer*/(&mut self, cx: &At<'_>, init: &Init) -> Result<Step> {
        if init.id.is_empty() {
            return Err(Error::InvalidRequest);
        }
        let timeout = u64::try_from(init.timeout_ms).map(Duration::from_millis);
        let timeout_max = cx.settings.transactions.timeout_max;
        if !timeout.is_ok_and(|timeout| !timeout.is_zero() && timeout <= timeout_max) {
            return Err(Error::InvalidTransactionTimeout);
        }
        if let Some(transaction) = self.transactions.get_mut(&init.id) {
            return transaction.init(init);
        }
        if self.transactions.len() >= IDS_MAX {
            return Err(Error::Unavailable);
        }
        let mut transaction = Transaction::new(Producer {
            id: init.fresh,
            epoch: ProducerEpoch(0),
        });
        transaction.timeout_ms = init.timeout_ms;
        self.transactions.insert(init.id.clone(), transaction);
        Ok(Step::Changed)
    }

    /// Appends the state of a transactional id, and updates its timer.
    fn store(&mut self, cx: &At<'_>, id: &str, effects: &mut Vec<Effect>) {
        let transaction = self.transactions.get_mut(id).expect("the transactional id exists");
        transaction.updated = cx.wall;
        append(records::stored(id, transaction), effects);
        self.set_timer(cx, id);
    }

    /// Schedules the timeout of an open transaction, or cancels that of one that has ended. A
    /// running timeout is not extended.
    fn set_timer(&mut self, cx: &At<'_>, id: &str) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        let due = transaction.is_open().then(|| {
            let scheduled = transaction.due;
            scheduled.unwrap_or_else(|| transaction.due(cx))
        });
        if due == transaction.due {
            return;
        }
        if let Some(scheduled) = std::mem::replace(&mut transaction.due, due) {
            self.timers.remove(&(scheduled, id.to_owned()));
        }
        self.timers.extend(due.map(|due| (due, id.to_owned())));
    }

    /// Stores a prepared transaction, and requests its markers.
    fn prepared/*>store_and_write_markers*/(&mut self, cx: &At<'_>, id: &str, effects: &mut Vec<Effect>) {
        self.store(cx, id, effects);
        let transaction = self.transactions.get(id);
        let markers = transaction.and_then(|transaction| transaction.mark(id));
        effects.extend(markers.map(Effect::Mark));
    }

    /// Parks a request until the markers of its transactional id are written, or until `due`.
    fn wait/*>wait_for_markers*/(&mut self, id: &str, token: Token, request: Request, due: Monotonic) {
        self.timers.insert((due, id.to_owned()));
        let waiting = self.waiting.entry(id.to_owned()).or_default();
        waiting.push(Waiter {
            token,
            request,
            due,
        });
    }

    /// Completes a transaction whose markers are all written, and retries the requests that waited
    /// for it.
    fn marked/*>on_markers_written*/(&mut self, cx: &At<'_>, written: &Marked, effects: &mut Vec<Effect>) {
        let Some(transaction) = self.transactions.get_mut(&written.id) else {
            return;
        };
        // Ignore a late or duplicate report.
        if !transaction.is_prepared() || transaction.producer != written.producer {
            return;
        }
        transaction.complete();
        self.store(cx, &written.id, effects);
        for waiter in self.waiting.remove(&written.id).unwrap_or_default() {
            self.request(cx, waiter.token, waiter.request, waiter.due, effects);
        }
    }

    /// Checks for each partition whether it is part of the producer's open transaction.
    fn verify(&self, verify: &super::Verify) -> Result<Reply> {
        let transaction = self.transactions.get(&verify.id);
        let transaction = transaction.ok_or(Error::UnknownProducer)?;
        transaction.check(verify.producer)?;
        if transaction.is_prepared() {
            return Err(Error::ConcurrentTransactions);
        }
        let requested = verify.partitions.iter();
        let results = requested.map(|(topic, partition)| {
            if transaction.has(topic, *partition) {
                Ok(())
            } else {
                Err(Error::NotInTransaction)
            }
        });
        Ok(Reply::Partitions(results.collect()))
    }

    /// Describes a transactional id for DescribeTransactions.
    fn describe(&self, id: &str) -> Result<Reply> {
        let transaction = self.transactions.get(id);
        let transaction = transaction.ok_or(Error::TransactionalIdNotFound)?;
        Ok(Reply::Described(Described {
            producer: transaction.producer,
            state: transaction.phase.name(),
            timeout_ms: transaction.timeout_ms,
            started: transaction.started,
            partitions: transaction.partitions.clone(),
        }))
    }

    /// Lists the transactional ids that match all filters.
    fn list(&self, cx: &At<'_>, filter: &List) -> Result<Reply> {
        let pattern = match filter.pattern.as_deref() {
            None | Some("") => None,
            Some(pattern) => Some(crate::pattern::whole(pattern)?),
        };
        let matches = |id: &str, transaction: &Transaction| {
            let open_for = match transaction.started {
                TimestampMs(..0) => -1,
                TimestampMs(started) => cx.wall.0.saturating_sub(started),
            };
            let state = transaction.phase.name();
            (filter.states.is_empty() || filter.states.iter().any(|name| name == state))
                && (filter.producers.is_empty() || filter.producers.contains(&transaction.producer.id))
                && filter.open_for_ms.is_none_or(|min_ms| open_for > min_ms)
                && pattern.as_ref().is_none_or(|p| p.is_match(id))
        };
        let entries = self.transactions.iter();
        let listed = entries.filter(|(id, transaction)| matches(id, transaction));
        let listed = listed.map(|(id, transaction)| Listed {
            id: id.clone(),
            producer: transaction.producer.id,
            state: transaction.phase.name(),
        });
        Ok(Reply::Listed(listed.collect()))
    }

    /// Aborts transactions that have timed out, fails requests that have waited too long, and
    /// continues the scan for expired ids.
    fn tick(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        while let Some((due, id)) = self.timers.first().cloned()
            && due <= cx.now
        {
            self.timers.pop_first();
            self.time_out(cx, &id, effects);
            let Some(waiting) = self.waiting.get_mut(&id) else {
                continue;
            };
            for waiter in waiting.extract_if(.., |waiter| waiter.due <= cx.now) {
                answer(waiter.token, Err(Error::ConcurrentTransactions), effects);
            }
            if waiting.is_empty() {
                self.waiting.remove(&id);
            }
        }
        if self.expiry.at.is_some_and(|due| due <= cx.now) {
            self.expire_some(cx, effects);
        }
    }

    /// Aborts an open transaction whose timeout has passed. After a late tick, grants a grace
    /// period instead.
    fn time_out/*>abort_if_timed_out*/(&mut self, cx: &At<'_>, id: &str, effects: &mut Vec<Effect>) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        let passed = transaction.due.filter(|due| *due <= cx.now);
        let Some(due) = passed.filter(|_| transaction.is_open()) else {
            return;
        };
        if cx.is_late(due) {
            let due = cx.now + GRACE;
            transaction.due = Some(due);
            self.timers.insert((due, id.to_owned()));
            return;
        }
        transaction.due = None;
        transaction.fence();
        self.prepared(cx, id, effects);
    }

    /// Runs one step of the scan that deletes the transactional ids that have been unused for too
    /// long.
    fn expire_some/*>expire_next_ids*/(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        use std::ops::Bound::{Excluded, Unbounded};
        let after = self.expiry.after.take();
        let from = after.as_deref().map_or(Unbounded, Excluded);
        let expiration = cx.settings.transactions.id_expiration;
        let expiration_ms = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        let mut expired = Vec::new();
        let mut last = None;
        let mut count = 0;
        let entries = self.transactions.range::<str, _>((from, Unbounded));
        for (id, transaction) in entries.take(EXPIRY_IDS) {
            let ended = matches!(transaction.phase, Phase::Empty | Phase::Complete { .. });
            if ended && cx.permitted.0.saturating_sub(transaction.updated.0) > expiration_ms {
                expired.push(id.clone());
            }
            last = Some(id.clone());
            count += 1;
        }
        for id in expired {
            self.transactions.remove(&id);
            append(records::gone(&id), effects);
        }
        let wait = if count < EXPIRY_IDS {
            EXPIRY
        } else {
            EXPIRY_PAUSE
        };
        self.expiry = Expiry {
            at: Some(cx.now + wait),
            after: last.filter(|_| count == EXPIRY_IDS),
        };
    }
}

#[cfg(test)]
impl Transactions {
    /// Returns the stored state of each transactional id, without its timer.
    pub(super) fn states(&self) -> BTreeMap<String, Transaction> {
        let mut states = self.transactions.clone();
        states.values_mut().for_each(|transaction| transaction.due = None);
        states
    }
}

fn answer/*>push_reply*/(token: Token, reply: Result<Reply>, effects: &mut Vec<Effect>) {
    let reply = reply.map(AnyReply::Transaction);
    effects.push(Effect::Reply { token, reply });
}

fn append/*>push_append*/(record: Stored, effects: &mut Vec<Effect>) {
    effects.push(Effect::Append {
        records: vec![record],
        producer: None,
    });
}

impl Coordinator for Transactions {
    fn replay(
        &mut self,
        _cx: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let key = TransactionLogKey::decode(record.key)?;
        let id = key.transactional_id;
        let transaction = match record.value {
            Some(value) => records::restored(&TransactionLogValue::decode(value)?),
            None => None,
        };
        match transaction {
            Some(transaction) => drop(self.transactions.insert(id.to_owned(), transaction)),
            None => drop(self.transactions.remove(id)),
        }
        Ok(())
    }

    fn replay_marker(&mut self, _marker: &Marker) {}

    fn loaded(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        let ids: Vec<String> = self.transactions.keys().cloned().collect();
        for id in ids {
            self.set_timer(cx, &id);
        }
        let markers = self.transactions.iter().filter_map(|(id, t)| t.mark(id));
        effects.extend(markers.map(Effect::Mark));
        self.expiry.at = Some(cx.now + EXPIRY);
    }

    fn step(&mut self, cx: &At<'_>, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Request { token, request } => match request {
                AnyRequest::Transaction(request) => {
                    self.request(cx, token, request, cx.now + WAIT_MAX, effects);
                }
                _ => answer(token, Err(Error::InvalidRequest), effects),
            },
            Event::Tick => self.tick(cx, effects),
            Event::Marked(written) => self.marked(cx, &written, effects),
            // A deleted partition needs no marker. The job that writes the markers detects that
            // itself.
            Event::TopicsChanged
            | Event::TopicsDeleted(_)
            | Event::Marker(_)
            | Event::DeadLettersWritten { .. } => {}
        }
    }

    fn retell(&mut self, _cx: &At<'_>, effects: &mut Vec<Effect>) {
        let entries = self.transactions.iter();
        effects.push(Effect::Append {
            records: entries.map(|(id, transaction)| records::stored(id, transaction)).collect(),
            producer: None,
        });
    }

    fn deadline(&self) -> Option<Monotonic> {
        let timer = self.timers.first().map(|(due, _)| *due);
        timer.into_iter().chain(self.expiry.at).min()
    }
}
