//! Chooses the events whose times are measured, so that a busy core seldom reads the clock.

/// So many events of an interval are all measured. Of the next so many every second one is, then every third, and so on:
/// about 5,000 of 200,000.
const STRIDE_EVENTS: u64 = 1024;

/// For events of one kind.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Sampler {
    /// In this interval.
    seen: u64,
    /// Since the last one that was chosen.
    passed: u64,
}

impl Sampler {
    /// Counts an event. If it is to be measured, gives for how many events it stands.
    #[inline]
    pub(super) fn choose(&mut self) -> Option<u64> {
        let stride = self.seen / STRIDE_EVENTS;
        self.seen += 1;
        self.passed += 1;
        (self.passed > stride).then(|| std::mem::take(&mut self.passed))
    }

    /// Begins the next interval, and gives the count of the last one.
    pub(super) fn restart(&mut self) -> u64 {
        std::mem::take(&mut self.seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_events_are_all_measured_and_few_stand_for_many() {
        let mut sampler = Sampler::default();
        let weights: Vec<u64> = (0..200_000).filter_map(|_| sampler.choose()).collect();
        assert!(weights[..1024].iter().all(|weight| *weight == 1));
        assert!(weights.len() < 6_100, "{}", weights.len());
        assert_eq!(sampler.restart(), 200_000);
        let next = sampler.choose().unwrap();
        assert_eq!(weights.iter().sum::<u64>() + next, 200_001);
    }
}
