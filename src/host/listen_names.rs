//! Waits until the host names in the listen addresses resolve to this machine. At boot the name
//! server may not be ready, and a pod's name may be unknown or still have its old address.
//!
//! The settings depend on these addresses, so neither logging nor HTTP is available yet. Progress
//! is reported to standard error and to systemd.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::HttpState;
use corelog_config::normalize_lookup;
use corelog_node_error::{Context, Error};
use corelog_rt::Runtime;
use futures_lite::future::or;
use tokio::runtime::{Builder, LocalOptions};

use crate::signals::Signals;
use crate::systemd::SystemdNotifier;

/// The pause between two attempts to resolve the names.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the reason for waiting is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Whether [`wait_for_names`] had to wait for the names to resolve to this machine.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NamesResolved {
    Immediately,
    /// The names resolved only later, so settings that were loaded before may have stale addresses.
    AfterWaiting,
}

/// Blocks until each of `hosts` resolves to an address of this machine.
///
/// # Errors
/// If a stop signal arrives first.
pub fn wait_for_names(hosts: &[String]) -> Result<NamesResolved, Error> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = runtime.context("start the housekeeping thread")?;

    let result = runtime.block_on(async {
        let rt = &Runtime::housekeeping();
        if reason_to_wait(rt, hosts).await.is_none() {
            return Ok(NamesResolved::Immediately);
        }

        let mut signals = Signals::new()?;
        let stopped = async {
            signals.wait_for_stop().await;
            Err("stopped while starting".into())
        };
        or(stopped, async { Ok(poll_until_resolved(rt, hosts).await) }).await
    });

    // Don't wait for the runtime's threads, because a lookup may hang.
    runtime.shutdown_background();
    result
}

/// Repeats the lookups until all hosts resolve to this machine, and reports the reason for waiting
/// meanwhile.
async fn poll_until_resolved(rt: &Runtime, hosts: &[String]) -> NamesResolved {
    let status = Arc::new(HttpState::new());
    let mut next_report = rt.now();
    let _systemd = SystemdNotifier::start(Arc::clone(&status));

    while let Some(reason) = reason_to_wait(rt, hosts).await {
        if rt.now() >= next_report {
            // Standard error may be closed. The node keeps waiting anyway.
            let _ = writeln!(io::stderr(), "corelog: {reason}");
            next_report = rt.now() + REPORT_INTERVAL;
        }

        status.set_unready_reason(Some(reason));
        rt.sleep(LOOKUP_INTERVAL).await;
    }

    NamesResolved::AfterWaiting
}

/// Returns a message about the first host that doesn't resolve to this machine, or `None` if all
/// do.
async fn reason_to_wait(rt: &Runtime, hosts: &[String]) -> Option<String> {
    for host in hosts {
        let reason = match normalize_lookup(rt.resolve(host).await) {
            Ok(addresses) if addresses.iter().any(|address| rt.has_address(*address)) => continue,
            Ok(addresses) => {
                format!("it is {}, which is not an address of this machine", addresses[0])
            }
            Err(reason) => reason,
        };
        return Some(format!(
            "waits for the name {host}, which it needs to listen on ({reason}). If this persists, correct the name, or give an \
             address"
        ));
    }
    None
}
