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
        let (window, history) = (Window::default(), History::new(node));
        Self { window, history }
    }

    /// Gives the figures back with their hints and the disk's forecast. `second` counts from the node's start.
    pub fn observe(
        &mut self,
        second: u64,
        figures: Figures,
    ) -> (Arc<Figures>, Report, Vec<HintChange>) {
        self.history.set_node_count(figures.cluster.nodes as usize);
        let changes = self
            .history
            .observe(second, figures.at_ms, self.window.add(figures));
        let (report, latest) = (self.history.report(), self.window.latest_mut());
        let judged = Arc::make_mut(latest);
        (judged.hints, judged.disk) =
            (self.history.hints().cloned().collect(), report.figures.disk);
        (Arc::clone(latest), report, changes)
    }
}
