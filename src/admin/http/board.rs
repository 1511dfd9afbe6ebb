//! The state that the node publishes and the HTTP listeners serve.

use std::sync::{Arc, Mutex, PoisonError};

use corelog_front::login::HttpLogins;
use corelog_metrics::Figures;
use corelog_metrics::prometheus::Exposition;

use crate::status::Desk;

/// The node's readiness, metrics and status service, as the HTTP listeners serve them.
///
/// The node updates this state, so probes and scrapes can read it without waiting for a core.
#[derive(Default)]
pub struct Board/*>HttpState*/(Mutex<Shown>);

/// The fields of [`Board`], behind its mutex.
#[derive(Default)]
struct Shown/*>HttpStateInner*/ {
    /// Why the broker is not serving clients, or `None` if it is ready.
    unready/*>unready_reason*/: Option<String>,
    /// The metrics that the cores count themselves, in Prometheus' text format.
    metrics/*>core_metrics_text*/: String,
    /// The node's measured stats, from which most of `/metrics` is rendered.
    exposition: Exposition,
    /// The text of `exposition`, rendered by the first scrape after each change. A flood of scrapes
    /// therefore costs only copies.
    exposed/*>cached_exposition_text*/: Option<String>,
    desk/*>status_service*/: Desk,
    /// Checks the credentials of requests. `None` if the node requires no login.
    logins/*>authenticator*/: Option<Arc<HttpLogins>>,
}

impl Board {
    /// Creates the state of a node that is not ready because it is "starting".
    pub fn new() -> Self {
        let state = Self::default();
        state.set_unready(Some("starting".into()));
        state
    }

    /// Makes the listener authenticate requests. Call this before the listener opens.
    pub fn require_logins(&self, authenticator: Arc<HttpLogins>) {
        self.with(|inner| inner.logins = Some(authenticator));
    }

    /// Returns the authenticator of HTTP requests, or `None` if no login is required.
    pub(super) fn logins/*>authenticator*/(&self) -> Option<Arc<HttpLogins>> {
        self.with(|inner| inner.logins.clone())
    }

    /// Sets the reason that `/ready` reports with status 503. `None` marks the broker as ready.
    pub fn set_unready/*>set_unready_reason*/(&self, reason: Option<String>) {
                self.with(|inner| {
                    inner.unready = reason;
                    // Readiness is one of the metrics, so the cached text is now stale.
                    inner.exposed = None;
                });
    }

    /// Replaces the metrics that the cores count themselves. `text` is in Prometheus' text format.
    pub fn set_metrics/*>set_core_metrics*/(&self, text: String) {
        self.with(|inner| inner.metrics = text);
    }

    /// Adds to `/metrics` what the node measured in the interval that has just ended.
    pub fn set_figures/*>add_interval_stats*/(&self, stats: Arc<Figures>) {
        self.with(|inner| {
            inner.exposition.add(stats);
            inner.exposed = None;
        });
    }

    /// Returns a handle to the service that provides the data of the status page.
    pub fn desk/*>status_service*/(&self) -> Desk {
        self.with(|inner| inner.desk.clone())
    }

    /// Returns why the broker is not serving clients, or `None` if it is ready.
    pub fn unready/*>unready_reason*/(&self) -> Option<String> {
        self.with(|inner| inner.unready.clone())
    }

    /// Returns the body of `/metrics`, in Prometheus' text format.
    pub(super) fn metrics/*>render_metrics*/(&self) -> String {
        self.with(|inner| {
            let render = || inner.exposition.text(inner.unready.is_none());
            [
                inner.exposed.get_or_insert_with(render).as_str(),
                &inner.metrics,
            ]
            .concat()
        })
    }

    /// Runs `access` with the state locked.
    fn with/*>with_inner*/<O>(&self, access: impl FnOnce(&mut Shown) -> O) -> O {
        access(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
