//! One share group in one partition.

use std::collections::BTreeMap;
use std::rc::Rc;

use corelog_base::{Monotonic, Offset};

use super::archiving::Archiving;
use super::portion::{Portion, extend};
use super::tenure::Tenure;
use super::{Acquire, Acquired, Cause, ConnectionId, Mode, Position, Verdicts};
use crate::{Error, Result, ShareSettings};

/// A member's verdicts. By the last one it goes on with a record.
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A record that is not done with.
pub(super) struct Record {
    /// How often it was delivered.
    pub(super) count: i16,
    pub(super) holder: Option<Holder>,
    /// An earlier coordinator may have given it to somebody, and this one has given it to nobody.
    pub(super) may_be_held: bool,
    /// Who held it under an earlier leader, if nobody has got it since.
    pub(super) former: Option<Holder>,
}

#[derive(Clone)]
pub(super) struct Holder {
    member: Rc<str>,
    /// Through which the member got it.
    connection: ConnectionId,
    /// When it is free again.
    until: Monotonic,
}

/// Records from `start` to `next` that are not in `open` are delivered no more.
pub(super) struct Partition {
    pub(super) start: i64,
    pub(super) next: i64,
    pub(super) open: BTreeMap<i64, Record>,
    /// All are before `next`, and some may be before `start`.
    pub(super) archiving: Archiving,
    /// Where `next` was when this was loaded, if it was. An earlier coordinator may have given out records from there
    /// on, and have answered for those before.
    pub(super) restored: Option<i64>,
    pub(super) snapshot_epoch: i32,
    /// When its locks are looked at next.
    pub(super) timer: Option<Monotonic>,
    pub(super) tenure: Tenure,
}

impl Partition {
    pub(super) fn new(start: Offset) -> Self {
        Self {
            start: start.0,
            next: start.0,
            open: BTreeMap::new(),
            archiving: Archiving::default(),
            restored: None,
            snapshot_epoch: 0,
            timer: None,
            tenure: Tenure::default(),
        }
    }

    /// Records that are not done with.
    pub(super) fn in_flight(&self) -> usize {
        self.open.len() + self.archiving.len()
    }

    fn has_room(&self, settings: &ShareSettings) -> bool {
        u32::try_from(self.in_flight()).is_ok_and(|n| n < settings.records_max)
    }

    pub(super) fn next(&self, settings: &ShareSettings) -> Option<Offset> {
        let free = self.open.iter().find(|(_, record)| record.holder.is_none());
        let free = free.map(|(offset, _)| *offset);
        let fresh = self.has_room(settings).then_some(self.next);
        free.or(fresh).map(Offset)
    }

    /// Records before `log_start` are gone. This is not stored: whoever reads after a crash finds it
    /// out again.
    pub(super) fn trim(&mut self, log_start: Offset) {
        if log_start.0 > self.start {
            self.open = self.open.split_off(&log_start.0);
            self.next = self.next.max(log_start.0);
            self.start = log_start.0;
            self.advance();
        }
    }

    /// The log ends at `end`, before the record that is next: the group was set to start behind it,
    /// or the log has lost its end. What will be written there was never delivered. True if that
    /// changes anything; it does not if another reader was quicker to tell.
    pub(super) fn cut(&mut self, read: Offset, end: Offset, settings: &ShareSettings) -> bool {
        if read <= end || self.next(settings) != Some(read) {
            return false;
        }
        self.open.retain(|offset, _| *offset < end.0);
        self.archiving.cut(end);
        self.next = end.0;
        self.start = self.start.min(end.0);
        true
    }

    pub(super) fn advance(&mut self) {
        let first = self.open.keys().next().copied();
        self.start = first.unwrap_or(self.next).max(self.start);
    }

    /// Gives a member records of what was read. It ends with the first batch of which something is
    /// left for the next read, so that nothing is passed over.
    pub(super) fn acquire(
        &mut self,
        asked: &Acquire,
        settings: &ShareSettings,
        now: Monotonic,
    ) -> Vec<Acquired> {
        let mut acquired: Vec<Acquired> = Vec::new();
        if asked.from.0 > self.next {
            // The group has begun anew since `Next`: what lies before this read is not known.
            return acquired;
        }
        let holder = Holder {
            member: asked.member.as_str().into(),
            connection: asked.connection,
            until: now + settings.lock,
        };
        let mut left = usize::try_from(asked.records_max).unwrap_or(usize::MAX);
        let mut portion = Portion::new();
        let mut at = asked.from.0;
        for batch in &asked.batches {
            if left == 0 {
                break;
            }
            let first = batch.first.0;
            let last = batch.last.0;
            // Compaction has removed what lies between two batches; a marker is for nobody.
            self.forget(at, if batch.control { last } else { first - 1 });
            at = last.saturating_add(1);
            if batch.control {
                continue;
            }
            let most = match asked.mode {
                Mode::Batches => usize::MAX,
                Mode::Records => left,
            };
            let taken = self.take((first, last), most, &mut portion, settings);
            for offset in &taken {
                if let Some(record) = self.open.get_mut(offset) {
                    // A last delivery that a new leader or coordinator has interrupted is repeated under its number.
                    let is_interrupted = record.former.take().is_some() || record.may_be_held;
                    if !is_interrupted || record.count < settings.deliveries_max {
                        record.count = record.count.saturating_add(1);
                    }
                    record.holder = Some(holder.clone());
                    record.may_be_held = false;
                    extend(&mut acquired, *offset, record.count);
                }
            }
            left = left.saturating_sub(taken.len());
            if self.next <= last || portion.is_over {
                break;
            }
        }
        self.advance();
        acquired
    }

