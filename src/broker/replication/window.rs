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

/// The window of replicas that nobody waits for, while nothing is produced. A flush of so much takes milliseconds.
const WINDOW_BYTES_MIN: u64 = 1 << 20;
/// Both windows of a node fit into the queue for its connection, and leave room for what producers write.
const WINDOW_BYTES_MAX: u64 = 6 << 20;
/// The reads under way may ask for so much. Each brings one whole batch at least, which may be larger than that.
const READING_BYTES_MAX: u64 = 1 << 20;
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
    /// The replica catches up, and a majority does without it.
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
    /// How long that answer took.
    answer_time: Duration,
    /// Reads that wait for room, with their sizes. First come, first served.
    waiting: VecDeque<(u64, Sender<()>)>,
}

impl Window {
    fn land(&mut self, now: Monotonic, is_underway: impl Fn(&Flight) -> bool) {
        let landed = self.flights.extract_if(.., |flight| !is_underway(flight));
        if let Some(sent) = landed.map(|flight| flight.sent).min() {
            (self.answered, self.answer_time) = (now, now.since(sent));
        }
        self.flights.retain(|flight| {
            let silence = now.since(flight.sent.max(self.answered));
            silence < SILENCE_MAX && now.since(flight.sent) < FLIGHT_MAX
        });
    }

    /// A replica must gain on the producers, or it never catches up. So its window grows by twice what they write while
    /// one answer is awaited.
    fn bytes_max(&self, way: Way, produced: Produced) -> u64 {
        let more = 2 * produced.within(self.answer_time);
        match way.may_wait {
            true => WINDOW_BYTES_MAX.min(WINDOW_BYTES_MIN + more),
            false => WINDOW_BYTES_MAX,
        }
    }

    fn admit(&mut self, way: Way, produced: Produced) {
        let counted = |flight: &Flight| flight.bytes.max(FLIGHT_BYTES_MIN);
        let sent_bytes: u64 = self.flights.iter().map(counted).sum();
        let room = self.bytes_max(way, produced).saturating_sub(sent_bytes);
        loop {
            let reading = self.reading_bytes;
            let fits = |(bytes, _): &mut (u64, _)| {
                sent_bytes + reading == 0 || reading + *bytes <= room.min(READING_BYTES_MAX)
            };
            let Some((bytes, reader)) = self.waiting.pop_front_if(fits) else {
                return;
            };
            if reader.send(()).is_ok() {
                self.reading_bytes += bytes;
            }
        }
    }
}

/// What producers write on this core.
#[derive(Clone, Copy, Default)]
struct Produced {
    /// When the total was last looked at, and what it was.
    total: (Monotonic, u64),
    bytes_per_ms: u64,
}

impl Produced {
    fn within(self, time: Duration) -> u64 {
        self.bytes_per_ms * time.min(FLIGHT_MAX).as_micros() as u64 / 1_000
    }
}

/// Of one core.
#[derive(Default)]
pub(super) struct Windows {
    all: BTreeMap<Way, Window>,
    produced: Produced,
}

impl Windows {
    /// Asks for room for a read of so many bytes. Once it is given, [`Windows::leave`] must follow.
    pub(super) fn enter(&mut self, way: Way, bytes: u64) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        let window = self.all.entry(way).or_default();
        window.waiting.push_back((bytes, sender));
        window.admit(way, self.produced);
        receiver
    }

    /// A read that had room for so many bytes has ended. What it has sent takes its place.
    pub(super) fn leave(&mut self, way: Way, bytes: u64, sent: Option<Flight>) {
        let window = self.all.entry(way).or_default();
        window.reading_bytes -= bytes;
        window.flights.extend(sent);
        window.admit(way, self.produced);
    }

    /// Ends the flights that have their answer, and gives their room to reads that wait.
    pub(super) fn land(&mut self, now: Monotonic, is_underway: impl Fn(&Flight) -> bool) {
        self.all.retain(|way, window| {
            window.land(now, &is_underway);
            window.admit(*way, self.produced);
            window.reading_bytes > 0 || !window.flights.is_empty()
        });
    }

    /// `total_bytes` is all that was ever produced on this core.
    pub(super) fn tick(&mut self, now: Monotonic, total_bytes: u64) {
        let (then, before) = std::mem::replace(&mut self.produced.total, (now, total_bytes));
        let ms = u64::try_from(now.since(then).as_millis()).unwrap_or(u64::MAX);
        self.produced.bytes_per_ms = (total_bytes - before) / ms.max(1);
    }
}

#[cfg(test)]
#[path = "window_test.rs"]
mod tests;
