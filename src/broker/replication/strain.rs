//! Judges whether this node's producers feel a repair, by its own flush times.
//!
//! A repair is any copy of records that nobody waits for: the catch-up of a replica, a reassignment, or the segments of a
//! snapshot. While there is none, the node learns how long its slow flushes usually take.

use std::collections::VecDeque;
use std::time::Duration;

use corelog_consensus::Strain;
use corelog_log::DiskLoad;

/// So many intervals make the usual flush time, and so many are needed to know it.
const INTERVALS_MAX: usize = 64;
const INTERVALS_MIN: usize = 8;
/// Flushes may take so much of the usual time. A record also waits for the flush before its own, so this stays below the
/// double that producers are to feel at most.
const ALLOWED_PERCENT: u32 = 150;
/// A strained interval scores 1, and a calm one takes 1 off. At this score, all senders have reached their floor.
const SCORE_AT_FLOOR: u32 = 12;

#[derive(Default)]
pub(super) struct StrainGauge {
    /// The slow flush of each interval that counts as usual, the oldest first.
    usual: VecDeque<Duration>,
    score: u32,
}

impl StrainGauge {
    /// Takes the node's latest interval.
    pub(super) fn judge(&mut self, load: DiskLoad) -> Strain {
        if !load.users.producers {
            self.score = 0;
            return Strain::Idle;
        }
        if load.slow_flush.is_zero() {
            return Strain::Calm;
        }
        if !load.users.repair_in && !load.users.repair_out {
            self.score = 0;
            self.learn(load.slow_flush);
            return Strain::Calm;
        }
        let allowed = self.usual().map(|usual| usual * ALLOWED_PERCENT / 100);
        if allowed.is_some_and(|allowed| load.slow_flush <= allowed) {
            self.score = self.score.saturating_sub(1);
            return Strain::Calm;
        }
        // Yielding has not helped. So the producers or the disk have changed, or this node has never been without a repair.
        self.score = SCORE_AT_FLOOR.min(self.score + 1);
        if self.score == SCORE_AT_FLOOR {
            self.learn(load.slow_flush);
        }
        Strain::Strained
    }

    fn learn(&mut self, slow_flush: Duration) {
        if self.usual.len() == INTERVALS_MAX {
            self.usual.pop_front();
        }
        self.usual.push_back(slow_flush);
    }

    /// The usual time is one that three of four intervals have kept. None while too few are known.
    pub(super) fn usual(&self) -> Option<Duration> {
        let mut all = Vec::from(self.usual.clone());
        all.sort_unstable();
        let usual = all.get(all.len() * 3 / 4).copied();
        usual.filter(|_| all.len() >= INTERVALS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use corelog_log::DiskUsers;

    use super::*;

    const ALONE: DiskUsers = DiskUsers {
        producers: true,
        repair_in: false,
        repair_out: false,
    };
    const BESIDE: DiskUsers = DiskUsers {
        repair_in: true,
        ..ALONE
    };

    /// Each phase has its users, a flush time in µs, and a number of intervals. Expects so many strained ones in each.
    fn check<const N: usize>(phases: [(DiskUsers, u64, usize); N], expected: [usize; N]) {
        let mut gauge = StrainGauge::default();
        let strained = phases.map(|(users, micros, count)| {
            let slow_flush = Duration::from_micros(micros);
            let all = (0..count).map(|_| gauge.judge(DiskLoad { users, slow_flush }));
            all.filter(|strain| *strain == Strain::Strained).count()
        });
        assert_eq!(strained, expected);
    }

    #[test]
    fn only_slow_flushes_beside_both_a_repair_and_producers_are_a_strain() {
        let repair = DiskUsers {
            producers: false,
            ..BESIDE
        };
        let sender = DiskUsers {
            repair_out: true,
            ..ALONE
        };
        check(
            [
                (ALONE, 1_000, 100),
                (ALONE, 90_000, 5),
                (BESIDE, 1_400, 1_000),
                (BESIDE, 1_600, 5),
                (sender, 1_600, 5),
                (repair, 90_000, 100),
            ],
            [0, 0, 0, 5, 5, 0],
        );
    }

    #[test]
    fn a_strain_that_outlasts_the_floor_becomes_usual() {
        let slower = [
            (ALONE, 1_000, 100),
            (BESIDE, 5_000, 100),
            (BESIDE, 8_000, 5),
        ];
        check(slower, [0, 27, 5]);
        check([(BESIDE, 1_000, 100), (BESIDE, 1_600, 5)], [19, 5]);
    }
}
