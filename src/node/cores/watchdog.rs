//! Detects stuck cores by their heartbeats.

use std::time::{Duration, Instant};

use corelog_rt::Heartbeats;

/// A core is stuck if its executor has not turned for this long. An idle one turns four times per
/// second.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// The last progress that the watchdog has seen on one core.
struct Beat/*>CoreProgress*/ {
    /// The count of executor turns at the last check.
    turns: u64,
    /// When the watchdog last saw `turns` change.
    since/*>changed_at*/: Instant,
    told/*>is_stall_logged*/: bool,
}

/// Detects cores whose executor makes no progress.
pub(crate) struct Watchdog {
    beats/*>heartbeats*/: Heartbeats,
    /// The last progress of each core.
    seen/*>progress*/: Vec<Beat>,
}

impl Watchdog {
    pub(crate) fn new(heartbeats: Heartbeats, now: Instant) -> Self {
        let cores = heartbeats.cores().map(|_| Beat {
            turns: 0,
            since: now,
            told: false,
        });
        Self {
            seen: cores.collect(),
            beats: heartbeats,
        }
    }

    /// Returns for each core whether it has made progress recently. Logs each stall once.
    pub(crate) fn look/*>check*/(&mut self, now: Instant) -> Vec<bool> {
        let turns: Vec<u64> = self
            .beats
            .cores()
            .map(|core| self.beats.turns(core).unwrap_or(0))
            .collect();
        let cores = self.seen.iter_mut().zip(turns).enumerate();
        cores.map(|(core, (progress, turns))| progress.look(core, turns, now))
            .collect()
    }
}

impl Beat {
    /// Records the core's current count of turns, and returns whether the core is alive.
    fn look/*>update*/(&mut self, core: usize, turns: u64, now: Instant) -> bool {
        if turns != self.turns {
            *self = Beat {
                turns,
                since: now,
                told: false,
            };
        }
        let alive = now.duration_since(self.since) < STUCK_AFTER;
        if !alive && !self.told {
            self.told = true;
            tracing::error!(core, "this core has made no progress for {STUCK_AFTER:?}");
        }
        alive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_until_it_turns_again() {
        let start = Instant::now();
        let mut progress = Beat {
            turns: 0,
            since: start,
            told: false,
        };
        assert!(progress.look(0, 1, start));
        assert!(progress.look(0, 1, start + STUCK_AFTER / 2));
        assert!(!progress.look(0, 1, start + STUCK_AFTER));
        assert!(progress.look(0, 2, start + STUCK_AFTER * 2));
    }
}
