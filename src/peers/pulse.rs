//! Detects a dead connection by its missing heartbeats.
//!
//! Each side sends a heartbeat at every tick, so a live peer sends something between any two local
//! ticks. A machine that has lost power or its network sends nothing, not even a close, so silence
//! ends the connection. Silence is counted in ticks and not in time, because this process may
//! itself have been paused, with heartbeats waiting in its sockets.

use std::time::Duration;

use corelog_rt::{Notify, Shared};

/// How often each connection sends a heartbeat, and is checked for silence.
pub(crate) const SWEEP/*>TICK_INTERVAL*/: Duration = Duration::from_millis(300);
/// A connection is closed after this many ticks in a row without received bytes.
const SILENT_MAX/*>SILENT_TICKS_MAX*/: u8 = 4;

/// The heartbeat state of one connection.
#[derive(Default)]
struct State/*>LivenessState*/ {
    /// Whether bytes have arrived since the last tick.
    heard/*>has_received*/: bool,
    /// The number of ticks in a row without received bytes.
    silent/*>silent_ticks*/: u8,
    beat/*>is_heartbeat_due*/: bool,
    /// Whether this side has stopped reading, so that silence doesn't count.
    paused/*>is_paused*/: bool,
}

/// Schedules one connection's heartbeats, and closes it if the peer is silent. Clones share the
/// state.
#[derive(Clone)]
pub(crate) struct Pulse/*>ConnectionLiveness*/ {
    state: Shared<State>,
    /// Wakes the task that sends on the connection.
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

    /// Records that bytes have arrived from the peer.
    pub(crate) fn heard/*>on_received*/(&self) {
        self.state.with(|state| state.heard = true);
    }

    /// Suspends or resumes the check for silence. This side reads nothing while it waits for
    /// memory, which is not the peer's fault.
    pub(crate) fn pause/*>set_paused*/(&self, is_paused: bool) {
        self.state.with(|state| state.paused = is_paused);
    }

    /// Returns whether a heartbeat is due, and clears that flag.
    pub(crate) fn take_beat/*>take_heartbeat_due*/(&self) -> bool {
        self.state.with(|state| std::mem::take(&mut state.beat))
    }

    /// Makes a heartbeat due at once, without waiting for the next tick.
    pub(crate) fn beat_now/*>request_heartbeat*/(&self) {
        self.state.with(|state| state.beat = true);
        self.wake.notify();
    }

    /// Makes a heartbeat due. If the peer has been silent for too long, it closes the connection
    /// and returns true.
    pub(crate) fn sweep/*>tick*/(&self) -> bool {
        let is_silent = self.state.with(|state| {
            state.beat = true;
            let is_alive = std::mem::take(&mut state.heard) || state.paused;
            state.silent = if is_alive { 0 } else { state.silent + 1 };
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
        let liveness = Pulse::new(Notify::new(), Notify::new());
        let ticks = |count| (0..count).map(|_| liveness.sweep()).collect::<Vec<_>>();
        assert_eq!(ticks(3), [false; 3]);
        liveness.heard();
        assert_eq!(ticks(4), [false; 4]);
        liveness.pause(true);
        assert_eq!(ticks(9), [false; 9]);
        liveness.pause(false);
        assert_eq!(ticks(4), [false, false, false, true]);
    }

    #[test]
    fn each_sweep_sends_one_beat/*>each_tick_sends_one_heartbeat*/() {
        let liveness = Pulse::new(Notify::new(), Notify::new());
        assert!(!liveness.take_beat());
        liveness.sweep();
        assert!(liveness.take_beat() && !liveness.take_beat());
    }
}
