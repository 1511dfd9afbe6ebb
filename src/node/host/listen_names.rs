//! Waits until the host names in the listen addresses resolve to this machine. At boot the name
//! server may not be ready, and a pod's name may be unknown or still have its old address.
//!
//! The settings depend on these addresses, so neither logging nor HTTP is available yet. Progress
//! is reported to standard error and to systemd.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_rt::Runtime;
use futures_lite::future::or;
use tokio::runtime::{Builder, LocalOptions};

use crate::config::peer_name::in_order;
use crate::error::{Context, Error};
use crate::host::signals::Signals;
use crate::host::systemd::Systemd;

/// The pause between two attempts to resolve the names.
const LOOK_EVERY/*>LOOKUP_INTERVAL*/: Duration = Duration::from_millis(500);
/// The interval at which the reason for waiting is printed.
const SAY_EVERY/*>REPORT_INTERVAL*/: Duration = Duration::from_secs(5);

/// Whether [`wait_for_names`] had to wait for the names to resolve to this machine.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Names/*>NamesResolved*/ {
    AtOnce/*>Immediately*/,
    /// The names resolved only later, so settings that were loaded before may have stale addresses.
    Late/*>AfterWaiting*/,
}

/// Blocks until each of `hosts` resolves to an address of this machine.
///
/// # Errors
/// If a stop signal arrives first.
pub fn wait_for_names(hosts: &[String]) -> Result<Names, Error> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    let runtime = runtime.context("start the housekeeping thread")?;
    let result = runtime.block_on(async {
        let rt = &Runtime::housekeeping();
        if missing(rt, hosts).await.is_none() {
            return Ok(Names::AtOnce);
        }
        let mut signals = Signals::new()?;
        let stopped = async {
            signals.next().await;
            Err("stopped while starting".into())
        };
        or(stopped, async { Ok(wait(rt, hosts).await) }).await
    });
    // Don't wait for the runtime's threads, because a lookup may hang.
    runtime.shutdown_background();
    result
}

/// Repeats the lookups until all hosts resolve to this machine, and reports the reason for waiting
/// meanwhile.
async fn wait/*>poll_until_resolved*/(rt: &Runtime, hosts: &[String]) -> Names {
    let status = Arc::new(Board::new());
    let mut next_report = rt.now();
    let _systemd = Systemd::start(Arc::clone(&status));
    while let Some(reason) = missing(rt, hosts).await {
        if rt.now() >= next_report {
            // Standard error may be closed. The node keeps waiting anyway.
            let _ = writeln!(io::stderr(), "corelog: {reason}");
            next_report = rt.now() + SAY_EVERY;
        }
        status.set_unready(Some(reason));
        rt.sleep(LOOK_EVERY).await;
    }
    Names::Late
}

/// Returns a message about the first host that doesn't resolve to this machine, or `None` if all
/// do.
async fn missing/*>reason_to_wait*/(rt: &Runtime, hosts: &[String]) -> Option<String> {
    for host in hosts {
        let reason = match in_order(rt.resolve(host).await) {
            Ok(addresses) if addresses.iter().any(|address| rt.has_address(*address)) => continue,
            Ok(addresses) => format!(
                "it is {}, which is not an address of this machine",
                addresses[0]
            ),
            Err(reason) => reason,
        };
        return Some(format!(
            "waits for the name {host}, on which it is to listen ({reason}). If that stays so, correct the name, or give an \
             address"
        ));
    }
    None
}
