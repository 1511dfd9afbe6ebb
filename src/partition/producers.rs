//! The producers of one partition, at two levels.
//!
//! *Committed* state is what every replica agrees on; *proposed* state lies on top of it at the
//! leader and holds what is on its way to commit. Truncation and a change of leader discard the
//! proposed level. Committed state is written beside the segments as a checkpoint, so that a
//! restart replays only what follows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use corelog_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::forgotten::Forgotten;
use crate::producer::{Lost, Producer, Sequenced};
use crate::{
    Aborted, AbortedIndex, End, MarkerEpoch, MirrorFacts, RoleState, Standing, Verdict, Verified,
};

/// How many producers a partition remembers. Above it the one that wrote longest ago is
/// forgotten, as if it had expired.
pub(crate) const PRODUCERS_MAX: usize = 100_000;
/// How many producers expire at a time.
const EXPIRED_MAX: usize = 10_000;
/// How many transactions may be open in a partition at a time.
pub(crate) const OPEN_MAX: usize = 100_000;
/// Two batches of a producer within so many milliseconds count as one for its age.
const AGE_STEP_MS: i64 = 1000;
/// The generation at which a topic that was created as a mirror gets its first local producers.
const FIRST_PROMOTION: u32 = 2;

/// What DescribeProducers tells of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerInfo {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub last_sequence: i32,
    pub last_timestamp: TimestampMs,
    /// Of the last marker; -1 before the first.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction.
    pub transaction: Option<Offset>,
}

/// A producer of which something is committed.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) state: Producer,
    /// Of its last batch. The broker may set it after the batch was proposed.
    pub(crate) last_timestamp: TimestampMs,
    /// When it wrote last, by the broker's clock, rounded up to [`AGE_STEP_MS`].
    pub(crate) appended: TimestampMs,
}

/// Every producer of one partition.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    pub(crate) committed: BTreeMap<ProducerId, Known>,
    /// Whole states after the proposals on their way; looked at before `committed`.
    proposed: BTreeMap<ProducerId, Producer>,
    /// Those of `committed` without an open transaction, by when they wrote last.
    idle: BTreeSet<(TimestampMs, ProducerId)>,
    /// Open transactions of `committed`, by their first offsets.
    open: BTreeMap<Offset, ProducerId>,
    aborted: AbortedIndex,
    pub(crate) forgotten: Forgotten,
    /// A crash may have taken what was written right before this offset; 0 if none has. Who has written
    /// nothing since may have written more than is known.
    pub(crate) torn: Offset,
    /// Says which cluster's producers these are. It goes wherever their checkpoint goes.
    pub(crate) role: RoleState,
    pub(crate) facts: MirrorFacts,
    /// See [`crate::ControlSections::hidden_below`].
    pub(crate) hidden_below: Option<Offset>,
}

impl Known {
    fn new(epoch: ProducerEpoch) -> Self {
        Self {
            state: Producer::new(epoch),
            last_timestamp: TimestampMs::NONE,
            appended: TimestampMs::NONE,
        }
    }
}

impl Producers {
    /// Committed state, as a checkpoint has it.
    pub(crate) fn of(
        committed: BTreeMap<ProducerId, Known>,
        aborted: AbortedIndex,
        forgotten: Forgotten,
    ) -> Self {
        let mut producers = Self {
            aborted,
            forgotten,
            ..Self::default()
        };
        for (id, known) in &committed {
            producers.place(*id, known.state.transaction, known.appended);
        }
        producers.committed = committed;
        producers
    }

    fn known(&self, id: ProducerId) -> Option<&Producer> {
        let committed = || self.committed.get(&id).map(|known| &known.state);
        self.proposed.get(&id).or_else(committed)
    }

