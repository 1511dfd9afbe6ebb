//! What became of each transaction.

use std::collections::BTreeMap;

use corelog_base::Monotonic;

use crate::history::{Operation, Outcome, Transaction};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// Its records may be seen from `invoked` on, and must be from `known` on.
    Committed {
        invoked: Monotonic,
        known: Monotonic,
    },
    Aborted,
    /// Nobody heard which. If it was committed, this time counts.
    Either(Monotonic),
}

#[derive(Clone, Default)]
pub(crate) struct Fates {
    told: BTreeMap<Transaction, Fate>,
    /// When a reader of committed records first saw something of it.
    seen: BTreeMap<Transaction, Monotonic>,
}

impl Fates {
    pub(crate) fn add_end(&mut self, end: &Operation, transaction: Transaction, committed: bool) {
        let invoked = end.invoked;
        let fate = match (committed, &end.completed) {
            (false, _) | (true, Some((_, Outcome::Failed))) => Fate::Aborted,
            (true, Some((known, Outcome::Done))) => Fate::Committed {
                invoked,
                known: *known,
            },
            (true, _) => Fate::Either(invoked),
        };
        self.told.insert(transaction, fate);
    }

    pub(crate) fn add_read(&mut self, transaction: Transaction, at: Monotonic) {
        let seen = self.seen.entry(transaction).or_insert(at);
        *seen = at.min(*seen);
    }

    /// A record outside of transactions counts at once. A commit is also known from the first read of one of its records.
    pub(crate) fn of(&self, within: Option<Transaction>) -> Fate {
        let Some(transaction) = within else {
            let invoked = Monotonic(0);
            let known = Monotonic(0);
            return Fate::Committed { invoked, known };
        };
        let told = *self.told.get(&transaction).unwrap_or(&Fate::Aborted);
        match (told, self.seen.get(&transaction).copied()) {
            (Fate::Either(invoked), Some(known)) => Fate::Committed { invoked, known },
            (Fate::Committed { invoked, known }, Some(seen)) => Fate::Committed {
                invoked,
                known: known.min(seen),
            },
            _ => told,
        }
    }

    pub(crate) fn was_seen(&self, within: Option<Transaction>) -> bool {
        within.is_some_and(|transaction| self.seen.contains_key(&transaction))
    }
}
