//! The state that the node publishes and the HTTP listeners serve.

use std::sync::{Arc, Mutex, PoisonError};

use corelog_front::ClientIdentity;
use corelog_front::login::HttpAuthenticator;
use corelog_metrics::IntervalMetrics;
use corelog_metrics::prometheus::{Exposition, Scrape};

use crate::status::{StatusError, StatusService};

/// The node's readiness, metrics and status service, as the HTTP listeners serve them.
///
/// The node updates this state, so probes and scrapes can read it without waiting for a core.
#[derive(Default)]
pub struct HttpState(Mutex<HttpStateInner>);

/// The fields of [`HttpState`], behind its mutex.
#[derive(Default)]
struct HttpStateInner {
    /// Why the broker is not serving clients, or `None` if it is ready.
    unready_reason: Option<String>,
    /// The metrics that the cores count themselves, in Prometheus' text format.
    core_metrics_text: String,
    /// The node's measured stats, from which most of `/metrics` is rendered.
    exposition: Exposition,
    /// The text of `exposition`, rendered by the first scrape after each change. A flood of scrapes
    /// therefore costs only copies.
    cached_scrape: Option<Arc<Scrape>>,
    status_service: StatusService,
    /// Checks the credentials of requests. `None` if the node requires no login.
    authenticator: Option<Arc<HttpAuthenticator>>,
}

impl HttpState {
    /// Creates the state of a node that is not ready because it is "starting".
    pub fn new() -> Self {
        let state = Self::default();
        state.set_unready_reason(Some("starting".into()));
        state
    }

    /// Makes the listener authenticate requests. Call this before the listener opens.
    pub fn require_logins(&self, authenticator: Arc<HttpAuthenticator>) {
        self.with_inner(|inner| inner.authenticator = Some(authenticator));
    }

    /// Returns the authenticator of HTTP requests, or `None` if no login is required.
    pub fn authenticator(&self) -> Option<Arc<HttpAuthenticator>> {
        self.with_inner(|inner| inner.authenticator.clone())
    }

    /// Sets the reason that `/ready` reports with status 503. `None` marks the broker as ready.
    pub fn set_unready_reason(&self, reason: Option<String>) {
        self.with_inner(|inner| {
            inner.unready_reason = reason;
            // Readiness is one of the metrics, so the cached text is now stale.
            inner.cached_scrape = None;
        });
    }

    /// Replaces the metrics that the cores count themselves. `text` is in Prometheus' text format.
    pub fn set_core_metrics(&self, text: String) {
        self.with_inner(|inner| inner.core_metrics_text = text);
    }

    /// Adds to `/metrics` what the node measured in the interval that has just ended.
    pub fn add_interval_stats(&self, stats: Arc<IntervalMetrics>) {
        self.with_inner(|inner| {
            inner.exposition.add(stats);
            inner.cached_scrape = None;
        });
    }

    /// Returns a handle to the service that provides the data of the status page.
    pub fn status_service(&self) -> StatusService {
        self.with_inner(|inner| inner.status_service.clone())
    }

    /// Returns why the broker is not serving clients, or `None` if it is ready.
    pub fn unready_reason(&self) -> Option<String> {
        self.with_inner(|inner| inner.unready_reason.clone())
    }

    /// Returns the body of `/metrics`, in Prometheus' text format.
    pub(super) fn render_metrics(&self) -> String {
        let scrape = self.scrape();
        self.with_inner(|inner| [scrape.text(), &inner.core_metrics_text].concat())
    }

    /// Returns the part of `/metrics` that the scraper's ACLs allow. The cores' own metrics name no
    /// topic, group or client.
    pub(super) async fn render_metrics_for(
        &self,
        scraper: &ClientIdentity,
    ) -> Result<String, StatusError> {
        let text = self.status_service().visible_metrics(scraper, &self.scrape()).await?;
        Ok(self.with_inner(|inner| text + &inner.core_metrics_text))
    }

    /// Returns the node's measured stats as text, and renders them if they have changed.
    fn scrape(&self) -> Arc<Scrape> {
        self.with_inner(|inner| {
            let render = || Arc::new(inner.exposition.render(inner.unready_reason.is_none()));
            Arc::clone(inner.cached_scrape.get_or_insert_with(render))
        })
    }

    /// Runs `access` with the state locked.
    fn with_inner<O>(&self, access: impl FnOnce(&mut HttpStateInner) -> O) -> O {
        access(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