    pub fn judge(&self, batch: &Sequenced, verified: Verified) -> Verdict {
        let known = self.known(batch.producer);
        // With an epoch a transaction, a producer that was forgotten begins anew, too.
        let was_forgotten =
            || verified != Verified::ByEpoch && self.forgotten.contains(batch.producer);
        let verdict = match known {
            Some(producer) => {
                let torn = self.torn;
                let lost = Lost {
                    torn,
                    was_forgotten,
                };
                producer.judge(batch, verified, lost)
            }
            None if batch.transactional && !verified.may_open(None) => Verdict::Unverified,
            None if batch.base_sequence <= 0 || was_forgotten() => Verdict::Append,
            // Its first batch was refused, and comes again before this one.
            None => Verdict::Gap,
        };
        let begins = batch.transactional && known.is_none_or(|p| p.transaction.is_none());
        let full = self.open.len() >= OPEN_MAX;
        match verdict {
            Verdict::Append if begins && full => Verdict::Full,
            verdict => verdict,
        }
    }

    /// A batch of the coordinator that lives in this partition; it has verified it itself.
    pub fn judge_coordinated(&self, batch: &Sequenced) -> Verdict {
        match self.known(batch.producer) {
            Some(producer) if batch.epoch < producer.epoch => Verdict::Fenced,
            _ => Verdict::Append,
        }
    }

    pub fn judge_end(&self, end: &End, rule: MarkerEpoch) -> Verdict {
        let known = self.known(end.producer);
        known.map_or(Verdict::Append, |producer| producer.judge_end(end, rule))
    }

    /// Where the transaction of `producer` in `epoch` stands.
    pub fn standing(&self, producer: ProducerId, epoch: ProducerEpoch) -> Standing {
        match self.known(producer) {
            None => Standing::Closed { ended: None },
            Some(known) if epoch < known.epoch => Standing::Fenced,
            Some(known) if epoch == known.epoch && known.transaction.is_some() => Standing::Open,
            Some(known) => Standing::Closed { ended: known.ended },
        }
    }

    fn proposed(&mut self, id: ProducerId, epoch: ProducerEpoch) -> &mut Producer {
        let committed = &self.committed;
        self.proposed.entry(id).or_insert_with(|| {
            let known = committed.get(&id).map(|known| known.state.clone());
            known.unwrap_or_else(|| Producer::new(epoch))
        })
    }

    /// The leader proposes a batch that `judge` allowed.
    pub fn propose(&mut self, batch: &Sequenced, base: Offset) {
        self.proposed(batch.producer, batch.epoch)
            .append(batch, base);
    }

    /// The leader proposes a marker that `judge_end` allowed.
    pub fn propose_end(&mut self, end: &End, at: Offset) {
        self.proposed(end.producer, end.epoch).end(end, at);
    }

    /// A batch is committed, here or as a follower. In log order, each once.
    pub fn commit(&mut self, batch: &Sequenced, base: Offset, now: TimestampMs) {
        self.change(batch.producer, batch.epoch, now, |known| {
            known.last_timestamp = batch.max_timestamp;
            known.state.append(batch, base);
        });
    }

    /// A marker is committed. In log order, each once.
    pub fn commit_end(&mut self, end: &End, at: Offset, now: TimestampMs) {
        let ended = self.change(end.producer, end.epoch, now, |known| {
            known.last_timestamp = end.timestamp;
            known.state.end(end, at)
        });
        if let Some(first) = ended
            && !end.committed
        {
            self.aborted.note(Aborted {
                producer: end.producer,
                first,
                last: at,
            });
        }
    }

    /// A role entry is committed. The end of a promotion forgets all producers, because both clusters count ids from 0: a
    /// local producer's first batch would pass for a duplicate.
    ///
    /// Only this cluster's producers count as forgotten, so that one which was idle meanwhile goes on
    /// with its sequence. Any other must begin at 0, or its retries could overtake each other.
    pub(crate) fn commit_role(&mut self, role: RoleState) {
        if role.is_foreign() && !self.role.is_foreign() {
            for id in self.committed.keys() {
                self.forgotten.add(id.0..id.0.saturating_add(1));
            }
        }
        if role.producers_from == Some(role.offset) {
            let before = std::mem::take(self);
            self.aborted = before.aborted;
            self.facts = before.facts;
            self.hidden_below = before.hidden_below;
            // A restart may know already of a loss behind this entry.
            if before.torn >= role.offset {
                (self.forgotten, self.torn) = (before.forgotten, before.torn);
            } else if role.generation > FIRST_PROMOTION {
                self.forgotten = before.forgotten;
            }
        }
        self.role = role;
    }

