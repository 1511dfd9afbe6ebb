//! Finds background work whose backlog keeps growing.

use std::collections::{BTreeMap, VecDeque};

use crate::background::BackgroundFigures;

/// A backlog has to grow from each minute to the next for this long.
pub(super) const GROWTH_MINUTES: usize = 5;
/// Less growth is no trouble for any disk.
const GROWTH_BYTES_MIN: u64 = 64 << 20;

/// The last minutes of each kind of work, the oldest first. The last one has not ended yet.
#[derive(Default)]
pub(crate) struct Backlogs(BTreeMap<&'static str, VecDeque<Minute>>);

struct Minute {
    number: u64,
    /// Work comes in bursts, so only the lowest backlog shows what stays undone.
    lowest_bytes: u64,
}

/// A backlog that has grown for [`GROWTH_MINUTES`].
#[derive(PartialEq, Eq, Debug)]
pub(super) struct GrowingBacklog {
    pub(super) kind: &'static str,
    pub(super) bytes: u64,
}

impl Backlogs {
    pub(crate) fn observe(&mut self, second: u64, background: &[BackgroundFigures]) {
        let number = second / 60;
        for work in background {
            let minutes = self.0.entry(work.kind).or_default();
            match minutes.back_mut().filter(|minute| minute.number == number) {
                Some(minute) => {
                    minute.lowest_bytes = minute.lowest_bytes.min(work.backlog_bytes);
                }
                None => minutes.push_back(Minute {
                    number,
                    lowest_bytes: work.backlog_bytes,
                }),
            }
            // The minutes of growth, the one before them, and the present one.
            minutes.drain(..minutes.len().saturating_sub(GROWTH_MINUTES + 2));
        }
    }

    /// The largest backlog that keeps growing.
    pub(super) fn growing(&self) -> Option<GrowingBacklog> {
        let growing = self.0.iter().filter_map(|(kind, minutes)| {
            let ended = Vec::from_iter(minutes.range(..minutes.len() - 1));
            let bytes = ended.get(GROWTH_MINUTES)?.lowest_bytes;
            let grows =
                ended.is_sorted_by(|earlier, later| earlier.lowest_bytes < later.lowest_bytes);
            (grows && bytes - ended[0].lowest_bytes >= GROWTH_BYTES_MIN)
                .then_some(GrowingBacklog { kind, bytes })
        });
        growing.max_by_key(|backlog| backlog.bytes)
    }
}