    /// Nobody gets records of a range that ends at `last`, but for those who hold some. The range
    /// begins at `next` at the latest.
    fn forget(&mut self, first: i64, last: i64) {
        if first > last {
            return;
        }
        let known = self.open.range(first..=last);
        let free = known.filter(|(_, record)| record.holder.is_none());
        for offset in free.map(|(offset, _)| *offset).collect::<Vec<_>>() {
            self.open.remove(&offset);
        }
        self.next = self.next.max(last.saturating_add(1));
    }

    /// Free records of a batch; those that were never seen are seen now.
    fn take(
        &mut self,
        (first, last): (i64, i64),
        most: usize,
        portion: &mut Portion,
        settings: &ShareSettings,
    ) -> Vec<i64> {
        let span = usize::try_from(last.saturating_sub(first)).unwrap_or(usize::MAX);
        let span = span.saturating_add(1);
        let from = first.max(self.start);
        let known = self.open.range(from.min(last)..=last);
        let free = known.filter(|(offset, record)| **offset >= from && record.holder.is_none());
        let free = free.take(most);
        let given = free.take_while(|(_, record)| portion.takes(record.count, span, settings));
        let mut taken: Vec<i64> = given.map(|(offset, _)| *offset).collect();
        while self.next <= last
            && taken.len() < most
            && self.has_room(settings)
            && !portion.is_over
            && portion.takes(0, span, settings)
        {
            let fresh = Record {
                count: 0,
                holder: None,
                may_be_held: false,
                former: None,
            };
            self.open.insert(self.next, fresh);
            taken.push(self.next);
            self.next += 1;
        }
        taken
    }

    /// Takes a member's verdicts, all or none. True if something is to be stored.
    ///
    /// What is given out is not stored. So after a load, a member is believed that it holds what nobody else has got
    /// since, or that it has told its verdict before.
    ///
    /// # Errors
    /// `InvalidRecordState` if the member does not hold one of the records, `InvalidRequest`.
    pub(super) fn acknowledge(
        &mut self,
        member: &str,
        batches: &[Verdicts],
        settings: &ShareSettings,
        now: Monotonic,
    ) -> Result<bool> {
        for batch in batches {
            batch.count()?;
        }
        let before = (self.next, self.restored);
        for batch in batches {
            self.relock(member, batch);
            // A lock that is to go on must be there.
            let is_believed = !batch.types.contains(&RENEW);
            if is_believed {
                self.reopen(batch, settings);
            }
            if let Err(refusal) = self.check(member, batch, is_believed) {
                // Otherwise the reopened records would count a delivery that nobody got.
                self.open.split_off(&before.0);
                (self.next, self.restored) = before;
                return Err(refusal);
            }
        }
        let mut stores = false;
        for batch in batches {
            let offsets: Vec<i64> = self.held(batch).map(|(offset, _)| *offset).collect();
            for offset in offsets {
                let at = usize::try_from(offset - batch.first.0).unwrap_or(0);
                let verdict = batch.types.get(at).or(batch.types.first());
                stores |= self.decide(offset, verdict.copied().unwrap_or(0), settings, now);
            }
        }
        self.advance();
        Ok(stores)
    }

    /// Records that an earlier coordinator has given out, if this one has given out none of them.
    fn reopen(&mut self, batch: &Verdicts, settings: &ShareSettings) {
        while self.restored == Some(self.next)
            && self.next <= batch.last.0
            && self.has_room(settings)
        {
            let record = Record {
                count: 1,
                holder: None,
                may_be_held: true,
                former: None,
            };
            self.open.insert(self.next, record);
            self.next += 1;
            self.restored = Some(self.next);
        }
    }

    fn held(&self, batch: &Verdicts) -> impl Iterator<Item = (&i64, &Record)> {
        let from = batch.first.0.max(self.start);
        self.open
            .range(from..=batch.last.0.max(from))
            .filter(|(o, _)| **o <= batch.last.0)
    }

