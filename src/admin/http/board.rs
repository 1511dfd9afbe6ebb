//! What the HTTP listener shows, put there by the node.

use std::sync::{Arc, Mutex, PoisonError};

use corelog_front::login::HttpLogins;
use corelog_metrics::Figures;
use corelog_metrics::prometheus::Exposition;

use crate::status::Desk;

/// What the listener shows.
#[derive(Default)]
pub struct Board(Mutex<Shown>);

#[derive(Default)]
struct Shown {
    /// Why the broker does not serve, or None if it does.
    unready: Option<String>,
    /// Of the cores, in Prometheus' text format.
    metrics: String,
    exposition: Exposition,
    /// Its text, once somebody has asked since the last change. So a flood of scrapes costs only copies.
    exposed: Option<String>,
    desk: Desk,
    logins: Option<Arc<HttpLogins>>,
}

impl Board {
    /// A board of a broker that starts.
    pub fn new() -> Self {
        let board = Self::default();
        board.set_unready(Some("starting".into()));
        board
    }

    /// Call it before the listener opens.
    pub fn require_logins(&self, logins: Arc<HttpLogins>) {
        self.with(|shown| shown.logins = Some(logins));
    }

    pub(super) fn logins(&self) -> Option<Arc<HttpLogins>> {
        self.with(|shown| shown.logins.clone())
    }

    /// Why the broker does not serve, in words; None if it does.
    pub fn set_unready(&self, why: Option<String>) {
        self.with(|shown| (shown.unready, shown.exposed) = (why, None));
    }

    /// The metrics that the cores count themselves, in Prometheus' text format.
    pub fn set_metrics(&self, text: String) {
        self.with(|shown| shown.metrics = text);
    }

    /// What the node has measured in the interval that has just ended.
    pub fn set_figures(&self, figures: Arc<Figures>) {
        self.with(|shown| {
            shown.exposition.add(figures);
            shown.exposed = None;
        });
    }

    /// Where the status page gets what it shows.
    pub fn desk(&self) -> Desk {
        self.with(|shown| shown.desk.clone())
    }

    /// What `/ready` says if the broker does not serve.
    pub fn unready(&self) -> Option<String> {
        self.with(|shown| shown.unready.clone())
    }

    pub(super) fn metrics(&self) -> String {
        self.with(|shown| {
            let text = || shown.exposition.text(shown.unready.is_none());
            [
                shown.exposed.get_or_insert_with(text).as_str(),
                &shown.metrics,
            ]
            .concat()
        })
    }

    fn with<O>(&self, look: impl FnOnce(&mut Shown) -> O) -> O {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
