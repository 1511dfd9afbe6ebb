//! The checks, one property each.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Monotonic;

use super::facts::{Facts, Place, Run, Whole, key};
use super::fates::{Fate, Fates};
use super::{Anomaly, Kind};
use crate::history::{Action, History, Key, Operation, Process, Value, View};

/// Everything that is wrong with a history that has ended, sorted; empty if it keeps the promise.
pub fn check(history: &History) -> Vec<Anomaly> {
    let mut checker = Checker::default();
    for operation in history.operations() {
        checker.add(operation);
        if history.orders(operation.process) {
            checker.order(operation.process);
        }
    }
    let mut found = Vec::new();
    for (key, facts) in &mut checker.keys {
        facts.is_compacted = history.compacts(*key);
        if facts.last(View::All).is_none() && !facts.sent.is_empty() {
            let kind = Kind::NoFinalRead;
            let key = *key;
            let details = String::new();
            found.push(Anomaly { kind, key, details });
        }
    }
    found.extend(checker.anomalies());
    found.sort();
    found
}

/// Judges a history that is still growing. It keeps each record once, however often it is polled.
#[derive(Default)]
pub struct Checker {
    keys: BTreeMap<Key, Facts>,
    fates: Fates,
    ordered: BTreeSet<Process>,
}

impl Checker {
    /// The operations of one process come in their order. An operation may come twice: first without its outcome.
    pub fn add(&mut self, operation: &Operation) {
        if let Action::End {
            transaction,
            committed,
        } = operation.action
        {
            self.fates.add_end(operation, transaction, committed);
        }
        if let Some(key) = key(&operation.action) {
            self.keys.entry(key).or_default().add(operation);
        }
    }

    /// As [`History::order`].
    pub fn order(&mut self, process: Process) {
        self.ordered.insert(process);
    }

    /// Everything that is wrong so far, sorted.
    pub fn anomalies(&self) -> Vec<Anomaly> {
        let fates = self.fates_with_reads();
        let mut found = Vec::new();
        for (key, facts) in &self.keys {
            let mut report = |kind, details| {
                let key = *key;
                found.push(Anomaly { kind, key, details });
            };
            facts.check_offsets(&mut report);
            facts.check_sends(&self.ordered, &mut report);
            facts.check_sources(&fates, &mut report);
            let views: BTreeSet<View> = facts.runs.iter().map(|run| run.view).collect();
            for view in views {
                let promised = Promised::new(facts, view, &fates);
                for whole in facts.wholes.iter().filter(|whole| whole.view == view) {
                    promised.check_losses(whole, &mut report);
                }
                promised.check_polls(&mut report);
            }
        }
        found.sort();
        found.dedup();
        found
    }

    /// One record of a transaction that was read as committed proves the commit: then all others must be there.
    fn fates_with_reads(&self) -> Fates {
        let mut fates = self.fates.clone();
        for facts in self.keys.values() {
            for (_, read) in facts.reads().filter(|(view, _)| *view == View::Committed) {
                if let Some(transaction) = facts.within(read.value) {
                    fates.add_read(transaction, read.at);
                }
            }
        }
        fates
    }
}

impl Facts {
    /// After a loss, offsets are given out again.
    fn check_offsets(&self, report: &mut impl FnMut(Kind, String)) {
        let mut by_offset: BTreeMap<(usize, i64), BTreeSet<Value>> = BTreeMap::new();
        let mut by_value: BTreeMap<(usize, Value), BTreeSet<i64>> = BTreeMap::new();
        for (_, read) in self.reads() {
            let life = self.life(read.at);
            by_offset
                .entry((life, read.offset))
                .or_default()
                .insert(read.value);
            by_value
                .entry((life, read.value))
                .or_default()
                .insert(read.offset);
        }
        for ((_, value), offsets) in &by_value {
            if offsets.len() > 1 && !self.has_doubted {
                report(Kind::Duplicate, format!("{value:?} at {offsets:?}"));
            }
        }
        for Place { at, offset, value } in &self.acknowledged {
            let life = self.life(*at);
            by_offset.entry((life, *offset)).or_default().insert(*value);
            let later = (life..=self.losses.len()).filter_map(|life| by_value.get(&(life, *value)));
            // Where a partition has doubted, the batch may have been written before, too: see
            // `Kind::Duplicate` above. A reader may know that place only.
            let is_first = |read: &BTreeSet<i64>| read.iter().all(|first| first < offset);
            let later = later.filter(|read| !(self.has_doubted && is_first(read)));
            for read in later.filter(|read| !read.contains(offset)) {
                let details = format!("{value:?} acknowledged at {offset}, read at {read:?}");
                report(Kind::InconsistentOffsets, details);
            }
        }
        for ((_, offset), values) in &by_offset {
            if values.len() > 1 {
                report(Kind::InconsistentOffsets, format!("{values:?} at {offset}"));
            }
        }
    }

    fn check_sources(&self, fates: &Fates, report: &mut impl FnMut(Kind, String)) {
        for (view, Place { at, offset, value }) in self.reads() {
            let details = || format!("{value:?} read at {offset}");
            let Some(sent) = self.sent.get(&value).filter(|sent| sent.invoked <= at) else {
                report(Kind::Altered, details());
                continue;
            };
            if sent.failed {
                report(Kind::G1a, details());
            }
            if view == View::All {
                continue;
            }
            match fates.of(sent.within) {
                Fate::Aborted => report(Kind::G1a, details()),
                Fate::Committed { invoked, .. } | Fate::Either(invoked) if invoked > at => {
                    report(Kind::PrecommittedRead, details());
                }
                _ => {}
            }
        }
    }

