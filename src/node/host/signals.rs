//! The signals that stop a node.

use std::future::pending;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::{Context, Error};

pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, Error> {
        let hear = |kind| signal(kind).context("hear signals");
        Ok(Self {
            terminate: hear(SignalKind::terminate())?,
            interrupt: hear(SignalKind::interrupt())?,
            hang_up: hear(SignalKind::hangup())?,
        })
    }

    /// A signal that ends the broker. SIGHUP is none: it comes from terminals that close, and from
    /// people who want settings to be read again. Cancel-safe.
    pub(crate) async fn next(&mut self) {
        let heard = loop {
            tokio::select! {
                heard = self.terminate.recv() => break heard.map(|()| "SIGTERM"),
                heard = self.interrupt.recv() => break heard.map(|()| "SIGINT"),
                Some(()) = self.hang_up.recv() => {
                    tracing::info!("SIGHUP changes nothing: settings are read at the start");
                }
            }
        };
        match heard {
            Some(signal) => tracing::info!("{signal} asks this node to stop"),
            None => pending().await,
        }
    }
}
