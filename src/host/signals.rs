//! The signals that stop a node.

use std::future::pending;

use corelog_node_error::{Context, Error};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The handlers for SIGTERM, SIGINT and SIGHUP.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    pub fn new() -> Result<Self, Error> {
        let install = |kind| signal(kind).context("install signal handlers");
        Ok(Self {
            terminate: install(SignalKind::terminate())?,
            interrupt: install(SignalKind::interrupt())?,
            hang_up: install(SignalKind::hangup())?,
        })
    }

    /// Waits for SIGTERM or SIGINT. SIGHUP is only logged, because it comes from a closing
    /// terminal, or from an operator who wants to reload the settings. Cancel-safe.
    pub async fn wait_for_stop(&mut self) {
        let received = loop {
            tokio::select! {
                received = self.terminate.recv() => break received.map(|()| "SIGTERM"),
                received = self.interrupt.recv() => break received.map(|()| "SIGINT"),
                Some(()) = self.hang_up.recv() => {
                    tracing::info!("SIGHUP changes nothing: settings are read at the start");
                }
            }
        };
        match received {
            Some(signal) => tracing::info!("received {signal}: stopping this node"),
            None => pending().await,
        }
    }
}
