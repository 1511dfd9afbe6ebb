//! Chooses the events to time, so that a busy core seldom reads the clock.

/// The number of events after which the sampling stride grows by one. The first so many of an
/// interval are all timed, then every second, then every third, and so on: about 5,000 of 200,000.
const STRIDE_EVENTS: u64 = 1024;

/// Counts events of one kind, and chooses a decreasing fraction of them for timing.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct TimingSampler {
    /// The number of events in this interval.
    event_count: u64,
    /// The number of events since the last one that was chosen.
    since_last_chosen: u64,
}

impl TimingSampler {
    /// Counts an event. If it is chosen for timing, returns the number of events that it
    /// represents.
    #[inline]
    pub(super) fn choose(&mut self) -> Option<u64> {
        let stride = self.event_count / STRIDE_EVENTS;
        self.event_count += 1;
        self.since_last_chosen += 1;

        if self.since_last_chosen <= stride {
            return None;
        }
        Some(std::mem::take(&mut self.since_last_chosen))
    }

    /// Starts the next interval, and returns the number of events in the previous one.
    pub(super) fn restart(&mut self) -> u64 {
        std::mem::take(&mut self.event_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_events_are_all_measured_and_few_stand_for_many() {
        let mut sampler = TimingSampler::default();
        let weights: Vec<u64> = (0..200_000).filter_map(|_| sampler.choose()).collect();
        assert!(weights[..1024].iter().all(|weight| *weight == 1));
        assert!(weights.len() < 6_100, "{}", weights.len());

        assert_eq!(sampler.restart(), 200_000);
        let next = sampler.choose().unwrap();
        assert_eq!(weights.iter().sum::<u64>() + next, 200_001);
    }
}
