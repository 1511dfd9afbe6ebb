//! The records of one partition that wait for their dead letters.

use std::collections::BTreeMap;

use corelog_base::Offset;

use super::{Cause, DeadLetter, DeadLetters, Key};
use crate::ShareSettings;

/// Letters of one try.
const LETTERS_MAX: usize = 500;

#[derive(Default)]
pub(super) struct Archiving {
    /// How often each was delivered, and its cause. The cause is not stored, so it is unknown after a load.
    records: BTreeMap<i64, (i16, Option<Cause>)>,
    /// The offsets of the try that is under way.
    sent: Vec<i64>,
    failures: u32,
}

impl Archiving {
    pub(super) fn add(&mut self, offset: i64, deliveries: i16, cause: Option<Cause>) {
        self.records.insert(offset, (deliveries, cause));
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Offsets and how often they were delivered, ascending.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, i16)> {
        let records = self.records.iter();
        records.map(|(offset, (deliveries, _))| (*offset, *deliveries))
    }

    /// The log has lost its records from `end` on. Other records will get these offsets.
    pub(super) fn cut(&mut self, end: Offset) {
        self.records.split_off(&end.0);
        self.sent.retain(|offset| *offset < end.0);
    }

    /// Starts a try with the oldest records. None if there are none.
    pub(super) fn send(&mut self, key: &Key, settings: &ShareSettings) -> Option<DeadLetters> {
        let oldest = self.records.iter().take(LETTERS_MAX);
        let letters = oldest.map(|(offset, (deliveries, cause))| DeadLetter {
            offset: Offset(*offset),
            deliveries: *deliveries,
            // Kafka concludes the same after a load.
            cause: cause.unwrap_or(if *deliveries >= settings.deliveries_max {
                Cause::DeliveryLimit
            } else {
                Cause::Rejected
            }),
        });
        let letters: Vec<DeadLetter> = letters.collect();
        self.sent = letters.iter().map(|letter| letter.offset.0).collect();
        (!letters.is_empty()).then(|| DeadLetters {
            key: key.clone(),
            letters,
            failures: self.failures,
        })
    }

    /// The try is over, and has written its first `count` letters.
    pub(super) fn written(&mut self, count: usize) {
        for offset in std::mem::take(&mut self.sent).iter().take(count) {
            self.records.remove(offset);
        }
        self.failures = match count {
            0 => self.failures.saturating_add(1),
            _ => 0,
        };
    }
}
