//! The one way from a node's figures to its hints, so that the log, `/metrics` and the status page agree.

use std::sync::Arc;

use crate::figures::Figures;
use crate::status::{History, Report};
use crate::troubles::HintChange;
use crate::window::Window;

pub struct Monitor {
    window: Window,
    history: History,
}

impl Monitor {
    pub fn new(node: i32) -> Self {
        let window = Window::default();
        let history = History::new(node);
        Self { window, history }
    }

    /// Gives the figures back with their hints and the disk's forecast. `second` counts from the node's start.
    pub fn observe(
        &mut self,
        second: u64,
        figures: Figures,
    ) -> (Arc<Figures>, Report, Vec<HintChange>) {
        self.history.set_node_count(figures.cluster.nodes as usize);
        self.history.observe_background(second, &figures.background);
        let changes = self
            .history
            .observe(second, figures.at_ms, self.window.add(figures));
        let report = self.history.report();
        let latest = self.window.latest_mut();
        let judged = Arc::make_mut(latest);
        (judged.hints, judged.disk) =
            (self.history.hints().cloned().collect(), report.figures.disk);
        (Arc::clone(latest), report, changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackgroundFigures;

    /// The hints that begin within ten minutes, with so many MB of backlog in each second.
    fn hints(backlog_mb: fn(u64) -> u64) -> Vec<String> {
        let mut monitor = Monitor::new(3);
        let changes = (0..600).flat_map(|second| {
            let background = vec![BackgroundFigures {
                kind: "compaction",
                backlog_bytes: backlog_mb(second) * 1_000_000,
                ..BackgroundFigures::default()
            }];
            let figures = Figures {
                background,
                ..Figures::default()
            };
            monitor.observe(second, figures).2
        });
        let message = |(HintChange::Began(hint) | HintChange::Ended(hint))| hint.message;
        changes.map(message).collect()
    }

    #[test]
    fn a_backlog_that_grows_for_minutes_is_named() {
        let expected =
            "node 3: compaction falls behind, its backlog has grown for 5 minutes to 300 MB";
        assert_eq!(hints(|second| second + second % 20 * 50), [expected]);
    }

    #[test]
    fn bursts_and_a_level_backlog_are_no_trouble() {
        assert_eq!(hints(|second| second % 200 * 50), [""; 0]);
        assert_eq!(hints(|second| 5_000 + second / 60), [""; 0]);
    }
}
