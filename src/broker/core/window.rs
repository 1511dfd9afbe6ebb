//! How much of what was read from the log may be on its way to one node.
//!
//! A leader reads faster than a follower flushes. Without a bound, the surplus would wait in the follower's journal
//! ahead of what producers write, or be dropped on the way and read again. So a read starts only when the node has
//! acknowledged enough of the earlier ones: the receiver's disk sets the pace.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Monotonic, NodeId};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::oneshot;

/// The window of copies that nobody waits for, while nothing is produced. A flush of so much takes milliseconds.
const WINDOW_BYTES_MIN: u64 = 1 << 20;
/// Both windows of a node fit into the queue for its connection.
const WINDOW_BYTES_MAX: u64 = 8 << 20;
/// What the smallest flight counts. It bounds their number, because each turn looks at all of them.
const FLIGHT_BYTES_MIN: u64 = 8 << 10;
/// Entries count as lost once their node has answered none for so long. On a slow network they may take longer,
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// but no longer than this: their replica may never answer, while others do.
const FLIGHT_MAX: Duration = Duration::from_secs(10);

/// Whom entries are for. Each way has a window of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Way {
    pub(super) node: NodeId,
    /// The copy catches up, and a majority does without it.
    pub(super) may_wait: bool,
}

/// Entries that were sent.
pub(super) struct Flight {
    pub(super) group: GroupId,
    pub(super) entries: Range<LogIndex>,
    pub(super) bytes: u64,
    pub(super) sent: Monotonic,
}

#[derive(Default)]
struct Window {
    /// The most that the reads under way may bring.
    reading_bytes: u64,
    flights: Vec<Flight>,
    /// When a flight last got its answer.
    answered: Monotonic,
    /// Reads that wait for room, with their sizes. First come, first served.
    waiting: VecDeque<(u64, Sender<()>)>,
}

impl Window {
    fn land(&mut self, now: Monotonic, is_underway: impl Fn(&Flight) -> bool) {
        let count = self.flights.len();
        self.flights.retain(is_underway);
        if self.flights.len() < count {
            self.answered = now;
        }
        self.flights.retain(|flight| {
            let silence = now.since(flight.sent.max(self.answered));
            silence < SILENCE_MAX && now.since(flight.sent) < FLIGHT_MAX
        });
    }

    fn admit(&mut self, bytes_max: u64) {
        let counted = |flight: &Flight| flight.bytes.max(FLIGHT_BYTES_MIN);
        let sent_bytes: u64 = self.flights.iter().map(counted).sum();
        loop {
            let used = sent_bytes + self.reading_bytes;
            let fits = |(bytes, _): &mut (u64, _)| used == 0 || used + *bytes <= bytes_max;
            let Some((bytes, reader)) = self.waiting.pop_front_if(fits) else {
                return;
            };
            if reader.send(()).is_ok() {
                self.reading_bytes += bytes;
            }
        }
    }
}

/// Of one core.
#[derive(Default)]
pub(crate) struct Windows {
    all: BTreeMap<Way, Window>,
    /// The bytes that were produced on this core until each of the last three ticks, the latest first.
    produced_bytes: [u64; 3],
}

impl Windows {
    /// Asks for room for a read of so many bytes. Once it is given, [`Windows::leave`] must follow.
    pub(super) fn enter(&mut self, way: Way, bytes: u64) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        let bytes_max = self.bytes_max()(way);
        let window = self.all.entry(way).or_default();
        window.waiting.push_back((bytes, sender));
        window.admit(bytes_max);
        receiver
    }

    /// A read that had room for so many bytes has ended. What it has sent takes its place.
    pub(super) fn leave(&mut self, way: Way, bytes: u64, sent: Option<Flight>) {
        let bytes_max = self.bytes_max()(way);
        let window = self.all.entry(way).or_default();
        window.reading_bytes -= bytes;
        window.flights.extend(sent);
        window.admit(bytes_max);
    }

    /// Ends the flights that have their answer, and gives their room to reads that wait.
    pub(super) fn land(&mut self, now: Monotonic, is_underway: impl Fn(&Flight) -> bool) {
        let bytes_max = self.bytes_max();
        self.all.retain(|way, window| {
            window.land(now, &is_underway);
            window.admit(bytes_max(*way));
            window.reading_bytes > 0 || !window.flights.is_empty()
        });
    }

    /// `produced_bytes` is the core's total.
    pub(super) fn tick(&mut self, produced_bytes: u64) {
        self.produced_bytes.rotate_right(1);
        self.produced_bytes[0] = produced_bytes;
    }

    /// A copy must gain on the producers, or it never catches up. So the window grows by what they have written in
    /// two ticks: that is enough if an answer takes no longer than these.
    fn bytes_max(&self) -> impl Fn(Way) -> u64 + use<> {
        let [latest, _, earliest] = self.produced_bytes;
        move |way| match way.may_wait {
            true => WINDOW_BYTES_MAX.min(WINDOW_BYTES_MIN + latest - earliest),
            false => WINDOW_BYTES_MAX,
        }
    }
}

#[cfg(test)]
#[path = "window_test.rs"]
mod tests;
