//! How many records one answer gives.
//!
//! A record that makes its consumer fail comes back each time with all that was fetched with it. So
//! that the others are not given up with it, records that were delivered often go with others of
//! their kind only: half of their batch, then a quarter, and the last time alone (KIP-1203).

use corelog_base::Offset;

use super::Acquired;
use crate::ShareSettings;

/// What is given so far.
pub(super) struct Portion {
    count: usize,
    /// What the answer may hold for the sake of the records that it has; none before the first.
    most: Option<usize>,
    /// The next record must go with another answer.
    pub(super) is_over: bool,
}

impl Portion {
    pub(super) fn new() -> Self {
        Self {
            count: 0,
            most: None,
            is_over: false,
        }
    }

    /// Whether a record that was delivered `deliveries` times goes with the others. `span` is the
    /// number of offsets in its batch.
    pub(super) fn takes(&mut self, deliveries: i16, span: usize, settings: &ShareSettings) -> bool {
        let most = most(deliveries, span, settings.deliveries_max);
        let fits = self.count < most && self.most.is_none_or(|known| known == most);
        if fits {
            self.count += 1;
            self.most = Some(most);
        }
        self.is_over |= !fits;
        fits
    }
}

/// Adds a record to those that an answer gives.
pub(super) fn extend(acquired: &mut Vec<Acquired>, offset: i64, count: i16) {
    match acquired.last_mut() {
        Some(last) if last.last.0 + 1 == offset && last.count == count => {
            last.last = Offset(offset)
        }
        _ => acquired.push(Acquired {
            first: Offset(offset),
            last: Offset(offset),
            count,
        }),
    }
}

fn most(deliveries: i16, span: usize, deliveries_max: i16) -> usize {
    let often = (deliveries_max / 2 + deliveries_max % 2).max(2);
    if deliveries < often {
        return usize::MAX;
    }
    if deliveries.saturating_add(1) >= deliveries_max {
        return 1;
    }
    let halvings = u32::from((deliveries - often).unsigned_abs()) + 1;
    span.checked_shr(halvings).unwrap_or(0).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_each_time() {
        let all = |max| (0..max).map(move |n| most(n, 100, max).min(100));
        assert!(all(5).eq([100, 100, 100, 50, 1]));
        assert!(all(8).eq([100, 100, 100, 100, 50, 25, 12, 1]));
        assert!(all(3).eq([100, 100, 1]));
        assert!(all(2).eq([100, 100]));
    }
}
