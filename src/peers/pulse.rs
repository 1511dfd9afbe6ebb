//! Whether the other end of a connection is still there.
//!
//! Each side sends a beat at every sweep, so a living peer is heard between any two of its own. A
//! machine that has lost its power, or the network to it, sends nothing, not even the end of its
//! connections: so silence ends them. Silence is counted in sweeps and not in time, because this
//! process may have stood still itself, with the beats waiting in its sockets.

use std::time::Duration;

use corelog_rt::{Notify, Shared};

/// The time between two sweeps.
pub(crate) const SWEEP: Duration = Duration::from_millis(300);
/// A connection on which nothing has come between so many sweeps has ended.
const SILENT_MAX: u8 = 4;

#[derive(Default)]
struct State {
    heard: bool,
    silent: u8,
    /// A beat is due.
    beat: bool,
    /// This side does not listen for a while.
    paused: bool,
}

/// Clones are of one connection.
#[derive(Clone)]
pub(crate) struct Pulse {
    state: Shared<State>,
    /// Wakes what sends.
    pub(crate) wake: Notify,
    /// Ends the connection.
    pub(crate) stop: Notify,
}

impl Pulse {
    pub(crate) fn new(wake: Notify, stop: Notify) -> Self {
        Self {
            state: Shared::new(State::default()),
            wake,
            stop,
        }
    }

    pub(crate) fn heard(&self) {
        self.state.with(|state| state.heard = true);
    }

    /// While this side waits for memory, it hears nothing, which is none of the peer's doing.
    pub(crate) fn pause(&self, paused: bool) {
        self.state.with(|state| state.paused = paused);
    }

    /// Whether a beat is to be sent now.
    pub(crate) fn take_beat(&self) -> bool {
        self.state.with(|state| std::mem::take(&mut state.beat))
    }

    /// The next beat doesn't wait for a sweep.
    pub(crate) fn beat_now(&self) {
        self.state.with(|state| state.beat = true);
        self.wake.notify();
    }

    /// Makes a beat due, and ends the connection if its peer has been silent for too long. Returns
    /// whether it did.
    pub(crate) fn sweep(&self) -> bool {
        let is_silent = self.state.with(|state| {
            state.beat = true;
            let heard = std::mem::take(&mut state.heard) || state.paused;
            state.silent = if heard { 0 } else { state.silent + 1 };
            state.silent == SILENT_MAX
        });
        if is_silent {
            self.stop.notify()
        } else {
            self.wake.notify()
        }
        is_silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_ends_it_and_a_pause_is_none() {
        let pulse = Pulse::new(Notify::new(), Notify::new());
        let sweeps = |count| (0..count).map(|_| pulse.sweep()).collect::<Vec<_>>();
        assert_eq!(sweeps(3), [false; 3]);
        pulse.heard();
        assert_eq!(sweeps(4), [false; 4]);
        pulse.pause(true);
        assert_eq!(sweeps(9), [false; 9]);
        pulse.pause(false);
        assert_eq!(sweeps(4), [false, false, false, true]);
    }

    #[test]
    fn each_sweep_sends_one_beat() {
        let pulse = Pulse::new(Notify::new(), Notify::new());
        assert!(!pulse.take_beat());
        pulse.sweep();
        assert!(pulse.take_beat() && !pulse.take_beat());
    }
}