    fn check_sends(&self, ordered: &BTreeSet<Process>, report: &mut impl FnMut(Kind, String)) {
        for (process, batches) in &self.batches {
            let mut batches: Vec<_> = batches.iter().collect();
            let is_ordered = ordered.contains(process) && !self.has_doubted;
            if is_ordered {
                batches.sort_by_key(|batch| batch.first);
            }
            for pair in batches.windows(2) {
                let one = pair[0];
                let two = pair[1];
                let is_after = is_ordered || two.invoked >= one.completed;
                let same_life = self.life(one.completed) == self.life(two.completed);
                if is_after && same_life && two.base <= one.last {
                    let details = format!("{process:?} sent {}, then {}", one.last, two.base);
                    report(Kind::NonmonotonicSend, details);
                }
            }
        }
    }
}

/// What readers with one view must find.
struct Promised<'a> {
    facts: &'a Facts,
    view: View,
    fates: &'a Fates,
    /// Each with the time since which it is owed.
    places: Vec<(Place, Monotonic)>,
    /// Of each record key, the last offset at which a record that counts was known.
    last_of_key: BTreeMap<u64, i64>,
    /// Values that count only for those who see everything: compaction may remove them.
    aborted: BTreeSet<Value>,
}

impl<'a> Promised<'a> {
    fn new(facts: &'a Facts, view: View, fates: &'a Fates) -> Self {
        let places = facts.promised(view, fates);
        let mut last_of_key = BTreeMap::new();
        let mut aborted = BTreeSet::new();
        if facts.is_compacted {
            for (place, _) in &places {
                if !matches!(facts.fate(place.value, fates), Fate::Committed { .. }) {
                    aborted.insert(place.value);
                }
                if facts.fate(place.value, fates) != Fate::Aborted {
                    let last = last_of_key.entry(place.value.record_key()).or_insert(0);
                    *last = place.offset.max(*last);
                }
            }
        }
        Self {
            facts,
            view,
            fates,
            places,
            last_of_key,
            aborted,
        }
    }

    /// Compaction may have removed it.
    fn may_be_compacted(&self, place: &Place) -> bool {
        if !self.facts.is_compacted {
            return false;
        }
        let last = self.last_of_key.get(&place.value.record_key());
        let is_replaced = last.is_some_and(|last| *last > place.offset);
        is_replaced || self.aborted.contains(&place.value)
    }

    fn check_losses(&self, whole: &Whole, report: &mut impl FnMut(Kind, String)) {
        let facts = self.facts;
        let highest = whole.highest();
        let survivors = self.survivors(whole);
        let mut lose = |value: Value, kind, details| {
            let is_torn = self.view == View::Committed && self.fates.was_seen(facts.within(value));
            report(if is_torn { Kind::TornTransaction } else { kind }, details);
        };
        for (place, since) in &self.places {
            let Place { at, offset, value } = place;
            let is_lost = |highest: &i64| offset > highest;
            if *offset < facts.start
                || !whole.owes(*since)
                || whole.has(*value)
                || self.may_be_compacted(place)
                || survivors.get(facts.life(*at)).is_some_and(is_lost)
            {
                continue;
            }
            let kind = if *offset < highest {
                Kind::LostWrite
            } else {
                Kind::Unseen
            };
            lose(
                *value,
                kind,
                format!("{value:?} at {offset}, the last read is {highest}"),
            );
        }
        let is_simple = facts.start == 0 && facts.losses.is_empty() && !facts.is_compacted;
        for (at, value) in facts.written.iter().filter(|_| is_simple) {
            let since = facts.owed_since(self.view, *value, *at, self.fates);
            if since.is_some_and(|since| whole.owes(since)) && !whole.has(*value) {
                lose(
                    *value,
                    Kind::LostWrite,
                    format!("{value:?} was written somewhere"),
                );
            }
        }
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        self.places.iter().map(|(place, _)| place)
    }

    /// For each loss, the highest offset known before it that is still there: a loss takes the end, and
    /// nothing before it. What a producer sent again is elsewhere.
    fn survivors(&self, whole: &Whole) -> Vec<i64> {
        let losses = self.facts.losses.iter();
        losses
            .map(|loss| {
                let known = self.places().filter(|place| place.at <= *loss);
                let still = known.filter(|place| whole.has_at(place));
                still.map(|place| place.offset).max().unwrap_or(-1)
            })
            .collect()
    }

    fn check_polls(&self, report: &mut impl FnMut(Kind, String)) {
        let facts = self.facts;
        let last = facts.last(self.view);
        for life in 0..=facts.losses.len() {
            // Those of a life, and those of earlier ones that survived.
            let counts = |place: &&Place| {
                let known = facts.life(place.at);
                known == life || known < life && last.is_some_and(|last| last.has_at(place))
            };
            let known = self.places().filter(counts);
            let known = known.filter(|place| !self.may_be_compacted(place));
            let known: BTreeSet<i64> = known.map(|place| place.offset).collect();
            let runs = facts.runs.iter();
            for run in runs.filter(|run| run.life == life && run.view == self.view) {
                self.check_run(run, &known, report);
            }
        }
    }

    fn check_run(&self, run: &Run, known: &BTreeSet<i64>, report: &mut impl FnMut(Kind, String)) {
        let start = self.facts.start;
        for (expected, came) in run.jumps.iter().copied() {
            if came < expected {
                report(
                    Kind::NonmonotonicPoll,
                    format!("{came} where {expected} was next"),
                );
                continue;
            }
            let skipped = known.range(expected.max(start)..came.max(start));
            let skipped: Vec<i64> = skipped.copied().take(10).collect();
            if !skipped.is_empty() {
                report(
                    Kind::PollSkip,
                    format!("{skipped:?} from {expected} to {came}"),
                );
            }
        }
    }
}
