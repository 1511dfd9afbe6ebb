//! Chooses which topics, groups or clients are named, so that the choice changes seldom.

use std::collections::HashMap;
use std::hash::Hash;

/// A row's activity counts for about so many seconds.
const MEMORY_SECONDS: f64 = 60.0;
/// A row takes the place of a named one only if it is so many times as large. Each change starts a series in Prometheus.
const LEAD: f64 = 1.25;
/// The activity of so many times the named rows is remembered.
const REMEMBERED: usize = 4;

pub struct Ranking<K> {
    named_max: usize,
    /// The activity so far, and whether it was named.
    known: HashMap<K, (f64, bool)>,
}

/// A candidate. Its rank is its size and its recent activity together.
pub struct Ranked<K, T> {
    pub key: K,
    pub size: f64,
    /// In this interval.
    pub activity: f64,
    pub row: T,
}

impl<K: Clone + Ord + Hash, T> Ranked<K, T> {
    fn beats(&self, other: &Self, lead: (f64, f64)) -> std::cmp::Ordering {
        let by_size = (other.size * lead.1).total_cmp(&(self.size * lead.0));
        let by_lead = by_size.then(lead.1.total_cmp(&lead.0));
        by_lead.then_with(|| self.key.cmp(&other.key))
    }
}

impl<K: Clone + Ord + Hash> Ranking<K> {
    pub fn new(named_max: usize) -> Self {
        Self {
            named_max,
            known: HashMap::new(),
        }
    }

    /// Gives the rows to name, the largest first, and the rest. `seconds` have passed since the last call.
    pub fn split<T>(
        &mut self,
        seconds: f64,
        rows: impl Iterator<Item = Ranked<K, T>>,
    ) -> (Vec<T>, Vec<T>) {
        let decay = (-seconds / MEMORY_SECONDS).exp();
        let rows = rows.map(|mut row| {
            let (before, was_named) = self.known.get(&row.key).copied().unwrap_or_default();
            row.activity += before * decay;
            row.size += row.activity;
            (row, if was_named { LEAD } else { 1.0 })
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_unstable_by(|one, other| one.0.beats(&other.0, (one.1, other.1)));
        let remembered = rows.iter().take(REMEMBERED * self.named_max).enumerate();
        let remembered = remembered
            .map(|(place, (row, _))| (row.key.clone(), (row.activity, place < self.named_max)));
        self.known = remembered.collect();
        let rest = rows.split_off(self.named_max.min(rows.len()));
        rows.sort_by(|one, other| one.0.beats(&other.0, (1.0, 1.0)));
        let plain = |rows: Vec<(Ranked<K, T>, f64)>| rows.into_iter().map(|(r, _)| r.row).collect();
        (plain(rows), plain(rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has a size and an activity; its key is its place.
    #[track_caller]
    fn check(ranking: &mut Ranking<usize>, rows: &[(u32, u32)], expected: &[usize]) {
        let ranked = rows.iter().enumerate().map(|(key, row)| Ranked {
            key,
            size: row.0.into(),
            activity: row.1.into(),
            row: key,
        });
        let (named, rest) = ranking.split(1.0, ranked);
        assert_eq!(named, expected);
        assert_eq!(named.len() + rest.len(), rows.len());
    }

    #[test]
    fn the_largest_are_named_and_a_close_rival_takes_no_place() {
        let ranking = &mut Ranking::new(2);
        check(ranking, &[(0, 0), (100, 0), (200, 0)], &[2, 1]);
        check(ranking, &[(110, 0), (100, 0), (90, 0)], &[1, 2]);
        check(ranking, &[(130, 0), (100, 0), (90, 0)], &[0, 1]);
        check(ranking, &[(130, 0), (100, 0), (0, 500)], &[2, 0]);
        // A pause of a second is not the end of a busy one.
        check(ranking, &[(130, 0), (100, 0), (0, 0)], &[2, 0]);
        check(ranking, &[(0, 0); 10_000], &[2, 0]);
        assert_eq!(ranking.known.len(), 2 * REMEMBERED);
    }
}