    /// The producers with an open transaction, among what is committed.
    pub fn in_transaction(&self) -> impl Iterator<Item = ProducerInfo> + '_ {
        self.open.values().filter_map(|id| self.get(*id))
    }

    /// Changes a committed state, which is new if the producer is not known.
    fn change<O>(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        now: TimestampMs,
        change: impl FnOnce(&mut Known) -> O,
    ) -> O {
        if !self.committed.contains_key(&id) && self.committed.len() >= PRODUCERS_MAX {
            self.forget_oldest();
        }
        let known = self.committed.entry(id);
        let known = known.or_insert_with(|| Known::new(epoch));
        let before = (known.state.transaction, known.appended);
        let done = change(known);
        known.appended = round_up(now);
        let after = (known.state.transaction, known.appended);
        // What was proposed is committed: one state is enough.
        if self.proposed.get(&id) == Some(&known.state) {
            self.proposed.remove(&id);
        }
        if before != after {
            match before {
                (Some(first), _) => _ = self.open.remove(&first),
                (None, appended) => _ = self.idle.remove(&(appended, id)),
            }
            self.place(id, after.0, after.1);
        }
        done
    }

    fn place(&mut self, id: ProducerId, transaction: Option<Offset>, appended: TimestampMs) {
        match transaction {
            Some(first) => _ = self.open.insert(first, id),
            None => _ = self.idle.insert((appended, id)),
        }
    }

    /// The first record of a transaction that is open, among what is committed.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.open.first_key_value().map(|(first, _)| *first)
    }

    pub fn aborted(&self) -> &AbortedIndex {
        &self.aborted
    }

    pub fn aborted_mut(&mut self) -> &mut AbortedIndex {
        &mut self.aborted
    }

    /// The log starts there also after a crash: what ended before that is of no use to anybody.
    pub fn trim(&mut self, start: Offset) {
        self.aborted.trim(start);
    }

    fn forget_oldest(&mut self) {
        let proposed = &self.proposed;
        let mut idle = self.idle.iter();
        if let Some((_, id)) = idle.find(|(_, id)| !proposed.contains_key(id)) {
            self.forget(*id);
        }
    }

    fn forget(&mut self, id: ProducerId) {
        if let Some(known) = self.committed.remove(&id) {
            self.idle.remove(&(known.appended, id));
        }
        if !self.role.is_foreign() {
            self.forgotten.add(id.0..id.0.saturating_add(1));
        }
    }

    /// Proposals were dropped or cut off: what is committed is all that is known.
    pub fn discard_proposed(&mut self) {
        self.proposed.clear();
    }

    /// Forgets producers that wrote last before `before`, but for those that have a transaction open
    /// or something proposed. Not all at once if they are many.
    pub fn expire(&mut self, before: TimestampMs) {
        let old = self.idle.range(..(before, ProducerId(i64::MIN)));
        let old = old.filter(|(_, id)| !self.proposed.contains_key(id));
        let old: Vec<ProducerId> = old.take(EXPIRED_MAX).map(|(_, id)| *id).collect();
        for id in old {
            self.forget(id);
        }
    }

    /// The partition may have known producers with these ids and forgotten them: each may go on with
    /// any sequence, if it is unknown here.
    pub fn assume_forgotten(&mut self, ids: Range<ProducerId>) {
        self.forgotten.add(ids.start.0..ids.end.0);
    }

    /// Ids from `next` on were never given out.
    pub fn bound_forgotten(&mut self, next: ProducerId) {
        self.forgotten.bound(next);
    }

    /// The end of the log may be lost, as a crash may take what is not flushed: any producer may have
    /// written more than is known of it, also those of which the rest of the log will tell.
    pub fn assume_torn(&mut self) {
        self.forgotten = Forgotten::all();
        self.torn = Offset(i64::MAX);
    }

    /// Whatever a crash has taken was written before `end`.
    pub(crate) fn bound_torn(&mut self, end: Offset) {
        self.torn = self.torn.min(end);
    }

    /// Forgets what was written from `end` on: the log will tell of it, or has lost it (see
    /// [`Producers::assume_torn`]). Gives the transactions that were aborted there. Those that began
    /// before `end` are open, because their markers are missing. One that was committed there stays ended, since readers need no
    /// marker for its records.
    pub fn cut(&mut self, end: Offset) -> Vec<Aborted> {
        let mut committed = std::mem::take(&mut self.committed);
        for known in committed.values_mut() {
            known.state.cut(end);
        }
        let mut aborted = std::mem::take(&mut self.aborted);
        let lost_aborts = aborted.cut(end);
        for lost in lost_aborts.iter().filter(|lost| lost.first < end) {
            let known = committed.entry(lost.producer);
            let known = known.or_insert_with(|| Known::new(ProducerEpoch(0)));
            known.state.transaction = Some(lost.first);
        }
        let forgotten = std::mem::take(&mut self.forgotten);
        let torn = self.torn;
        *self = Self {
            torn,
            role: self.role.cut(end),
            facts: self.facts.cut(end),
            hidden_below: self.hidden_below.map(|offset| offset.min(end)),
            ..Self::of(committed, aborted, forgotten)
        };
        lost_aborts
    }

    /// What was known before `end`, for a copy of which the log begins there, as a checkpoint: what came behind
    /// will be told by the log. If the copy has records from `start` on, below `end`, it gets the files that were
    /// put aside.
    pub fn checkpoint_at(&self, start: Offset, end: Offset) -> bytes::Bytes {
        let known = Self::restore(&self.checkpoint(), TimestampMs(0));
        let mut known = known.expect("a checkpoint can be restored");
        known.cut(end);
        if start >= end {
            known.aborted_mut().lose_aside();
        }
        known.checkpoint()
    }

    /// The epoch of a producer and the offset of its last record of that epoch, as far as committed.
    pub fn last_of(&self, id: ProducerId) -> Option<(ProducerEpoch, Option<Offset>)> {
        let producer = &self.committed.get(&id)?.state;
        Some((producer.epoch, producer.batches.back().map(|b| b.last)))
    }

    pub fn len(&self) -> usize {
        self.committed.len()
    }

    pub fn is_empty(&self) -> bool {
        self.committed.is_empty()
    }

    /// What is committed of a producer.
    pub fn get(&self, id: ProducerId) -> Option<ProducerInfo> {
        self.committed.get(&id).map(|known| info(id, known))
    }

    /// Committed producers in the order of their ids.
    pub fn list(&self) -> impl Iterator<Item = ProducerInfo> + '_ {
        self.committed.iter().map(|(id, known)| info(*id, known))
    }
}

fn info(producer: ProducerId, known: &Known) -> ProducerInfo {
    let state = &known.state;
    ProducerInfo {
        producer,
        epoch: state.epoch,
        last_sequence: state.last_sequence().unwrap_or(-1),
        last_timestamp: known.last_timestamp,
        coordinator_epoch: state.coordinator_epoch,
        transaction: state.transaction,
    }
}

/// A producer that writes all the time moves among the others once in [`AGE_STEP_MS`].
fn round_up(now: TimestampMs) -> TimestampMs {
    let steps = now.0.div_euclid(AGE_STEP_MS);
    TimestampMs(steps.saturating_add(1).saturating_mul(AGE_STEP_MS))
}
