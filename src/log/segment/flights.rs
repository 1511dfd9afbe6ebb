//! Reads of segments that have started and have not finished. A second reader of the same bytes waits for the first.

use std::ops::Range;

use corelog_rt::Notify;

use super::meta::SegmentId;

/// Read at once.
pub(crate) const FLIGHT_BYTES_MAX: u64 = 1 << 20;

/// Bytes of a segment on their way to memory.
struct Flight {
    id: SegmentId,
    range: Range<u64>,
    waiters: Vec<Notify>,
}

impl Flight {
    /// Whether it brings the byte at `position`.
    fn brings(&self, id: SegmentId, position: u64) -> bool {
        self.id == id && self.range.contains(&position)
    }
}

/// What a core reads ahead. Short: bounded by the memory for blocks.
#[derive(Default)]
pub(crate) struct Flights {
    list: Vec<Flight>,
}

impl Flights {
    /// The range counts as on its way until it lands.
    pub(crate) fn begin(&mut self, id: SegmentId, range: Range<u64>) -> Range<u64> {
        self.list.push(Flight {
            id,
            range: range.clone(),
            waiters: Vec::new(),
        });
        range
    }

    /// Where the flight ends that brings the byte at `position`.
    pub(crate) fn end_of(&self, id: SegmentId, position: u64) -> Option<u64> {
        let mut flights = self.list.iter();
        let flight = flights.find(|flight| flight.brings(id, position))?;
        Some(flight.range.end)
    }

    /// Notified when the flight that brings the byte at `position` lands; None if there is none.
    pub(crate) fn landing(&mut self, id: SegmentId, position: u64) -> Option<Notify> {
        let mut flights = self.list.iter_mut();
        let flight = flights.find(|flight| flight.brings(id, position))?;
        let landed = Notify::new();
        flight.waiters.push(landed.clone());
        Some(landed)
    }

    /// Ends the flight that began there; these wait for it.
    pub(crate) fn land(&mut self, id: SegmentId, from: u64) -> Vec<Notify> {
        let is_it = |flight: &Flight| flight.id == id && flight.range.start == from;
        match self.list.iter().position(is_it) {
            Some(at) => self.list.swap_remove(at).waiters,
            None => Vec::new(),
        }
    }

    pub(crate) fn count(&self, id: SegmentId) -> usize {
        self.list.iter().filter(|flight| flight.id == id).count()
    }

    pub(crate) fn bytes(&self) -> u64 {
        let flights = self.list.iter();
        flights.map(|f| f.range.end - f.range.start).sum()
    }
}
