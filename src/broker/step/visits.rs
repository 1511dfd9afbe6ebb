//! Visits in progress: one reply once every item has its outcome.

use std::collections::BTreeSet;
use std::ops::Range;

use corelog_base::{CollectTree, Monotonic};

use crate::step::message::ReplyTo;
use crate::util::numbered::Numbered;
use crate::{Outcomes, Result};

/// An item of a visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ItemId {
    visit: u64,
    item: u32,
}

struct Visit<T> {
    reply_to: ReplyTo,
    outcomes: Vec<Option<Result<T>>>,
    missing: u32,
    /// From when until when its caller waits; None if the caller waits for as long as it takes.
    wait: Option<Range<Monotonic>>,
}

/// Bounded by the requests that the listeners have in flight.
pub(crate) struct Visits<T>(Numbered<Visit<T>>);

impl<T> Default for Visits<T> {
    fn default() -> Self {
        Self(Numbered::default())
    }
}

impl ItemId {
    pub(crate) fn new(visit: u64, item: u32) -> ItemId {
        ItemId { visit, item }
    }

    pub(crate) fn visit(self) -> u64 {
        self.visit
    }
}

impl<T> Visits<T> {
    /// Opens a visit of `items` items, at least one.
    pub(crate) fn open(&mut self, reply_to: ReplyTo, items: u32) -> u64 {
        assert!(items > 0);
        self.0.insert(Visit {
            reply_to,
            outcomes: (0..items).map(|_| None).collect(),
            missing: items,
            wait: None,
        })
    }

    /// The caller of a visit waits only during this time.
    pub(crate) fn limit(&mut self, visit: u64, wait: Range<Monotonic>) {
        if let Some(visit) = self.0.get_mut(visit) {
            visit.wait = Some(wait);
        }
    }

    /// The visits whose callers wait no longer.
    pub(crate) fn timed_out(&self, now: Monotonic) -> BTreeSet<u64> {
        let is_over = |visit: &Visit<T>| visit.wait.as_ref().is_some_and(|wait| wait.end <= now);
        let over = self.0.iter().filter(|(_, visit)| is_over(visit));
        over.map(|(number, _)| number).collect_tree()
    }

    /// When the oldest of the visits with a limit began.
    pub(crate) fn oldest(&self) -> Option<Monotonic> {
        let waits = self.0.iter().filter_map(|(_, visit)| visit.wait.as_ref());
        waits.map(|wait| wait.start).min()
    }

    /// Settles one item, once; gives the reply when it was the last.
    #[must_use]
    pub(crate) fn settle(
        &mut self,
        id: ItemId,
        outcome: Result<T>,
    ) -> Option<(ReplyTo, Outcomes<T>)> {
        let visit = self.0.get_mut(id.visit).expect("an item settles once");
        let place = &mut visit.outcomes[id.item as usize];
        assert!(place.replace(outcome).is_none(), "an item settles once");
        visit.missing -= 1;
        if visit.missing > 0 {
            return None;
        }
        let visit = self.0.remove(id.visit)?;
        // In place, without an allocation.
        let outcomes = visit
            .outcomes
            .into_iter()
            .map(|one| one.expect("none is missing"))
            .collect();
        Some((visit.reply_to, outcomes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;
    use corelog_base::CoreId;

    #[test]
    fn replies_once_all_items_are_settled() {
        let mut visits: Visits<u8> = Visits::default();
        let reply_to = ReplyTo::here(CoreId(1), 9);
        let visit = visits.open(reply_to, 2);
        let second = visits.settle(ItemId::new(visit, 1), Err(Error::TimedOut));
        assert!(second.is_none());
        let (to, outcomes) = visits
            .settle(ItemId::new(visit, 0), Err(Error::DiskFull))
            .unwrap();
        assert_eq!(to, reply_to);
        assert_eq!(outcomes, [Err(Error::DiskFull), Err(Error::TimedOut)]);
        assert_eq!(visits.0.len(), 0);
    }
}
