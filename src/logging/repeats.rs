//! Counts lines that repeat, so that they don't bury the others.
//!
//! A line that equals the one before it is counted, whatever its level. Clients and peers can provoke warnings that
//! differ in a port or a name, so each place in the code also has a share of warnings per minute. Errors and changes
//! are never left out unless they are equal.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::Level;
use crate::line::Line;

/// A count is logged after this at the latest.
const WINDOW: Duration = Duration::from_secs(60);
/// Per place and window.
const WARNINGS_MAX: u64 = 50;

/// The file and line that log.
pub(crate) type Place = (&'static str, u32);

#[derive(Default)]
pub(crate) struct Repeats {
    last: Option<Run>,
    /// At most one per place in the code.
    warnings: BTreeMap<Place, Run>,
}

struct Run {
    /// The latest.
    line: Line,
    since: Instant,
    count: u64,
}

impl Repeats {
    /// The lines to write now, in order.
    pub(crate) fn admit(&mut self, place: Place, line: Line, now: Instant) -> Vec<Line> {
        let mut lines = self.due(now);
        if let Some(last) = self.last.as_mut().filter(|last| last.line == line) {
            last.count += 1;
            return lines;
        }
        let run = Run {
            line: line.clone(),
            since: now,
            count: 0,
        };
        if line.level == Level::Warn {
            let warnings = self.warnings.entry(place).or_insert(Run {
                line: line.clone(),
                ..run
            });
            warnings.count += 1;
            if warnings.count > WARNINGS_MAX {
                warnings.line = line;
                return lines;
            }
        }
        lines.extend(self.last.replace(run).and_then(Run::repeated));
        lines.push(line);
        lines
    }

    /// The counts of windows that have ended.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<Line> {
        self.take(|run| now.saturating_duration_since(run.since) >= WINDOW)
    }

    pub(crate) fn all(&mut self) -> Vec<Line> {
        self.take(|_| true)
    }

    fn take(&mut self, is_over: impl Fn(&Run) -> bool) -> Vec<Line> {
        let last = self.last.take_if(|run| is_over(run));
        let ended = self.warnings.extract_if(.., |_, run| is_over(run));
        let left_out = ended.filter_map(|(_, run)| run.left_out());
        let repeated = last.and_then(Run::repeated);
        repeated.into_iter().chain(left_out).collect()
    }
}

impl Run {
    fn repeated(self) -> Option<Line> {
        (self.count > 0).then(|| self.line.with_count("repeats", self.count))
    }

    fn left_out(self) -> Option<Line> {
        let count = self.count.saturating_sub(WARNINGS_MAX);
        (count > 0).then(|| self.line.with_count("similar_lines_left_out", count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = ("a.rs", 1);

    #[test]
    fn equal_lines_are_counted_and_the_order_stays() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let [lost, back] = ["lost", "back"].map(|text| Line::new(Level::Error, text));
        let all = [&lost, &lost, &lost, &back, &lost, &lost].into_iter();
        let written = all.flat_map(|line| repeats.admit(PLACE, line.clone(), now));
        let counted = |count| lost.clone().with_count("repeats", count);
        assert_eq!(
            written.collect::<Vec<_>>(),
            [lost.clone(), counted(2), back.clone(), lost.clone()]
        );
        assert_eq!(repeats.due(now + WINDOW / 2), []);
        assert_eq!(repeats.due(now + WINDOW), [counted(1)]);
        assert_eq!(repeats.all(), []);
    }

    #[test]
    fn a_flood_of_warnings_is_cut_but_no_other_line() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let line = |level, port| Line::new(level, "closed").with_count("port", port);
        let mut written = |place, level, now| {
            let admit = |port| repeats.admit(place, line(level, port), now);
            (0..200).flat_map(admit).collect::<Vec<_>>()
        };
        assert_eq!(written(PLACE, Level::Warn, now).len(), 50);
        assert_eq!(written(("b.rs", 1), Level::Error, now).len(), 200);
        assert_eq!(written(("b.rs", 2), Level::Info, now).len(), 200);
        let next = written(PLACE, Level::Warn, now + WINDOW);
        let summary = line(Level::Warn, 199).with_count("similar_lines_left_out", 150);
        assert_eq!((next.len(), &next[0]), (51, &summary));
    }
}