    /// `is_believed`: what an earlier coordinator may have given to this member counts as held.
    fn check(&self, member: &str, batch: &Verdicts, is_believed: bool) -> Result<()> {
        let count = batch.count()?;
        let restored = self.restored.filter(|_| is_believed);
        // What the log has lost meanwhile is decided already.
        let lost = self.start.saturating_sub(batch.first.0).clamp(0, count);
        let mut found = 0;
        let mut open_before = 0;
        for (offset, record) in self.held(batch) {
            let holder = record.holder.as_ref();
            let may_be_mine = is_believed && record.may_be_held;
            let is_mine = holder.map_or(may_be_mine, |h| *h.member == *member);
            if !is_mine {
                return Err(Error::InvalidRecordState);
            }
            found += 1;
            open_before += i64::from(restored.is_some_and(|next| *offset < next));
        }
        // Before the load, somebody may have got no answer to the verdict that has decided about them.
        let end = batch.last.0.saturating_add(1);
        let before = restored.map_or(0, |next| {
            let known = next.min(end).saturating_sub(batch.first.0.max(self.start));
            known.max(0)
        });
        if found + before - open_before == count - lost {
            Ok(())
        } else {
            Err(Error::InvalidRecordState)
        }
    }

    fn decide(
        &mut self,
        offset: i64,
        verdict: i8,
        settings: &ShareSettings,
        now: Monotonic,
    ) -> bool {
        match verdict {
            RELEASE => self.free(offset, settings),
            REJECT => self.give_up(offset, Cause::Rejected, settings),
            RENEW => {
                if let Some(holder) = self.open.get_mut(&offset).and_then(|r| r.holder.as_mut()) {
                    holder.until = now + settings.lock;
                }
                return false;
            }
            _ => drop(self.open.remove(&offset)),
        }
        true
    }

    /// The record is nobody's; one that was delivered too often is given up.
    fn free(&mut self, offset: i64, settings: &ShareSettings) {
        let Some(record) = self.open.get_mut(&offset) else {
            return;
        };
        (record.holder, record.may_be_held) = (None, false);
        if record.count >= settings.deliveries_max {
            self.give_up(offset, Cause::DeliveryLimit, settings);
        }
    }

    fn give_up(&mut self, offset: i64, cause: Cause, settings: &ShareSettings) {
        if let Some(record) = self.open.remove(&offset)
            && settings.has_dead_letter_topic
        {
            self.archiving.add(offset, record.count, Some(cause));
        }
    }

    /// Frees what a member holds, or what of it came through one connection. True if it held anything. The delivery
    /// counts, as in Kafka: the member may have died of one of these records.
    pub(super) fn release(
        &mut self,
        member: &str,
        connection: Option<ConnectionId>,
        settings: &ShareSettings,
    ) -> bool {
        let is_gone = |holder: &Holder| {
            *holder.member == *member && connection.is_none_or(|only| holder.connection == only)
        };
        self.free_all(is_gone, settings)
    }

    /// Others may have what is held. Until they do, the verdict of who had it counts.
    pub(super) fn unlock(&mut self) {
        for record in self
            .open
            .values_mut()
            .filter(|record| record.holder.is_some())
        {
            record.former = record.holder.take();
        }
    }

    fn relock(&mut self, member: &str, batch: &Verdicts) {
        for (_, record) in self.open.range_mut(batch.first.0..=batch.last.0) {
            if let Some(holder) = record.former.take_if(|former| *former.member == *member) {
                record.holder = Some(holder);
            }
        }
    }

    /// Members could not say anything for a while: they hold what they have for as long once more.
    pub(super) fn renew(&mut self, now: Monotonic, settings: &ShareSettings) {
        for holder in self.open.values_mut().filter_map(|r| r.holder.as_mut()) {
            holder.until = now + settings.lock;
        }
    }

    /// Frees what was held for too long. True if there was any.
    pub(super) fn expire(&mut self, now: Monotonic, settings: &ShareSettings) -> bool {
        self.free_all(|holder| holder.until <= now, settings)
    }

    fn free_all(&mut self, is_over: impl Fn(&Holder) -> bool, settings: &ShareSettings) -> bool {
        let held = self.open.iter();
        let freed = held.filter(|(_, record)| record.holder.as_ref().is_some_and(&is_over));
        let freed: Vec<i64> = freed.map(|(offset, _)| *offset).collect();
        for offset in &freed {
            self.free(*offset, settings);
        }
        self.advance();
        !freed.is_empty()
    }

    /// When the next record is free again.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let holders = self
            .open
            .values()
            .filter_map(|record| record.holder.as_ref());
        holders.map(|holder| holder.until).min()
    }

    pub(super) fn position(&self) -> Position {
        let archiving = self.archiving.iter().next();
        let start = archiving.map_or(self.start, |(first, _)| first.min(self.start));
        let in_flight = i64::try_from(self.in_flight()).unwrap_or(i64::MAX);
        Position {
            start: Offset(start),
            done: self.next - start - in_flight,
        }
    }

    #[cfg(test)]
    pub(super) fn first_open(&self) -> i64 {
        self.start
    }

    /// How often a record was delivered; none if it is done with.
    #[cfg(test)]
    pub(super) fn deliveries(&self, offset: i64) -> Option<i16> {
        match self.open.get(&offset) {
            Some(record) => Some(record.count),
            None => (offset >= self.next).then_some(0),
        }
    }
}
