//! How much of what was read from the log may be on its way to one node.
//!
//! A leader reads faster than a follower flushes. Without a bound, the surplus would wait in the follower's journal
//! ahead of what producers write, or be dropped on the way and read again. So a read starts only when the node has
//! acknowledged enough of the earlier ones: the receiver's disk sets the pace.
//!
//! Beside producers, `yielding.rs` sets a smaller window. Its bytes are spread evenly over the time that an answer takes,
//! so a window may also be smaller than one batch.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Monotonic, NodeId};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::oneshot;

/// The window of replicas that nobody waits for, while nothing is produced. A flush of so much takes milliseconds.
pub(super) const WINDOW_BYTES_MIN: u64 = 1 << 20;
/// Of one read beside producers. A piece of a segment must be a multiple of the smallest.
pub(super) const PIECE_BYTES_MIN: u64 = 64 << 10;
pub(super) const PIECE_BYTES_MAX: u64 = 256 << 10;
/// Between two pieces, however slow the last answer was.
const PAUSE_MAX: Duration = Duration::from_millis(100);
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
    /// The replica catches up, and no producer waits for it.
    pub(super) may_wait: bool,
}

/// What a flight carries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Cargo {
    Entries(Range<LogIndex>),
    /// A piece of a snapshot's segment.
    Segment,
}

/// A read that was sent.
pub(super) struct Flight {
    pub(super) group: GroupId,
    pub(super) cargo: Cargo,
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
    /// The same over about eight answers. One outlier must not set the pace.
    mean_answer_time: Duration,
    /// Reads that wait for room, with their sizes. First come, first served.
    waiting: VecDeque<(GroupId, u64, Sender<()>)>,
    /// The window while it yields to producers.
    yielding_bytes: Option<u64>,
    /// Meanwhile the next piece leaves no sooner than this.
    departure: Monotonic,
}

impl Window {
    fn land(&mut self, now: Monotonic, is_underway: impl Fn(&Flight) -> bool) {
        let landed = self.flights.extract_if(.., |flight| !is_underway(flight));
        if let Some(sent) = landed.map(|flight| flight.sent).min() {
            (self.answered, self.answer_time) = (now, now.since(sent));
            self.mean_answer_time = match self.mean_answer_time {
                Duration::ZERO => self.answer_time,
                mean => (mean * 7 + self.answer_time) / 8,
            };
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
        if way.may_wait {
            WINDOW_BYTES_MAX.min(self.yielding_bytes.unwrap_or(WINDOW_BYTES_MIN) + more)
        } else {
            WINDOW_BYTES_MAX
        }
    }

    fn admit(&mut self, way: Way, produced: Produced) {
        let counted = |flight: &Flight| flight.bytes.max(FLIGHT_BYTES_MIN);
        let sent_bytes: u64 = self.flights.iter().map(counted).sum();
        let room = self.bytes_max(way, produced).saturating_sub(sent_bytes);
        loop {
            let reading = self.reading_bytes;
            let fits = |(_, bytes, _): &mut (_, u64, _)| {
                // Pauses keep a window that yields, so its last read may reach beyond it.
                let needed = self.yielding_bytes.map_or(*bytes, |_| 1);
                sent_bytes + reading == 0 || reading + needed <= room.min(READING_BYTES_MAX)
            };
            let Some((_, bytes, reader)) = self.waiting.pop_front_if(fits) else {
                return;
            };
            if reader.send(()).is_ok() {
                self.reading_bytes += bytes;
            }
        }
    }
}

/// What producers write to the partitions that this core repairs.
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
    /// Asks for room for a read of so many bytes. Once it is given, [`Windows::leave`] must follow. The receiver gives
    /// None if the read was [turned away](Windows::keep_waiting).
    pub(super) fn enter(&mut self, way: Way, group: GroupId, bytes: u64) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        let window = self.all.entry(way).or_default();
        window.waiting.push_back((group, bytes, sender));
        window.admit(way, self.produced);
        receiver
    }

    /// Sets the window that yields to producers, or with None the usual one.
    pub(super) fn limit(&mut self, way: Way, bytes: Option<u64>) {
        self.all.entry(way).or_default().yielding_bytes = bytes;
    }

    /// How long a read of so many bytes must wait before it is sent.
    pub(super) fn pace(&mut self, way: Way, bytes: u64, now: Monotonic) -> Duration {
        let window = self.all.entry(way).or_default();
        let part = bytes as f64 / window.bytes_max(way, self.produced) as f64;
        let departure = window.departure.max(now);
        window.departure = departure + PAUSE_MAX.min(window.mean_answer_time.mul_f64(part));
        departure.since(now)
    }

    /// Asks of each read that waits behind a window that yields whether it still may. The others are turned away.
    pub(super) fn keep_waiting(&mut self, mut may_wait: impl FnMut(NodeId, GroupId) -> bool) {
        let all = self.all.iter_mut();
        for (way, window) in all.filter(|(_, window)| window.yielding_bytes.is_some()) {
            let waiting = &mut window.waiting;
            waiting.retain(|(group, ..)| may_wait(way.node, *group));
        }
    }

    /// A replica has written the last piece of a segment that it was sent.
    pub(super) fn land_segment(&mut self, way: Way, group: GroupId, now: Monotonic) {
        if let Some(window) = self.all.get_mut(&way) {
            window.land(now, |sent| {
                sent.group != group || sent.cargo != Cargo::Segment
            });
            window.admit(way, self.produced);
        }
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
            // The pace must outlast the moment between an answer and the next read.
            let is_paced =
                window.yielding_bytes.is_some() && now.since(window.answered) < SILENCE_MAX;
            window.reading_bytes > 0 || !window.flights.is_empty() || is_paced
        });
    }

    /// `total_bytes` is all that was ever produced to partitions while this core repaired them.
    pub(super) fn tick(&mut self, now: Monotonic, total_bytes: u64) {
        let (then, before) = std::mem::replace(&mut self.produced.total, (now, total_bytes));
        let ms = u64::try_from(now.since(then).as_millis()).unwrap_or(u64::MAX);
        self.produced.bytes_per_ms = (total_bytes - before) / ms.max(1);
    }
}

#[cfg(test)]
#[path = "window_test.rs"]
mod tests;
